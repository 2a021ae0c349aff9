"""A campaign over many clusters: what their journals say, as the pure decision needs it."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from statistics import median

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.adapters.config.fleet import clusters_of
from pawl.adapters.config.known import load_known
from pawl.app import wiring
from pawl.app.fleet.followed import Followed
from pawl.app.fleet.launch import Launcher, driven, fallen, launched, rests, started
from pawl.app.report import Doubt, against, brought
from pawl.fleet.calendar import Entry, calendar
from pawl.fleet.decide import Answer, Begin, Member, decide, may_go_first
from pawl.fleet.lessons import lessons, teachers
from pawl.model.errors import ConfigError, JournalLost, PawlError
from pawl.model.plan import Plan
from pawl.model.settings.fleet import Fleet, Wave
from pawl.model.settings.schedule import Schedule
from pawl.rules import approvals, hours
from pawl.rules.forecast import forecast
from pawl.rules.run_view import ENDED, WAITING, RunView
from pawl.rules.standing import cut_off
from pawl.rules.windows import shown

GUESS = 3600.0
"""Seconds that a run takes where no cluster of the fleet has a plan yet."""
Landed = dict[str, dict[str, Doubt | None]]
"""Newest run of a cluster -> what speaks against each product that it has, and against that run as
a whole, which is named ""."""


@asynccontextmanager
async def followed(fleet: Fleet) -> AsyncIterator[tuple[Followed, ...]]:
    """Yield the clusters of a fleet, each as its journal tells it now."""
    clusters = tuple(Followed(file, name, fleet) for name, file in clusters_of(fleet).items())
    try:
        for cluster in clusters:
            await cluster.look(time.time())
        yield clusters
    finally:
        for cluster in clusters:
            await cluster.aclose()


async def members(
    fleet: Fleet,
    clusters: Iterable[Followed],
    landed: Landed | None = None,
    unread: dict[str, str] | None = None,
) -> tuple[Member, ...]:
    """Return every cluster of the campaign, as it was seen last. Raises ConfigError for one that
    belongs to no wave, and PawlError for one whose journal cannot be read, unless it is skipped.

    `landed` keeps what reports say of runs that are done, for who asks again: they take their time,
    and are made in a thread. `unread` gets the clusters whose journal cannot be read, and why, for
    who begins nothing by the answer: these count as failed then."""
    now, landed = time.time(), {} if landed is None else landed
    found: list[Member] = []
    plans: dict[str, Plan] = {}
    done: dict[str, str] = {}
    lost = []
    clusters = tuple(clusters)
    for cluster in clusters:
        wave = fleet.wave_of(cluster.name)
        if wave is None:
            lost.append(f"waves: no wave has the cluster `{cluster.name}`; add it to one")
            continue
        await checkpoint()  # the page is answered meanwhile
        try:
            member, plan = _member(cluster, wave, fleet, now)
            if (member.landed or member).done and not member.skipped:
                run = cluster.view.run
                if run not in landed:
                    landed[run] = await to_thread.run_sync(_against, cluster.path, run)
                done[cluster.name] = run
        except PawlError as error:
            member, plan = _gone(cluster, wave, fleet.skips(cluster.name)), None
            if not member.skipped:
                if unread is None:
                    raise
                unread[cluster.name] = str(error)
                member = replace(member, begun=now, failed="Its journal cannot be read.")
        missing = cluster.completed(cluster.mistake or member.missing)
        found.append(replace(member, missing=missing, failed=cluster.completed(member.failed)))
        if plan is not None and not (cluster.mistake or member.skipped):
            plans[cluster.name] = plan
    for name in (s.cluster for s in fleet.skip if s.cluster not in {c.name for c in clusters}):
        lost.append(f"skip: no cluster is named `{name}`; correct the name, or remove the line")
    if lost:
        raise ConfigError("fleet.yaml", lost)
    usual = median([m.seconds for m in found if not m.guessed] or [GUESS])
    coming = {"", *(product for m in found if m.begun is None for product in m.to)}
    waiting = {m.wave for m in found if m.begun is None and not m.skipped}
    known = []
    for m, cluster in zip(found, clusters, strict=True):
        said = landed[done[m.name]] if m.name in done else {}
        doubts = dict.fromkeys(d for p in sorted(coming & said.keys()) if (d := said[p]))
        left = [d for d in doubts if not cluster.accepted(d)]
        against = cluster.completed(" ".join(d.sentence for d in left))
        cluster.doubt(left if waiting - {m.wave} and not m.skipped else ())
        last = replace(m.landed, against=against) if m.landed else None
        m = replace(m, landed=last, against="" if last else against)
        known.append(replace(m, seconds=usual) if m.guessed else m)
    return tuple(m for w in fleet.waves for m in _with_firsts(w, known, plans, now))


def answered(
    fleet: Fleet, clusters: Iterable[Followed], known: Sequence[Member], now: float
) -> dict[str, Answer]:
    """Return what the campaign answers each cluster that has not begun, with whole commands."""
    found = decide(fleet.waves, known, now)
    return {
        c.name: replace(answer, why=c.completed(answer.why))
        for c in clusters
        if (answer := found.get(c.name))
    }


def foreseen(
    fleet: Fleet, clusters: Iterable[Followed], known: Sequence[Member], now: float
) -> tuple[Entry, ...]:
    """Return the campaign's calendar, with whole commands."""
    of = {c.name: c for c in clusters}
    entries = calendar(fleet.waves, known, now)
    return tuple(replace(e, why=of[e.cluster].completed(e.why)) for e in entries)


