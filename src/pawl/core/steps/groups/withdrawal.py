"""Publish a group's previous template again after its canary has failed.

A group can launch a machine at any time, so a template that does not work must not outlast the
run. pawl publishes only the version that the plan names and that it has observed in the template.
A resumed run publishes the new version again before it replaces a machine.
"""

from msgspec.structs import replace

from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import PublishTemplate, ReplaceMachine
from pawl.core.model.actions.groups import PREVIOUS
from pawl.core.model.conditions import HOLDS, Holds, Unknown, Verdict, Violated
from pawl.core.model.errors import NEXT_ACTION, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import VERSION
from pawl.core.model.version import Minor, minor_of
from pawl.core.rules import skew
from pawl.core.steps.groups import template
from pawl.core.steps.groups.control import GroupControl
from pawl.core.steps.groups.replacement import FAILED
from pawl.core.steps.groups.successor import unhealthy_reason


async def withdraw_templates(ctx: Context) -> list[str]:
    """Withdraw the template of each failed canary, and return a note about each.

    Raises:
        Temporary, Unreachable: Another attempt may succeed.
    """
    view, notes = ctx.view(), []
    for step in ctx.plan.steps:
        action = step.action
        has_failed = view.step(step.id).milestones.get(FAILED)
        if not (isinstance(action, ReplaceMachine) and action.canary and has_failed):
            continue
        published = template.publication(ctx, action)
        # Only the operator can revert a new image, or a version that is set in the code.
        sets_version = any(VERSION in word for word in published.command)
        if sets_version and published.changes_version and action.changes_version:
            notes.append(await _withdraw(ctx, published))
    return notes


async def _withdraw(ctx: Context, action: PublishTemplate) -> str:
    name, previous = action.group, action.source

    async def is_allowed() -> Verdict:
        return can_launch_previous(action, await ctx.observe())

    try:
        if template.withdrawal(ctx, action) != previous:
            milestones = ctx.view().step(template.rollout_steps(ctx, action)[0].id).milestones
            if milestones.get(PREVIOUS) != previous:
                return (
                    f"pawl has not observed which version the template of group {name} had, so it "
                    f"keeps {action.target}. To revert it, run `{format_command(action.command)}` "
                    "with that version."
                )
            if not isinstance(verdict := await is_allowed(), Holds):
                return f"pawl did not return group {name} to {previous}: {verdict.reason}"
            if not template.withdrawal(ctx, action):
                group = await GroupControl(ctx, name).describe(fresh=True)
                if template.recorded_revision(ctx, action) not in ("", group.revision):
                    return f"The template of group {name} has been edited, so pawl keeps it."
            template.record_withdrawal(ctx, action, template.UNCERTAIN)
            reverse = replace(action, source=action.target, target=previous)
            await template.change_template(ctx, reverse, is_allowed)
            template.record_withdrawal(ctx, action, previous)
    except Temporary, Unreachable:
        raise
    except (StepFailed, Interrupted) as error:
        cause = str(error).partition(NEXT_ACTION)[0]
        return f"Could not return group {name} to {previous}: {cause}"
    return (
        f"pawl has published the template for {previous} again, so group {name} launches machines "
        f"with that version until a run publishes {action.target}."
    )


def can_launch_previous(action: PublishTemplate, state: ClusterState) -> Verdict:
    """Check that a new machine may run the version that the rollout was going to replace."""
    previous, role = Minor.parse(action.source), action.role
    hosts = [m.name for group in state.groups if group.role == role for m in group.active]
    healthy = [host for host in hosts if not unhealthy_reason(role, host, state)]
    running = {machines.running_version(state, role, host) for host in healthy}
    # The version that a rollback removes may work no better than the canary's.
    if action.is_downgrade and not any(machines.is_release(v, action.source) for v in running):
        return Violated(f"no healthy machine runs {action.source}.")
    if previous == Minor.parse(action.target):
        return HOLDS
    if role == "etcd" and action.is_downgrade:
        return Violated(f"etcd's downgrade to {action.target} has begun.")
    configured = minor_of(state.kubeadm.version) if state.kubeadm else None
    if role == "control-plane" and configured not in (None, previous):
        return Violated(f"kubeadm-config makes each new control plane machine run {configured}.")
    if role != "worker":
        # Once the last old server is gone, its version needs the checks of a rollback.
        is_running = previous in map(minor_of, running)
        return HOLDS if is_running else Violated(f"no healthy machine runs {previous} anymore.")
    if (span := skew.api_range(state)) is None:
        return Unknown("the versions of the API servers could not be read.")
    if previous > span[0] or span[1] - previous > skew.max_node_skew(previous):
        return Violated(f"kubelet {action.source} would violate the version skew policy.")
    return HOLDS
