"""Find the nearest available rollback path for a run and execute it."""

from __future__ import annotations

import msgspec

from pawl.app import own_plans
from pawl.app.cluster import Cluster
from pawl.app.execution import (
    StopListener,
    abort_upgrade_run,
    execute_run,
    no_stop_listener,
)
from pawl.app.observe import observe_with_retry
from pawl.app.operator_commands import approve
from pawl.app.progress import SILENT, Progress, RunResult
from pawl.app.report import installing_runs
from pawl.app.rollback_paths import (
    RollbackProcedure,
    find_rollback_options,
    plan_node_rollback,
    prepare_rollback,
)
from pawl.app.selection import new_run_id
from pawl.core.engine import upgrade_records
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.model.version import Version
from pawl.core.planning.rollback.paths import RollbackOption, previous_version_path
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.ports.lock import check_free

AUTOMATIC_ROLLBACK_ACTOR = "policy.metric_checks.on_fail"
"""The name recorded as the approver of an automatic rollback."""


class RollbackSelection(msgspec.Struct, frozen=True, kw_only=True):
    """The rollback path selected for an upgrade run, and the other available rollback paths.

    `state` is the cluster state from which the paths were derived.
    """

    run: str
    state: ClusterState
    selected: RollbackProcedure
    alternatives: tuple[RollbackOption, ...]


async def find_rollback(
    cluster: Cluster, run: str = "", to_step: str = "", report: ProgressCallback = ignore_progress
) -> RollbackSelection:
    """Select a rollback path for a run and save its plan in the journal, without running it.

    Args:
        cluster: The cluster to roll back.
        run: The ID of the run. Defaults to the latest run.
        to_step: The step to roll back to. By default, a completed upgrade returns to the previous
            minor version, and any other run reverts its latest phase.
        report: Receives the progress of the readiness checks.

    Raises:
        Refused: The run is in progress, the requested path is unavailable (the error lists the
            available ones), or no run was specified and the latest run is itself a rollback.
    """
    journal = cluster.journal
    run_id, hints = (run, []) if run else await _latest_run(cluster)
    check_free(cluster.lock)
    found = await find_rollback_options(cluster, run_id)
    run_id = found.view.run
    if found.view.outcome == "done" and (whole := previous_version_path(found.paths)):
        to_step = to_step or whole.to_step
    try:
        selected = await prepare_rollback(found, cluster, to_step, report)
    except Refused as refused:
        raise Refused(
            [
                *refused.reasons,
                *found.missing_snapshots,
                *describe_rollback_paths(found.paths, run_id),
                *hints,
            ]
        ) from None
    if selected.plan is not None:
        journal.save_plan(selected.plan)
    alternatives = tuple(w for w in found.paths if w.to_step != selected.option.to_step)
    return RollbackSelection(
        run=run_id, state=found.state, selected=selected, alternatives=alternatives
    )


async def _latest_run(cluster: Cluster) -> tuple[str, list[str]]:
    """Return the latest run ("" if none is known), and the commands that roll back the upgrades
    before it. Raise `Refused` if that run is a rollback, or is missing from the journal and from
    the cluster's records."""
    journal, runs = cluster.journal, cluster.journal.runs()
    latest, recorded = next(iter(runs), ""), None
    view = read_run_state(journal, latest) if latest else RunState()
    upgrades = [*installing_runs(journal).values()][:1]
    upgrades = [run for run in upgrades if not read_run_state(journal, run).is_rollback]
    try:
        state = await observe_with_retry(cluster.observer, cluster.clock)
        recorded = await upgrade_records.read(cluster.kube, state)
    except PawlError:
        if not latest:  # Otherwise, the journal is sufficient.
            raise
    if recorded:
        plan, upgrade = recorded
        upgrades.append(upgrade.run)
        if upgrade.run not in runs and plan.source.taken_at >= (view.started_at or 0.0):
            installed = Version.parse(plan.target.kubernetes)
            if any(a.version and Version.parse(a.version) > installed for a in state.api_servers):
                reason = (
                    f"PAWL-P008 The API servers were upgraded again after {installed}, and this "
                    f"journal lacks that run. To revert only that patch, run `pawl plan --to "
                    f"{installed}`. To return to the previous minor version, run `pawl rollback "
                    f"{upgrade.run}`."
                )
                raise Refused([reason])
            return upgrade.run, []
    earlier = (run for run in dict.fromkeys(upgrades) if run != latest)
    hints = [f"To roll back an earlier upgrade: pawl rollback {run}" for run in earlier]
    if latest and journal.plan(view.plan).is_rollback:
        raise Refused([_already_rollback_error(latest, view.outcome), *hints])
    return latest, hints


async def run_rollback(
    cluster: Cluster,
    run: str,
    rollback_plan: Plan,
    *,
    by: str,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
) -> RunResult:
    """Abort an upgrade run, record the user `by` as the approver of its rollback plan, execute that
    plan, and return the result.

    `rollback_plan` must come directly from `find_rollback`, never from the journal: it is not
    verified again.
    """
    abort_upgrade_run(cluster, run, by)
    own_plans.remember(cluster, rollback_plan)
    approve(cluster, rollback_plan, by=by)
    rollback_run = f"{new_run_id(rollback_plan, cluster.clock.now())}-rollback"
    return await execute_run(
        cluster,
        rollback_plan,
        rollback_run,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
    )


async def roll_back_if_checks_failed(
    cluster: Cluster,
    result: RunResult,
    *,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
) -> RunResult:
    """Roll back the nodes automatically if failed metric checks paused the run.

    This requires `policy.metric_checks.on_fail: roll-back-nodes`. Returns the run's result,
    with the result of the rollback attached if there was one.
    """
    view = read_run_state(cluster.journal, result.run)
    is_enabled = cluster.config.policy.metric_checks.on_fail == "roll-back-nodes"
    if (
        not is_enabled
        or view.paused_by != "metric-checks"
        or view.metric_checks is None
        or not view.metric_checks.failed
    ):
        return result  # inconclusive or unavailable metrics do not trigger a rollback
    try:
        rollback_plan = await plan_node_rollback(
            await find_rollback_options(cluster, result.run), cluster
        )
    except Refused as refused:
        progress.on_message(f"cannot roll back the nodes automatically: {refused}")
        return result
    cluster.journal.save_plan(rollback_plan)
    progress.on_message(
        f"rolling back the nodes automatically, as configured in {AUTOMATIC_ROLLBACK_ACTOR}"
    )
    rollback_result = await run_rollback(
        cluster,
        result.run,
        rollback_plan,
        by=AUTOMATIC_ROLLBACK_ACTOR,
        progress=progress,
        stop_listener=stop_listener,
        probe=probe,
    )
    return msgspec.structs.replace(result, rollback=rollback_result)


def describe_rollback_paths(options: tuple[RollbackOption, ...], run: str) -> list[str]:
    """Return two lines of text for each rollback path: its effect, and the command to select it."""
    return [
        f"Alternative: {option.path.description}\n    pawl rollback {run}"
        + (f" --to-step {option.to_step}" if option.to_step else "")
        for option in options
    ]


def _already_rollback_error(run: str, outcome: str) -> str:
    """Return the error message for an attempt to roll back a run that is itself a rollback."""
    if outcome in ENDED:
        return (
            f"the latest run, {run}, is already a rollback ({outcome}). To upgrade again, create "
            "a new plan. To roll back an older run, specify its ID (see `pawl runs`)."
        )
    return (
        f"the latest run, {run}, is already a rollback and has not finished. Continue it with "
        f"`pawl run {run}`, or specify another run (see `pawl runs`)."
    )
