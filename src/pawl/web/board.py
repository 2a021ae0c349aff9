"""Poll all clusters of a fleet and share their status between all pages and users of the web UI."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.adapters.config.fleet import clusters_of
from pawl.app.fleet.followed import UNREAD
from pawl.app.fleet.launch import Launcher
from pawl.app.fleet.members import Landed, answered, begin, go_on, members
from pawl.app.fleet.notifications import tell
from pawl.fleet.calendar import calendar
from pawl.fleet.decide import Answer, Begin, Member, Wait
from pawl.model.errors import PawlError
from pawl.model.plan import Plan
from pawl.model.settings.fleet import Fleet, Wave
from pawl.rules.forecast import Forecast
from pawl.rules.run_view import RunView
from pawl.rules.standing import KINDS, NEEDS_YOU, Kind
from pawl.web.offers import held
from pawl.web.watched import Watched

EVERY = 0.5
"""Seconds between polls of the clusters' journals."""
SLICE = 0.01
"""Seconds after which a poll yields to the event loop, so that the web UI stays responsive while it
first reads a thousand journals."""
READ_EVERY = 5.0
"""Seconds between checks for changes to fleet.yaml."""
DECIDE_EVERY = 20.0
"""Seconds between scheduler passes when no cluster's status has changed."""
UNKNOWN = Wait(
    "No scheduling decision is available yet. The fleet is still loading or cannot be read; "
    "run `pawl fleet status` for details."
)
ALIKE = 12
"""Number of most recent runs with which a plan is compared."""
TELL_AFTER = 60.0
"""Seconds for which a cluster's status must persist before `pawl serve` sends a notification."""
OLD = 86_400.0
"""No notification is sent for a run that finished more than this many seconds ago."""
TOLD = (*NEEDS_YOU, "done")
NONE = Fleet(clusters=())
ALL = Wave(name="all", clusters=("*",))
"""The wave that is used when `pawl serve` starts runs and fleet.yaml defines no waves. It upgrades
one cluster at a time."""


