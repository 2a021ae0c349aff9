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

from pawl.app.fleet.launch import (
    Launcher,
    backoff_until,
    exited_process_output,
    has_launched_process,
    has_live_runner,
    was_launched,
)
from pawl.app.fleet.tracked_cluster import TrackedCluster
from pawl.app.report import PromotionBlocker, installing_runs, promotion_blocker
from pawl.app.session import complete
from pawl.core.adapters.config.fleet import clusters_of
from pawl.core.adapters.config.lenient import load_config_leniently
from pawl.core.decision import approvals
from pawl.core.decision.cluster_status import orphaned_run_message
from pawl.core.model.errors import ConfigError, JournalLost, PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, WAITING, RunState
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.model.settings.schedule import Schedule
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.forecast import forecast
from pawl.core.scheduling.windows import format_local_time
from pawl.fleet.calendar import CalendarEntry, predict_calendar
from pawl.fleet.canary_selection import plan_features, select_canaries
from pawl.fleet.scheduler import RolloutMember, StartDecision, StartNow, decide, is_canary_candidate

DEFAULT_RUN_SECONDS = 3600.0
"""The assumed duration of a run when no cluster in the fleet has a plan yet."""
PromotionBlockerCache = dict[str, dict[str, PromotionBlocker | None]]
"""A cache of the problems in completed upgrades that block later waves of a rollout, keyed by the
ID of a cluster's latest run and then by component. The key "" holds the problem for the run as a
whole."""


@asynccontextmanager
async def open_tracked_clusters(fleet: Fleet) -> AsyncIterator[tuple[TrackedCluster, ...]]:
    """Open the journals of all clusters in a fleet, poll each once, and yield the clusters."""
    clusters = tuple(TrackedCluster(file, name, fleet) for name, file in clusters_of(fleet).items())
    try:
        for cluster in clusters:
            await cluster.poll(time.time())
        yield clusters
    finally:
        for cluster in clusters:
            await cluster.aclose()


async def rollout_members(
    fleet: Fleet,
    clusters: Iterable[TrackedCluster],
    blocker_cache: PromotionBlockerCache | None = None,
    unreadable: dict[str, str] | None = None,
) -> tuple[RolloutMember, ...]:
    """Return the scheduler's view of each cluster, as of the last poll.

    Args:
        fleet: The fleet configuration.
        clusters: The tracked clusters.
        blocker_cache: A cache of promotion blockers for repeated calls. Finding blockers requires
            building run reports, which is slow and runs in a thread.
        unreadable: If given, clusters with an unreadable journal count as failed, and their errors
            are stored here instead of being raised. Do not start runs based on such a result.

    Raises:
        ConfigError: A cluster belongs to no wave, or `skip` names an unknown cluster.
        PawlError: The journal of a cluster that is not skipped cannot be read.
    """
    now, blocker_cache = time.time(), {} if blocker_cache is None else blocker_cache
    collected: list[RolloutMember] = []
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
            member, plan = _build_member(cluster, wave, fleet, now)
            if (member.previous_run or member).completed_at and not member.skipped:
                run = cluster.view.run
                if run not in blocker_cache:
                    blocker_cache[run] = await to_thread.run_sync(
                        _promotion_blockers, cluster.path, run
                    )
                done[cluster.name] = run
        except PawlError as error:
            member, plan = _unreadable_member(cluster, wave, fleet.skip_reason(cluster.name)), None
            if not member.skipped:
                if unreadable is None:
                    raise
                unreadable[cluster.name] = str(error)
                member = replace(member, started_at=now, failed="The journal cannot be read.")
        missing = cluster.with_config_option(cluster.config_error or member.required_action)
        collected.append(
            replace(
                member, required_action=missing, failed=cluster.with_config_option(member.failed)
            )
        )
        if plan is not None and not (cluster.config_error or member.skipped):
            plans[cluster.name] = plan
    for name in (s.cluster for s in fleet.skip if s.cluster not in {c.name for c in clusters}):
        problems.append(f"skip: no cluster is named `{name}`; correct the name, or remove the line")
    if problems:
        raise ConfigError("fleet.yaml", problems)
    median_seconds = median(
        [m.seconds for m in collected if not m.estimated] or [DEFAULT_RUN_SECONDS]
    )
    pending_products = {
        "",
        *(product for m in collected if m.started_at is None for product in m.target_versions),
    }
    pending_waves = {m.wave for m in collected if m.started_at is None and not m.skipped}
    result = []
    for m, cluster in zip(collected, clusters, strict=True):
        by_product = blocker_cache[done[m.name]] if m.name in done else {}
        blockers = dict.fromkeys(
            d for p in sorted(pending_products & by_product.keys()) if (d := by_product[p])
        )
        unaccepted = [d for d in blockers if not cluster.is_accepted(d)]
        blocker_text = cluster.with_config_option(" ".join(d.sentence for d in unaccepted))
        cluster.set_promotion_blockers(
            unaccepted if pending_waves - {m.wave} and not m.skipped else ()
        )
        last = replace(m.previous_run, promotion_blocker=blocker_text) if m.previous_run else None
        m = replace(m, previous_run=last, promotion_blocker="" if last else blocker_text)
        result.append(replace(m, seconds=median_seconds) if m.estimated else m)
    return tuple(m for w in fleet.waves for m in _mark_canaries(w, result, plans, now))


