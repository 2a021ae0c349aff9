"""Convert the journals of a fleet's clusters into scheduler input, and start the runs that the
scheduler allows."""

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
"""The assumed duration of a run when no cluster in the fleet has a plan yet."""
Landed = dict[str, dict[str, Doubt | None]]
"""Promotion blockers by the ID of a cluster's latest run, then by component. The key "" holds the
blocker for the run as a whole."""


@asynccontextmanager
async def followed(fleet: Fleet) -> AsyncIterator[tuple[Followed, ...]]:
    """Open the journals of all clusters in a fleet, poll each once, and yield the clusters."""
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
    """Return the scheduler's view of each cluster, as of the last poll.

    Args:
        fleet: The fleet configuration.
        clusters: The tracked clusters.
        landed: A cache of promotion blockers for repeated calls. Finding blockers requires building
            run reports, which is slow and runs in a thread.
        unread: If given, clusters with an unreadable journal count as failed, and their errors are
            stored here instead of being raised. Do not start runs based on such a result.

    Raises:
        ConfigError: A cluster belongs to no wave, or `skip` names an unknown cluster.
        PawlError: The journal of a cluster that is not skipped cannot be read.
    """
    now, landed = time.time(), {} if landed is None else landed
    collected: list[Member] = []
    plans: dict[str, Plan] = {}
    done: dict[str, str] = {}
    problems = []
    clusters = tuple(clusters)
    for cluster in clusters:
        wave = fleet.wave_of(cluster.name)
        if wave is None:
            problems.append(
                f"waves: the cluster `{cluster.name}` is not in any wave; add it to one"
            )
            continue
        await checkpoint()  # Let the web UI serve requests in between.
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
                member = replace(member, begun=now, failed="The journal cannot be read.")
        missing = cluster.completed(cluster.mistake or member.missing)
        collected.append(replace(member, missing=missing, failed=cluster.completed(member.failed)))
        if plan is not None and not (cluster.mistake or member.skipped):
            plans[cluster.name] = plan
    for name in (s.cluster for s in fleet.skip if s.cluster not in {c.name for c in clusters}):
        problems.append(f"skip: no cluster is named `{name}`; correct the name, or remove the line")
    if problems:
        raise ConfigError("fleet.yaml", problems)
    median_seconds = median([m.seconds for m in collected if not m.guessed] or [GUESS])
    pending_products = {"", *(product for m in collected if m.begun is None for product in m.to)}
    pending_waves = {m.wave for m in collected if m.begun is None and not m.skipped}
    result = []
    for m, cluster in zip(collected, clusters, strict=True):
        by_product = landed[done[m.name]] if m.name in done else {}
        blockers = dict.fromkeys(
            d for p in sorted(pending_products & by_product.keys()) if (d := by_product[p])
        )
        unaccepted = [d for d in blockers if not cluster.accepted(d)]
        blocker_text = cluster.completed(" ".join(d.sentence for d in unaccepted))
        cluster.doubt(unaccepted if pending_waves - {m.wave} and not m.skipped else ())
        last = replace(m.landed, against=blocker_text) if m.landed else None
        m = replace(m, landed=last, against="" if last else blocker_text)
        result.append(replace(m, seconds=median_seconds) if m.guessed else m)
    return tuple(m for w in fleet.waves for m in _with_firsts(w, result, plans, now))


def answered(
    fleet: Fleet, clusters: Iterable[Followed], known: Sequence[Member], now: float
) -> dict[str, Answer]:
    """Return the scheduler's decision for each cluster that has not started, with `--config` added
    to the commands in its message."""
    decisions = decide(fleet.waves, known, now)
    return {
        c.name: replace(decision, why=c.completed(decision.why))
        for c in clusters
        if (decision := decisions.get(c.name))
    }


