"""Evaluate metric checks during a run, journal the results, and pause the run on a regression.

The monitor runs concurrently with the steps and never changes the cluster. It writes a pause event
to the journal, and the run stops at its next safe point, as it does for any other pause.

- fail: If a check fails in two consecutive polls, the run pauses and shows the rollback path.
- inconclusive: The next batch of nodes and the end of a soak wait for a conclusive result. After
  `policy.gates.soak_extension`, an operator must decide.
- errors: If the metrics server is unavailable, the result is inconclusive and the query is retried
  after 10 s. The server may run on the nodes being upgraded and be down for minutes while it moves.
  The run pauses after `policy.gates.soak_extension`, but does not roll back.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence

import anyio
import anyio.to_thread
import msgspec

from pawl.gates.measurements import Measured, Measurer, Situation
from pawl.measure.judge import judge
from pawl.measure.reading import Judgement, Reading, sum_up
from pawl.measure.series import Sides
from pawl.model.actions import AddNode, RetireNode, SwapNode
from pawl.model.durations import duration
from pawl.model.errors import PawlError
from pawl.model.events import Evidence, GatesJudged, GatesWatched, Paused
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan
from pawl.model.settings.policy import GatesConfig
from pawl.model.version import Version
from pawl.planning.ways_back import ways
from pawl.ports.clock import Clock
from pawl.ports.journal import RunLog
from pawl.rules.run_view import GATES, RunView
from pawl.rules.versions import version_of

RETRY, RETRIES = 10.0, 5
"""Retry interval and minimum number of retries for an unavailable metrics server. Argo Rollouts
retries after 10 s and gives up after 4 errors."""
LATELY = 300.0
"""Seconds after a step ends during which alerts about its host are still expected."""

Judge = Callable[[Sequence[Sides]], Awaitable[tuple[Reading, ...]]]


async def judge_aside(sides: Sequence[Sides]) -> tuple[Reading, ...]:
    """Evaluate metric checks in a worker thread, so that Lease renewal is not blocked."""
    return await anyio.to_thread.run_sync(judge, sides)


class Gating(msgspec.Struct, frozen=True, kw_only=True):
    """The metrics collector and evaluator that a run uses for its metric checks.

    `held` is the reason why failed checks cannot pause the run, or "" if they can.
    """

    measurer: Measurer
    held: str = ""
    judge: Judge = judge_aside


class GateWatch:
    """Monitors the metric checks of one run.

    Args:
        state: Returns the latest observed cluster state.
        running: Returns the names of the hosts that steps are currently changing.
    """

    def __init__(
        self,
        gating: Gating,
        plan: Plan,
        record: RunLog,
        clock: Clock,
        policy: GatesConfig,
        state: Callable[[], ClusterState],
        running: Callable[[], frozenset[str]],
    ) -> None:
        self.latest: Judgement | None = None
        self._gating = gating
        self._plan = plan
        self._record = record
        self._clock = clock
        self._policy = policy
        self._state = state
        self._running = running
        self._suspects: frozenset[str] = frozenset()
        self._kept: frozenset[str] = frozenset()
        """Keys of the failed checks whose measurements are already in the journal."""
        self._lost_since: float | None = None
        """Monotonic time since which the metrics server has been unavailable."""
        self._looked = float("-inf")
        """Monotonic time at which the most recent journaled poll started."""

    @property
    def blocking(self) -> bool:
        return not self._gating.held

    @property
    def _patience(self) -> float:
        """Return how many seconds the metrics server may be unavailable before the run pauses."""
        return max(self._policy.soak_extension, RETRY * RETRIES)

    async def keep(self) -> None:
        """Poll the metric checks until canceled."""
        self._record.append(
            GatesWatched(blocking=self.blocking, why=self._gating.held, **self._record.stamp())
        )
        while True:
            evaluation = await self.look()
            await self._clock.sleep(RETRY if evaluation.errors else self._policy.interval)

    async def look(self) -> Judgement:
        """Collect and evaluate the metrics once, then journal and return the evaluation."""
        started = anyio.current_time()
        run_state = self._record.view()
        ends, scope = run_state.ends, self._situation(run_state)
        data = await self._measured(scope)
        try:
            results = await self._gating.judge(data.sides)
        except Exception as error:  # an evaluation bug must not abort an upgrade halfway
            results = ()
            message = f"evaluating the metrics failed, which is a bug in pawl: {error!r}"
            data = msgspec.structs.replace(data, errors=(*data.errors, message))
        run_state = self._record.view()  # an operator may have paused or resumed in the meantime
        accepted = frozenset(run_state.gates.accepted) if run_state.gates else frozenset()
        evaluation = sum_up(
            [*results, *data.rules],
            at=self._clock.now(),
            since=scope.since,
            errors=data.errors,
            accepted=accepted,
        )
        if not data.errors:
            self._lost_since = None
        elif self._lost_since is None:
            self._lost_since = started
        if data.errors and evaluation.verdict == "inconclusive" and self.blocking:
            evaluation = msgspec.structs.replace(
                evaluation,
                why=f"{evaluation.why.rstrip('.')}. Meanwhile, etcd and control plane steps "
                "continue, but no soak ends and no further node is started. The run pauses after "
                f"{duration(self._patience)} without metrics.",
            )
        failed = frozenset(r.key for r in evaluation.failed) - accepted
        confirmed = failed & self._suspects
        self._suspects = failed
        if failed and not confirmed and evaluation.verdict == "fail":
            # A first failure only delays the next step; the next poll must confirm it.
            evaluation = msgspec.structs.replace(
                evaluation, verdict="inconclusive", why=f"{evaluation.why} Rechecking to confirm."
            )
        self._tell(evaluation, run_state, confirmed, ends)
        self._looked = started
        return evaluation

    def hold(self, since: float) -> str:
        """Return why a soak must be extended, or "" if it can end.

        A soak can end once a poll that started after its scheduled end finds no problem.

        Args:
            since: The scheduled end of the soak, as an `anyio.current_time()` value.
        """
        gates = self._record.view().gates
        if not self.blocking or gates is None:
            return ""
        if self._looked < since:
            return "the metric checks have not been evaluated since the soak time elapsed."
        return "" if gates.open else f"the metric checks are still inconclusive: {gates.why}"

    async def _measured(self, situation: Situation) -> Measured:
        try:
            return await self._gating.measurer.measure(situation)
        except PawlError as error:
            return Measured(sides=(), rules=(), errors=(str(error),))
        except Exception as error:  # a collection bug must not abort an upgrade either
            message = f"collecting the metrics failed, which is a bug in pawl: {error!r}"
            return Measured(sides=(), rules=(), errors=(message,))

    def _tell(self, judgement: Judgement, view: RunView, again: frozenset[str], ends: int) -> None:
        self.latest = judgement
        self._record.append(
            GatesJudged(
                verdict=judgement.verdict,
                why=judgement.why,
                ends=ends,
                failed=tuple(sorted(again)),
                **self._record.stamp(),
            )
        )
        if again - self._kept:  # only once: an advisory check can keep failing for hours
            self._evidence(judgement)
        self._kept |= again
        if not self.blocking or view.paused:
            return
        waived = view.gates is not None and view.gates.waived
        if again:
            first = next(r for r in judgement.failed if r.key in again)
            rollback = ways.told(self._plan, view, self._state())
            self._pause(f"A metric check failed: {first.why} {rollback}")
        elif self._lost_since is not None and not waived:
            outage = anyio.current_time() - self._lost_since
            if outage >= self._patience:
                self._pause(
                    f"Metrics have been unavailable for {duration(outage)}: {judgement.errors[0]}. "
                    "This does not mean that the cluster is unhealthy. Once monitoring is back, "
                    "or to continue without it: pawl resume."
                )

    def _pause(self, why: str) -> None:
        self._record.append(Paused(why=why, by=GATES, **self._record.stamp()))

    def _evidence(self, judgement: Judgement) -> None:
        data = msgspec.json.encode(judgement, order="sorted").decode()
        self._record.append(Evidence(name="gates", data=data, **self._record.stamp()))

    def finish(self) -> None:
        """Journal the latest evaluation of the metric checks for the run report."""
        if self.latest is not None:
            self._evidence(self.latest)

    # -- comparison scope --------------------------------------------------------------------------

    def _situation(self, view: RunView) -> Situation:
        state, now = self._state(), self._clock.now()
        new, old = split_of_plan(self._plan, state)
        run_start = view.started_at if view.started_at is not None else now
        first = first_new_node(self._plan, view)
        since = first if new and first is not None else run_start
        until: dict[str, float] = {}
        for step in self._plan.steps:  # the queries cover the last `window` seconds
            ended = view.step(step.id).ended_at
            if ended is not None and now - ended < LATELY + self._policy.window:
                for name in step.action.touches:
                    until[name] = max(until.get(name, 0.0), ended + LATELY)
        until |= dict.fromkeys(self._running(), math.inf)
        return Situation(
            new=new,
            old=old,
            since=since,
            begun=min(run_start, since),
            now=now,
            excused=excused(state, until),
            turned=turned(self._plan, view),
        )


def split_by_version(state: ClusterState) -> tuple[frozenset[str], frozenset[str]]:
    """Split the nodes into those with the newest kubelet version and all others.

    The first set is empty if all nodes run the same version.
    """
    versions = {n.name: version_of("kubelet", n, state) for n in state.nodes}
    known = {v for v in versions.values() if v is not None}
    all_nodes = frozenset(versions)
    if len(known) < 2:
        return frozenset(), all_nodes
    new = frozenset(name for name, v in versions.items() if v == max(known))
    return new, all_nodes - new


def split_of_plan(plan: Plan, state: ClusterState) -> tuple[frozenset[str], frozenset[str]]:
    """Split the nodes into those at the plan's target version and all others, even retired ones."""
    nodes = {n.name for n in state.nodes}
    if not plan.target.kubernetes:
        return frozenset(), frozenset(nodes)
    target = Version.parse(plan.target.kubernetes)
    new = frozenset(n.name for n in state.nodes if version_of("kubelet", n, state) == target)
    retired = {s.action.node for s in plan.steps if isinstance(s.action, RetireNode)}
    return new, frozenset(nodes | retired) - new


