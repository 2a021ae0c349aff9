"""Recommends a rollback to the operator of a run that has stopped."""

from collections.abc import Iterator

from pawl.core.model.actions import InstallAddOn, PublishTemplate, ReplaceMachine, UpgradeAddOns
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.actions.groups import PREVIOUS, WITHDRAWN
from pawl.core.model.commands import suggestion
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.planning.rollback.paths import (
    NONE,
    PREVIOUS_IMAGE,
    SNAPSHOT,
    path_after,
    without_failed_rollbacks,
)
from pawl.core.planning.rollback.target import RollbackRequest


def suspected_step(plan: Plan, view: RunState) -> Step | None:
    """Return the last change that started before the regression that has paused the run, if any."""
    if view.regression_began is None:
        return None
    changes = {
        at: step
        for step in plan.steps
        if step.action.can_cause_regression
        and (at := view.step(step.id).first_started_at) is not None
        and at <= view.regression_began
    }
    return changes[max(changes)] if changes else None


def latest_change(plan: Plan, view: RunState, state: ClusterState) -> Step | None:
    """Return the last step that has changed the cluster, even partly."""
    for step in reversed(plan.steps):
        action, progress = step.action, view.step(step.id)
        if not (action.can_cause_regression and (progress.done or progress.attempts)):
            continue
        # A step that fails restores its own component.
        is_restored = isinstance(action, ComponentAction) and action.runs(state) == action.source
        if progress.done or not is_restored:
            return step
    return None


def smallest_rollback(step: Step, plan: Plan, run: str) -> RollbackRequest:
    """Return the request that reverts the part of the cluster that a step has changed."""
    action = step.action
    if isinstance(action, InstallAddOn) and action.when == "before":
        return RollbackRequest(run=run)  # Any later change to the API servers is reverted first.
    if isinstance(action, InstallAddOn | UpgradeAddOns):
        return RollbackRequest(run=run, only=("add-ons",))
    if step.phase not in ("nodes", "add-ons") or plan.target.selection:
        return RollbackRequest(run=run)
    _, pool, _ = plan.source.placement.get(action.node, ("", "", ""))
    return RollbackRequest(run=run, only=("nodes",), pool=pool)


def control_plane_rollback(plan: Plan, view: RunState) -> str | None:
    """Return the command that reverts the control plane, unless this run does so itself or has not
    upgraded it."""
    target = plan.target
    if target.previous:
        is_partial = target.kubernetes and not target.includes("control-plane")
        return RollbackRequest(kubernetes=target.kubernetes).command if is_partial else None
    steps = (s for s in plan.steps if s.phase == "control-plane" and s.action.on_control_plane)
    has_upgraded = target.kubernetes and any(view.step(s.id).done for s in steps)
    return RollbackRequest(run=view.run).command if has_upgraded else None


def rollback_advice(plan: Plan, view: RunState, state: ClusterState) -> str:
    """Describe the recommended rollback of a stopped run, and the command that previews it."""
    if plan.is_rollback:
        return "The rollback is unfinished, and `pawl run` resumes it."
    plan = without_failed_rollbacks(plan, view.failed_rollbacks(view.plan))
    suspect = suspected_step(plan, view)
    step = suspect or latest_change(plan, view, state)
    if step is None or step.rollback.name == NONE:
        offer = "No rollback is needed, or none is available. Run `pawl rollback` for details."
    elif step.rollback.name == SNAPSHOT:
        offer = (
            f"A rollback requires restoring an etcd snapshot. {step.rollback.description} "
            "`pawl rollback` prints the commands."
        )
    else:
        command = smallest_rollback(step, plan, "").command
        offer = (
            f"A rollback is available: {step.rollback.description} Review it with `{command}`; "
            "add --yes to run it."
        )
    if suspect:
        offer = f"The last change before the regression began was {suspect.id}. {offer}"
    # A new version can fail long after its rollout, when other steps have followed.
    own = _upgrade_of_regressed_add_on(plan, view, state)
    if own and own is not step:
        offer += f" The failing add-on was itself upgraded in {own.id}."
        if own.rollback.name not in (NONE, SNAPSHOT):
            offer += f" To review its rollback, run `{smallest_rollback(own, plan, '').command}`."
    return offer


def _upgrade_of_regressed_add_on(plan: Plan, view: RunState, state: ClusterState) -> Step | None:
    """Return the last completed step that changed an add-on for which the run is paused."""
    failing = {*view.regressions, *view.regressed_backends}
    regressed = {a.workload for a in state.add_ons if failing.intersection(a.workloads)}
    for step in reversed(plan.steps):
        if view.step(step.id).done and regressed.intersection(step.action.changed_add_ons):
            return step
    return None


def published_template_notes(plan: Plan, view: RunState, state: ClusterState) -> Iterator[str]:
    """Yield a warning for each group whose rollout has stopped after its template was published."""
    pending = (s.action for s in plan.steps if not view.step(s.id).done)
    unfinished = {(a.group, a.target) for a in pending if isinstance(a, ReplaceMachine)}
    for step in plan.steps:
        action, progress = step.action, view.step(step.id)
        if (
            not isinstance(action, PublishTemplate)
            or (action.group, action.target) not in unfinished
        ):
            continue
        if not (progress.done or (progress.attempts and action.command)):
            continue
        if (withdrawn := progress.milestones.get(WITHDRAWN)) == action.source:
            continue
        is_certain = progress.done and not withdrawn
        rollback = path_after(action, state)
        if not action.changes_version:
            remedy = PREVIOUS_IMAGE.description
        elif rollback and rollback.name == NONE:
            remedy = f"Do not revert it, because the cluster can no longer run {action.source}."
        else:
            first = "" if action.command else "revert the template and "
            is_observed = progress.milestones.get(PREVIOUS, action.source) == action.source
            previous = action.source if is_observed else "the previous version"
            remedy = suggestion(t"To return to {previous}, {first}run `pawl rollback {view.run}`.")
        yield (
            f"The template for {action.target} {'is still' if is_certain else 'may be'} "
            f"published, so group {action.group} uses it for every new machine. {remedy}"
        )