def begin(
    clusters: Iterable[Followed], answers: Mapping[str, Answer], launcher: Launcher | None
) -> tuple[str, ...]:
    """Start the runs that may begin by these answers, and return the names of their clusters;
    without a launcher none is started. Raises ConfigError where workers do that: who decides beside
    them would begin more than the caps allow."""
    ready = [c for c in clusters if isinstance(answers.get(c.name), Begin)]
    for cluster in ready:
        session = cluster.session
        if launcher is not None:
            if session.config.store:
                why = f"store: `pawl fleet work` begins the runs of {cluster.name}, and nobody else"
                raise ConfigError(str(cluster.path), [why])
            found = cluster.told.to_do()  # the journal may hold another plan by now
            if found and not approvals.of_plan(*found, cluster.policy):
                launcher.run(cluster.path, session.state_dir, found[0].digest)
    return tuple(c.name for c in ready)


def go_on(clusters: Iterable[Followed], launcher: Launcher | None) -> tuple[str, ...]:
    """Go on with runs that a launcher has begun, and whose process has died; return the names of
    their clusters. Without a launcher none is started, nor what a person or a window holds. The
    cluster's Lease and the epochs on its hosts keep out a process that lives after all."""
    now, left = time.time(), []
    for cluster in clusters:
        found = None if cluster.unread or cluster.session.config.store else cluster.to_do(now)
        if found is None or not found[1].run:
            continue
        (plan, view), state = found, cluster.session.state_dir
        run = view.run
        if view.outcome == "interrupted":  # by a signal: its machine was restarted, say
            run, view = "", replace(view, outcome=WAITING)
        if (
            started(state, run, view.operator)
            and not (launched(state) or driven(cluster.session.lock, view.run))
            and rests(state, view.run) <= now
            and hours.goes_on(plan, view, now, cluster.policy.schedule)
        ):
            left.append(cluster.name)
            if launcher is not None:
                launcher.run(cluster.path, state, view.run)
    return tuple(left)


def _against(path: Path, run: str) -> dict[str, Doubt | None]:
    """Return what reports say against going on after a run that is done, as `Landed` has it."""

    async def read() -> dict[str, Doubt | None]:
        async with AsyncExitStack() as stack:
            session = wiring.Session(load_known(path)[0], path, stack)
            runs = {**brought(session.journal), "": run}
            said = {each: against(session, each) for each in set(runs.values())}
            return {product: said[each] for product, each in runs.items()}

    return anyio.run(read)