def first_new_node(plan: Plan, view: RunView) -> float | None:
    """Return when the first upgraded node became Ready, or None if no node is upgraded yet."""
    ends = [
        view.step(step.id).ended_at
        for step in plan.steps
        if isinstance(step.action, AddNode | SwapNode)
    ]
    return min((e for e in ends if e is not None), default=None)


def turned(plan: Plan, view: RunView) -> dict[str, float]:
    """Return the time at which each in-place node upgrade completed, keyed by node name."""
    return {
        step.action.node: ended
        for step in plan.steps
        if isinstance(step.action, SwapNode) and (ended := view.step(step.id).ended_at) is not None
    }


def excused(state: ClusterState, until: Mapping[str, float]) -> dict[str, float]:
    """Extend the per-host deadlines for expected alerts to each host's addresses and node names."""
    found: dict[str, float] = {}
    for name, end in until.items():
        for alias in with_addresses(state, {name}):
            found[alias] = max(end, found.get(alias, end))
    return found


def with_addresses(state: ClusterState, names: frozenset[str] | set[str]) -> frozenset[str]:
    """Return the host names plus the addresses and node names that alerts may use for them."""
    found = set(names)
    for host in state.hosts:
        if host.name in names:
            found.add(host.address)
    for node in state.nodes:
        if node.name in names or node.host in names:
            found |= {node.name, node.host}
    return frozenset(n for n in found if n)