def foreseen(
    fleet: Fleet, clusters: Iterable[Followed], known: Sequence[Member], now: float
) -> tuple[Entry, ...]:
    """Return the predicted rollout calendar, with `--config` added to the commands in its
    messages."""
    by_name = {c.name: c for c in clusters}
    entries = calendar(fleet.waves, known, now)
    return tuple(replace(e, why=by_name[e.cluster].completed(e.why)) for e in entries)


def begin(
    clusters: Iterable[Followed], answers: Mapping[str, Answer], launcher: Launcher | None
) -> tuple[str, ...]:
    """Start the runs that the scheduler allows, and return the names of their clusters.

    If `launcher` is None, only return the names.

    Raises:
        ConfigError: Fleet workers manage one of the clusters. A second scheduler could exceed the
            concurrency limits of the waves.
    """
    ready = [c for c in clusters if isinstance(answers.get(c.name), Begin)]
    for cluster in ready:
        session = cluster.session
        if launcher is not None:
            if session.config.store:
                why = f"store: only `pawl fleet work` may start runs on {cluster.name}"
                raise ConfigError(str(cluster.path), [why])
            pending = cluster.told.to_do()  # The journal may contain a newer plan by now.
            if pending and not approvals.of_plan(*pending, cluster.policy):
                launcher.run(cluster.path, session.state_dir, pending[0].digest)
    return tuple(c.name for c in ready)


def go_on(clusters: Iterable[Followed], launcher: Launcher | None) -> tuple[str, ...]:
    """Resume launched runs whose process has died, and return the names of their clusters.

    Runs that are waiting for an operator or a maintenance window are not resumed. If `launcher` is
    None, only return the names. If the old process is in fact alive, the Lease and the fencing
    epochs on the hosts prevent concurrent changes.
    """
    now, resumed = time.time(), []
    for cluster in clusters:
        pending = None if cluster.unread or cluster.session.config.store else cluster.to_do(now)
        if pending is None or not pending[1].run:
            continue
        (plan, view), state = pending, cluster.session.state_dir
        run = view.run
        if view.outcome == "interrupted":  # By a signal, for example when the runner rebooted.
            run, view = "", replace(view, outcome=WAITING)
        if (
            started(state, run, view.operator)
            and not (launched(state) or driven(cluster.session.lock, view.run))
            and rests(state, view.run) <= now
            and hours.goes_on(plan, view, now, cluster.policy.schedule)
        ):
            resumed.append(cluster.name)
            if launcher is not None:
                launcher.run(cluster.path, state, view.run)
    return tuple(resumed)


def _against(path: Path, run: str) -> dict[str, Doubt | None]:
    """Return the promotion blockers in the reports of a cluster's completed runs, by component."""

    async def read() -> dict[str, Doubt | None]:
        async with AsyncExitStack() as stack:
            session = wiring.Session(load_known(path)[0], path, stack)
            runs = {**brought(session.journal), "": run}
            by_run = {run_id: against(session, run_id) for run_id in set(runs.values())}
            return {product: by_run[run_id] for product, run_id in runs.items()}

    return anyio.run(read)


def _with_firsts(
    wave: Wave, known: Sequence[Member], plans: dict[str, Plan], now: float
) -> list[Member]:
    """Return the clusters of a wave, with the canary clusters marked.

    `plans` must omit clusters that cannot start until an operator fixes them, so that other
    clusters are selected instead.
    """
    in_wave = [m for m in known if m.wave == wave.name]
    if not wave.first:
        return in_wave
    eligible = {m.name for m in in_wave if m.name in plans and may_go_first(m, in_wave, now)}
    features = {
        m.name: lessons(plans[m.name]) if m.name in eligible else frozenset() for m in in_wave
    }
    canaries = teachers(features, wave.first)
    return [replace(m, first=m.name in canaries) for m in in_wave]