class Board:
    """The status of all clusters in a fleet, as the web UI shows it.

    Attributes:
        version: A counter that increases whenever the status of a cluster changes.
        news: An event that is set, and then replaced, whenever displayed data changes.
        answers: The scheduler's decisions, if fleet.yaml defines `waves`.
        starts: Whether this server starts the runs that the scheduler allows.
        mistake: The current error in fleet.yaml, or "". The last valid configuration stays in use.
    """

    def __init__(
        self, clusters: Sequence[Watched], fleet: Fleet = NONE, *, starts: bool = False
    ) -> None:
        self.starts, self.mistake = starts, ""
        self.decided = time.time()
        """Unix time of the last scheduler pass, or of the server's start."""
        self._turned, self._otherwise = anyio.Event(), set[str]()
        self.version = 0
        self._show(fleet, clusters)
        self.news, self._looked = anyio.Event(), anyio.Event()
        self.closing = False
        """Whether the server is shutting down, which ends all event streams."""

    @classmethod
    def of(cls, fleet: Fleet, *, starts: bool = False) -> Board:
        """Create the dashboard for a fleet. Raises ConfigError if two clusters have the same
        name."""
        fleet = _with_waves(fleet, starts=starts)
        files = clusters_of(fleet).items()
        return cls([Watched(file, name, fleet) for name, file in files], fleet, starts=starts)

    def _show(self, fleet: Fleet, clusters: Iterable[Watched]) -> None:
        """Replace the displayed fleet and its clusters, and discard the scheduler's decisions."""
        self.fleet = fleet
        self.clusters = {c.name: c for c in clusters}
        self.waves = {name: fleet.wave_of(name) for name in self.clusters}
        self.answers: dict[str, Answer] = {}
        """The scheduler's decisions, except for clusters whose status has changed since."""
        self._members: tuple[Member, ...] = ()
        self._turns: dict[str, Forecast] | None = None
        self.version += 1

    async def keep_reading(self, read: Callable[[], Fleet], every: float = READ_EVERY) -> None:
        """Reload fleet.yaml periodically and apply any changes.

        `read` returns the parsed file, or raises PawlError if the file is invalid.
        """
        while True:
            since = time.monotonic()
            try:
                fleet = _with_waves(await to_thread.run_sync(read), starts=self.starts)
                if fleet != self.fleet or any(c.renamed for c in self.clusters.values()):
                    await self._follow(fleet, await to_thread.run_sync(clusters_of, fleet))
                problem = ""
            except Exception as error:  # A reload error must not stop the web UI.
                problem = str(error) if isinstance(error, PawlError) else repr(error)
            if problem != self.mistake:
                print(f"pawl: {problem or 'fleet.yaml is valid again'}", file=sys.stderr)
                self.mistake = problem
                self.version += 1
                self.tell()
            await anyio.sleep(max(every, 20 * (time.monotonic() - since)))

    async def _follow(self, fleet: Fleet, files: Mapping[str, Path]) -> None:
        """Switch to a new set of clusters, keeping the journals of unchanged clusters open."""
        before, current = self.clusters, list[Watched]()
        for name, file in files.items():
            cluster = before.get(name)
            if cluster is None or cluster.path != file or cluster.renamed:
                cluster = Watched(file, name, fleet)
            cluster.obey(fleet)
            current.append(cluster)
        self._show(fleet, current)
        self.tell()
        for cluster in before.values():
            if cluster not in current:
                await cluster.aclose()

    async def look(self) -> None:
        """Poll the journal of every cluster once."""
        now, since = time.time(), time.monotonic()
        before = self.version, sum(c.version for c in self.clusters.values())
        for cluster in self.clusters.values():
            if self.clusters.get(cluster.name) is cluster:  # A reload may have removed it.
                self.version += await cluster.look(now)
            if time.monotonic() - since > SLICE:
                await checkpoint()
                since = time.monotonic()
        self._looked.set()
        if changed := {c.name for c in self.clusters.values() if c.since == now}:
            self._otherwise |= changed
            self.answers = {n: a for n, a in self.answers.items() if n not in changed}
            self._turned.set()
        if self.closing or before != (self.version, sum(c.version for c in self.clusters.values())):
            self.tell()

    def tell(self) -> None:
        """Wake up all event streams that are waiting for an update."""
        self.news.set()
        self.news = anyio.Event()

    def answer(self, name: str) -> Answer | None:
        """Return the scheduler's decision for a cluster, or None if there are no waves or its run
        has started.

        If the scheduler has not evaluated the cluster yet, the decision is to wait.
        """
        default = UNKNOWN if self.fleet.waves and not self.clusters[name].standing.run else None
        return self.answers.get(name, default)

    def held(self, name: str) -> str:
        """Return the reason why the scheduler is delaying a cluster, or "" if it is not."""
        return held(self.answer(name), self.clusters[name].standing)

    def why(self, name: str) -> str:
        """Return a cluster's status message, preferring the scheduler's reason if the cluster is
        waiting."""
        standing = self.clusters[name].standing
        return (standing.kind == "waiting" and self.held(name)) or standing.why

    def turn(self, name: str) -> Forecast | None:
        """Return a cluster's predicted start and end in the rollout calendar, or None if unknown.

        The calendar is computed on demand, because it takes half a second for a thousand clusters.
        """
        if self._turns is None:
            entries = calendar(self.fleet.waves, self._members, time.time())
            self._turns = {
                e.cluster: Forecast(begins=e.begins, ends=e.done)
                for e in entries
                if e.begins and e.done
            }
        return self._turns.get(name)

    async def keep_deciding(self, launcher: Launcher | None) -> None:
        """Run the scheduler periodically and after each status change. If a launcher is given,
        start the runs that the scheduler allows."""
        blocker_cache: Landed = {}
        await self._looked.wait()
        while True:
            since, self._turned, self._otherwise = time.monotonic(), anyio.Event(), set()
            try:
                if launcher is not None:
                    go_on(self.clusters.values(), launcher)
                decisions = await self._ask(blocker_cache) if self.fleet.waves else {}
                if launcher is not None:
                    begin(self.clusters.values(), decisions, launcher)
            except PawlError as error:
                print(f"pawl: {error}", file=sys.stderr)
            except Exception as error:  # The next scheduler pass may succeed.
                print(f"pawl: the fleet scheduler failed: {error!r}", file=sys.stderr)
            pause = min(DECIDE_EVERY, 20 * (time.monotonic() - since))
            await anyio.sleep(pause)
            with anyio.move_on_after(DECIDE_EVERY - pause):
                await self._turned.wait()

    async def _ask(self, landed: Landed) -> dict[str, Answer]:
        """Run the scheduler, then store and return its decisions for the clusters whose status has
        not changed in the meantime.

        If the fleet cannot be read, the previous decisions are discarded, because they may no
        longer be safe.
        """
        all_decisions, current, fleet = dict[str, Answer](), dict[str, Answer](), self.fleet
        snapshot: tuple[Member, ...] = ()
        try:
            snapshot = await members(fleet, self.clusters.values(), landed)
            if fleet is self.fleet:  # fleet.yaml may have been reloaded in the meantime.
                self.decided = time.time()
                all_decisions = answered(fleet, self.clusters.values(), snapshot, self.decided)
                current = {n: a for n, a in all_decisions.items() if n not in self._otherwise}
        finally:
            self._members, self._turns = snapshot if all_decisions else (), None
            for cluster in self.clusters.values():
                cluster.let(begin=isinstance(all_decisions.get(cluster.name), Begin))
            if current != self.answers:
                self.answers = current
                self.version += 1
                self.tell()
        return current

    async def keep_telling(self, launcher: Launcher) -> None:
        """Send notifications for clusters that need attention or have finished.

        Clusters with a live runner process are skipped, because that process sends its own
        notifications.
        """
        while True:
            await anyio.sleep(TELL_AFTER)
            for cluster in self.clusters.values():
                now = time.time()
                settled = now - cluster.since >= TELL_AFTER and not cluster.alive
                if cluster.standing.kind not in TOLD or not settled or cluster.standing == UNREAD:
                    continue
                if cluster.standing.kind == "done" and now - (cluster.view.ended_at or 0.0) > OLD:
                    continue
                try:
                    if not launcher.lives(cluster.session.state_dir):
                        url = self.fleet.page.url
                        await tell(cluster.session, cluster.told, cluster.standing, url)
                except Exception as error:  # A notification error must not stop the web UI.
                    print(f"pawl: {cluster.name}: notification failed: {error}", file=sys.stderr)

    async def keep_looking(self) -> None:
        """Poll all clusters until the task is canceled, then close their journals."""
        try:
            while True:
                await self.look()
                await anyio.sleep(EVERY)
        finally:
            for cluster in self.clusters.values():
                with anyio.CancelScope(shield=True):
                    await cluster.aclose()

    def rows(self, only: str = "", named: str = "", wave: str = "") -> list[Watched]:
        """Return the clusters that match the filters, with those that need attention first.

        Args:
            only: "needs" for clusters that need operator action, or "" for all.
            named: A case-insensitive substring of the cluster name.
            wave: The name of a wave, or "" for all.
        """
        matching = [
            c
            for c in self.clusters.values()
            if (only != "needs" or c.standing.kind in NEEDS_YOU)
            and named.lower() in c.name.lower()
            and wave in ("", _name(self.waves[c.name]))
        ]
        return sorted(matching, key=lambda c: (KINDS.index(c.standing.kind), c.name))

    def progress(self) -> list[tuple[str, Counter[Kind]]]:
        """Return the name of each wave in order, with the number of its clusters in each status."""
        counts = {w.name: Counter[Kind]() for w in self.fleet.waves}
        for cluster in self.clusters.values():
            if (wave := self.waves[cluster.name]) is not None:
                counts[wave.name][cluster.standing.kind] += 1
        return list(counts.items())

    def landed(self, like: Plan) -> list[tuple[Plan, RunView]]:
        """Return the plan and state of recently completed runs that had the same target as the
        given plan."""
        done = [c for c in self.clusters.values() if c.view.outcome == "done"]
        newest = sorted(done, key=lambda c: c.view.ended_at or 0.0, reverse=True)[:ALIKE]
        runs = []
        for cluster in newest:
            with suppress(PawlError):  # The plan is from an incompatible version of pawl.
                plan = cluster.told.plan(cluster.view.plan)
                if plan.target == like.target:
                    runs.append((plan, cluster.whole_view()))
        return runs


def _with_waves(fleet: Fleet, *, starts: bool) -> Fleet:
    """Add a default wave if the server starts runs and the fleet has no waves, because only the
    scheduler can start a run."""
    return replace(fleet, waves=(ALL,)) if starts and not fleet.waves else fleet


def _name(wave: Wave | None) -> str:
    return wave.name if wave else ""