def start_decisions(
    fleet: Fleet, clusters: Iterable[TrackedCluster], snapshot: Sequence[RolloutMember], now: float
) -> dict[str, StartDecision]:
    """Return the scheduler's decision for each cluster that has not started, with `--config` added
    to the commands in its message."""
    decisions = decide(fleet.waves, snapshot, now)
    return {
        c.name: replace(decision, why=c.with_config_option(decision.why))
        for c in clusters
        if (decision := decisions.get(c.name))
    }


def rollout_calendar(
    fleet: Fleet, clusters: Iterable[TrackedCluster], snapshot: Sequence[RolloutMember], now: float
) -> tuple[CalendarEntry, ...]:
    """Return the predicted rollout calendar, with `--config` added to the commands in its
    messages."""
    by_name = {c.name: c for c in clusters}
    entries = predict_calendar(fleet.waves, snapshot, now)
    return tuple(
        replace(e, reason=by_name[e.cluster].with_config_option(e.reason)) for e in entries
    )


def start_ready_runs(
    clusters: Iterable[TrackedCluster],
    decisions: Mapping[str, StartDecision],
    launcher: Launcher | None,
) -> tuple[str, ...]:
    """Start the runs that the scheduler allows, and return the names of their clusters.

    If `launcher` is None, only return the names.

    Raises:
        ConfigError: Fleet workers manage one of the clusters. A second scheduler could exceed the
            concurrency limits of the waves.
    """
    ready = [c for c in clusters if isinstance(decisions.get(c.name), StartNow)]
    for cluster in ready:
        session = cluster.session
        if launcher is not None:
            if session.config.store:
                why = f"store: only `pawl fleet work` may start runs on {cluster.name}"
                raise ConfigError(str(cluster.path), [why])
            pending = cluster.summary.pending_plan()  # The journal may contain a newer plan by now.
            if pending and not approvals.plan_blocker(*pending, cluster.policy):
                launcher.run(cluster.path, session.state_dir, pending[0].digest)
    return tuple(c.name for c in ready)


def resume_orphaned_runs(
    clusters: Iterable[TrackedCluster], launcher: Launcher | None
) -> tuple[str, ...]:
    """Resume launched runs whose process has died, and return the names of their clusters.

    Runs that are waiting for an operator or a maintenance window are not resumed. If `launcher` is
    None, only return the names. If the old process is in fact alive, the Lease and the fencing
    epochs on the hosts prevent concurrent changes.
    """
    now, resumed = time.time(), []
    for cluster in clusters:
        pending = (
            None
            if cluster.is_unreadable or cluster.session.config.store
            else cluster.pending_plan(now)
        )
        if pending is None or not pending[1].run:
            continue
        (plan, view), state = pending, cluster.session.state_dir
        run = view.run
        if view.outcome == "interrupted":  # By a signal, for example when the runner rebooted.
            run, view = "", replace(view, outcome=WAITING)
        if (
            was_launched(state, run, view.operator)
            and not (has_launched_process(state) or has_live_runner(cluster.session.lock, view.run))
            and backoff_until(state, view.run) <= now
            and scheduling.should_resume(plan, view, now, cluster.policy.schedule)
        ):
            resumed.append(cluster.name)
            if launcher is not None:
                launcher.run(cluster.path, state, view.run)
    return tuple(resumed)


def _promotion_blockers(path: Path, run: str) -> dict[str, PromotionBlocker | None]:
    """Return the problems in a cluster's completed upgrade runs that block the same upgrade on
    other clusters, by component."""

    async def read() -> dict[str, PromotionBlocker | None]:
        async with AsyncExitStack() as stack:
            session = complete.Session(load_config_leniently(path)[0], path, stack)
            runs = {**installing_runs(session.journal), "": run}
            by_run = {run_id: promotion_blocker(session, run_id) for run_id in set(runs.values())}
            return {product: by_run[run_id] for product, run_id in runs.items()}

    return anyio.run(read)


def _mark_canaries(
    wave: Wave, snapshot: Sequence[RolloutMember], plans: dict[str, Plan], now: float
) -> list[RolloutMember]:
    """Return the clusters of a wave, with the canary clusters marked.

    `plans` must omit clusters that cannot start until an operator fixes them, so that other
    clusters are selected instead.
    """
    in_wave = [m for m in snapshot if m.wave == wave.name]
    if not wave.canaries:
        return in_wave
    eligible = {m.name for m in in_wave if m.name in plans and is_canary_candidate(m, in_wave, now)}
    features = {
        m.name: plan_features(plans[m.name]) if m.name in eligible else frozenset() for m in in_wave
    }
    canaries = select_canaries(features, wave.canaries)
    return [replace(m, is_canary=m.name in canaries) for m in in_wave]