def _with_firsts(
    wave: Wave, known: Sequence[Member], plans: dict[str, Plan], now: float
) -> list[Member]:
    """Return the clusters of a wave, those marked that go first. `plans`: without those of clusters
    that cannot begin until somebody mends them; another one goes in their place."""
    mine = [m for m in known if m.wave == wave.name]
    if not wave.first:
        return mine
    able = {m.name for m in mine if m.name in plans and may_go_first(m, mine, now)}
    shown = {m.name: lessons(plans[m.name]) if m.name in able else frozenset() for m in mine}
    firsts = teachers(shown, wave.first)
    return [replace(m, first=m.name in firsts) for m in mine]


def _member(cluster: Followed, wave: Wave, fleet: Fleet, now: float) -> tuple[Member, Plan | None]:
    """Return how a cluster stands, with its plan; None where it has none that others learn from."""
    session, told = cluster.session, cluster.told
    view = told.view
    member = Member(
        name=cluster.name,
        wave=wave.name,
        seconds=0.0,
        guessed=True,
        schedule=cluster.policy.schedule,
        skipped=fleet.skips(cluster.name),
    )
    try:
        if found := told.to_do():
            plan, view = found
        elif view.run:
            plan = told.plan(view.plan)
        elif cluster.unread and not cluster.mistake:  # its database is away
            raise JournalLost(cluster.standing.why)
        else:
            return replace(member, missing="It has no plan yet: pawl plan --to VERSION."), None
    except JournalLost:
        raise
    except PawlError as error:  # it is of another pawl, which holds no other cluster
        member = replace(member, begun=view.started_at or now, unfinished=_unfinished(view))
        return replace(member, failed=str(error)), None
    member = replace(member, seconds=told.seconds(plan), guessed=False)
    if view.run:
        return _ran(cluster, member, plan, view, now), plan
    taken = launched(session.state_dir) or session.lock.elsewhere()
    missing, landed = approvals.of_plan(plan, view, cluster.policy), None
    teaches: Plan | None = plan
    if not taken and not missing and (again := rests(session.state_dir, plan.digest)) > now:
        said = fallen(session.state_dir, plan.source.taken_at)
        missing = (
            "Its run has ended before it began, and is started again at "
            f"{shown(again, cluster.zone)} or by `pawl run {plan.digest[:12]}`: {said}"
        )
        teaches = None
    if missing and not taken and told.view.outcome == "done":
        last = _ran(cluster, member, told.plan(told.view.plan), told.view, now)
        landed = last if last.done else None
    member = replace(member, begun=now if taken else None, missing=missing, landed=landed)
    return _leads(member, plan), teaches


def _gone(cluster: Followed, wave: Wave, skipped: str) -> Member:
    """Return a cluster of which nothing can be read."""
    return Member(
        name=cluster.name, wave=wave.name, seconds=0.0, guessed=True, schedule=Schedule(),
        skipped=skipped,
    )  # fmt: skip


def _leads(member: Member, plan: Plan) -> Member:
    return replace(member, to=plan.releases, came_from=plan.source.releases)


def _ran(cluster: Followed, member: Member, plan: Plan, view: RunView, now: float) -> Member:
    """Return a cluster as its newest run has left it."""
    lock, state = cluster.session.lock, cluster.session.state_dir
    # In a fleet it is at work though its process has ended: the next worker goes on with it.
    shared = bool(cluster.session.config.store)
    works = lock.elsewhere() if shared else driven(lock, view.run) or launched(state)
    failed = cut_off(view, alive=shared or works or cluster.continues(view))
    if view.outcome not in ("", "done", WAITING):
        failed = view.outcome_why
    ends = 0.0
    if view.outcome == WAITING:
        held = hours.run_held(plan, view, now, cluster.policy.schedule)
        times = forecast(plan, view, now, cluster.policy)
        ends, failed = (times.ends, failed) if times else (0.0, held.why if held else "")
    if view.outcome == "done" and plan.goes_back:
        failed = "Its upgrade was taken back; to go forward again, make a new plan."
    done = view.ended_at if view.outcome == "done" and not failed else None
    if works:
        done = None  # who drove it has checks to make, and to judge it
    member = _leads(replace(member, begun=view.started_at, ends=ends), plan)
    return replace(member, done=done, failed=failed, unfinished=_unfinished(view))


def _unfinished(view: RunView) -> bool:
    return bool(view.run) and view.outcome not in ENDED