def _member(cluster: Followed, wave: Wave, fleet: Fleet, now: float) -> tuple[Member, Plan | None]:
    """Return the scheduler's view of a cluster and the plan that makes it a canary candidate, or
    None if it has no such plan."""
    session, journal_summary = cluster.session, cluster.told
    view = journal_summary.view
    member = Member(
        name=cluster.name,
        wave=wave.name,
        seconds=0.0,
        guessed=True,
        schedule=cluster.policy.schedule,
        skipped=fleet.skips(cluster.name),
    )
    try:
        if pending := journal_summary.to_do():
            plan, view = pending
        elif view.run:
            plan = journal_summary.plan(view.plan)
        elif cluster.unread and not cluster.mistake:  # The database is unavailable.
            raise JournalLost(cluster.standing.why)
        else:
            return replace(member, missing="No plan exists yet: pawl plan --to VERSION."), None
    except JournalLost:
        raise
    except PawlError as error:  # A plan from another version of pawl fails only this cluster.
        member = replace(member, begun=view.started_at or now, unfinished=_unfinished(view))
        return replace(member, failed=str(error)), None
    member = replace(member, seconds=journal_summary.seconds(plan), guessed=False)
    if view.run:
        return _ran(cluster, member, plan, view, now), plan
    has_process = launched(session.state_dir) or session.lock.elsewhere()
    missing, previous_run = approvals.of_plan(plan, view, cluster.policy), None
    canary_plan: Plan | None = plan
    if (
        not has_process
        and not missing
        and (retry_at := rests(session.state_dir, plan.digest)) > now
    ):
        last_output = fallen(session.state_dir, plan.source.taken_at)
        missing = (
            "The pawl process exited before the run started. It will be retried at "
            f"{shown(retry_at, cluster.zone)}, or run `pawl run {plan.digest[:12]}`: {last_output}"
        )
        canary_plan = None
    if missing and not has_process and journal_summary.view.outcome == "done":
        last = _ran(
            cluster,
            member,
            journal_summary.plan(journal_summary.view.plan),
            journal_summary.view,
            now,
        )
        previous_run = last if last.done else None
    member = replace(
        member, begun=now if has_process else None, missing=missing, landed=previous_run
    )
    return _leads(member, plan), canary_plan


def _gone(cluster: Followed, wave: Wave, skipped: str) -> Member:
    """Return a scheduler placeholder for a cluster whose journal cannot be read."""
    return Member(
        name=cluster.name, wave=wave.name, seconds=0.0, guessed=True, schedule=Schedule(),
        skipped=skipped,
    )  # fmt: skip


def _leads(member: Member, plan: Plan) -> Member:
    return replace(member, to=plan.releases, came_from=plan.source.releases)


def _ran(cluster: Followed, member: Member, plan: Plan, view: RunView, now: float) -> Member:
    """Add the start time, end time and failure of a cluster's latest run to its scheduler entry."""
    lock, state = cluster.session.lock, cluster.session.state_dir
    # With a shared database, a run stays active after its process exits, because another worker
    # resumes it.
    shared = bool(cluster.session.config.store)
    has_process = lock.elsewhere() if shared else driven(lock, view.run) or launched(state)
    failed = cut_off(view, alive=shared or has_process or cluster.continues(view))
    if view.outcome not in ("", "done", WAITING):
        failed = view.outcome_why
    ends = 0.0
    if view.outcome == WAITING:
        held = hours.run_held(plan, view, now, cluster.policy.schedule)
        times = forecast(plan, view, now, cluster.policy)
        ends, failed = (times.ends, failed) if times else (0.0, held.why if held else "")
    if view.outcome == "done" and plan.goes_back:
        failed = "The upgrade was rolled back. To upgrade again, create a new plan."
    done = view.ended_at if view.outcome == "done" and not failed else None
    if has_process:
        done = None  # The runner process still has post-upgrade checks to run and evaluate.
    member = _leads(replace(member, begun=view.started_at, ends=ends), plan)
    return replace(member, done=done, failed=failed, unfinished=_unfinished(view))


def _unfinished(view: RunView) -> bool:
    return bool(view.run) and view.outcome not in ENDED