def _build_member(
    cluster: TrackedCluster, wave: Wave, fleet: Fleet, now: float
) -> tuple[RolloutMember, Plan | None]:
    """Return the data that the fleet scheduler needs about a cluster, and the cluster's upgrade
    plan, which is used to select canary clusters.

    The plan is None if the cluster is not a canary candidate.
    """
    session, journal_summary = cluster.session, cluster.summary
    view = journal_summary.view
    member = RolloutMember(
        name=cluster.name,
        wave=wave.name,
        seconds=0.0,
        estimated=True,
        schedule=cluster.policy.schedule,
        skipped=fleet.skip_reason(cluster.name),
    )
    try:
        if pending := journal_summary.pending_plan():
            plan, view = pending
        elif view.run:
            plan = journal_summary.plan(view.plan)
        elif cluster.is_unreadable and not cluster.config_error:  # The database is unavailable.
            raise JournalLost(cluster.status.why)
        else:
            return replace(
                member, required_action="No plan exists yet: pawl plan --to VERSION"
            ), None
    except JournalLost:
        raise
    except PawlError as error:  # A plan from another version of pawl fails only this cluster.
        member = replace(member, started_at=view.started_at or now, unfinished=_is_unfinished(view))
        return replace(member, failed=str(error)), None
    member = replace(member, seconds=journal_summary.seconds(plan), estimated=False)
    if view.run:
        return _with_run_status(cluster, member, plan, view, now), plan
    has_process = has_launched_process(session.state_dir) or session.lock.is_held_in_fleet()
    missing, previous_run = approvals.plan_blocker(plan, view, cluster.policy), None
    canary_plan: Plan | None = plan
    if (
        not has_process
        and not missing
        and (retry_at := backoff_until(session.state_dir, plan.digest)) > now
    ):
        last_output = exited_process_output(session.state_dir, plan.source.taken_at)
        missing = (
            "The pawl process exited before the run started. It will be retried at "
            f"{format_local_time(retry_at, cluster.zone)}, or run `pawl run {plan.digest[:12]}`: "
            f"{last_output}"
        )
        canary_plan = None
    if missing and not has_process and journal_summary.view.outcome == "done":
        last = _with_run_status(
            cluster,
            member,
            journal_summary.plan(journal_summary.view.plan),
            journal_summary.view,
            now,
        )
        previous_run = last if last.completed_at else None
    member = replace(
        member,
        started_at=now if has_process else None,
        required_action=missing or "",
        is_backing_off=canary_plan is None,
        previous_run=previous_run,
    )
    return _with_versions(member, plan), canary_plan


def _unreadable_member(cluster: TrackedCluster, wave: Wave, skipped: str) -> RolloutMember:
    """Return a scheduler placeholder for a cluster whose journal cannot be read."""
    return RolloutMember(
        name=cluster.name, wave=wave.name, seconds=0.0, estimated=True, schedule=Schedule(),
        skipped=skipped,
    )  # fmt: skip


def _with_versions(member: RolloutMember, plan: Plan) -> RolloutMember:
    return replace(member, target_versions=plan.releases, source_versions=plan.source.releases)


def _with_run_status(
    cluster: TrackedCluster, member: RolloutMember, plan: Plan, view: RunState, now: float
) -> RolloutMember:
    """Add the start time, end time and failure of a cluster's latest run to its scheduler entry."""
    lock, state = cluster.session.lock, cluster.session.state_dir
    # With a shared database, a run stays active after its process exits, because another worker
    # resumes it.
    shared = bool(cluster.session.config.store)
    has_process = (
        lock.is_held_in_fleet()
        if shared
        else has_live_runner(lock, view.run) or has_launched_process(state)
    )
    failed = orphaned_run_message(
        view, alive=shared or has_process or cluster.resumes_automatically(view)
    )
    if view.outcome not in ("", "done", WAITING):
        failed = view.outcome_why
    ends = 0.0
    if view.outcome == WAITING:
        held = scheduling.run_delay(plan, view, now, cluster.policy.schedule)
        times = forecast(plan, view, now, cluster.policy)
        ends, failed = (times.ends_at, failed) if times else (0.0, held.why if held else "")
    if view.outcome == "done" and plan.is_rollback:
        failed = "The upgrade was rolled back. To upgrade again, create a new plan."
    done = view.ended_at if view.outcome == "done" and not failed else None
    if has_process:
        done = None  # The runner process still has post-upgrade checks to run and evaluate.
    member = _with_versions(replace(member, started_at=view.started_at, predicted_end=ends), plan)
    member = replace(member, is_paused=view.outcome == "paused")
    return replace(member, completed_at=done, failed=failed or "", unfinished=_is_unfinished(view))


def _is_unfinished(view: RunState) -> bool:
    return bool(view.run) and view.outcome not in ENDED
