"""Publish a group's template, and check that it does not change during the rollout."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import PublishTemplate
from pawl.core.model.actions.action import is_unread
from pawl.core.model.actions.groups import REVISION, WITHDRAWN, GroupAction
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import Milestone, TerraformChecked
from pawl.core.model.facts import machines
from pawl.core.model.facts.groups import Group
from pawl.core.model.plan import Step
from pawl.core.model.plural import abbreviate
from pawl.core.model.redaction import seal_command
from pawl.core.model.version import Minor
from pawl.core.ports.groups import Gate
from pawl.core.rules import outages, skew
from pawl.core.rules.version_files import edit_blocker
from pawl.core.steps.groups.control import GroupControl

STALE_REVISION_SECONDS = 5
"""How long to wait for a new revision after a publish command, which need not create one."""
UNCERTAIN = "?"
"""The value of `WITHDRAWN` while either version may be published."""


def rollout_steps(ctx: Context, action: GroupAction) -> list[Step]:
    """Return the steps that move the action's group to its target, starting with the publish."""
    return [
        s
        for s in ctx.plan.steps
        if isinstance(s.action, GroupAction)
        and (s.action.group, s.action.target) == (action.group, action.target)
    ]


def publication(ctx: Context, action: GroupAction) -> PublishTemplate:
    """Return the action that publishes the template for this action's rollout."""
    actions = (s.action for s in rollout_steps(ctx, action))
    return next(a for a in actions if isinstance(a, PublishTemplate))


def select_published(ctx: Context, group: str) -> None:
    """Make Terraform use the version that the run published last, also after a restart."""
    if templates := ctx.ports.templates:
        view = ctx.view()
        for action in (s.action for s in ctx.plan.steps if view.step(s.id).attempts):
            if isinstance(action, GroupAction) and action.group == group:
                templates.select(group, action.target)


def withdrawal(ctx: Context, action: GroupAction) -> str:
    """Return the `WITHDRAWN` milestone of the action's rollout."""
    return ctx.view().step(rollout_steps(ctx, action)[0].id).milestones.get(WITHDRAWN, "")


def record_withdrawal(ctx: Context, action: GroupAction, value: str) -> None:
    step = rollout_steps(ctx, action)[0].id
    ctx.record(Milestone(step=step, name=WITHDRAWN, value=value, **ctx.stamp()))


async def publish(ctx: Context, action: PublishTemplate) -> Group:
    """Run the group's publish command, record the template's revision, and return the group.

    Raises:
        Interrupted: The operator must update the template, and the run was paused.
        StepFailed: The command failed, had no effect, or removed a machine.
    """
    control, was_withdrawn = GroupControl(ctx, action.group), withdrawal(ctx, action)
    if was_withdrawn:
        record_withdrawal(ctx, action, UNCERTAIN)
    group = await change_template(ctx, action)
    _require_no_blocker(group)
    old = machines.remaining(await ctx.observe(), group, action.source, action.target)
    failed = {r.successor for r in control.progress.replacements if r.failed}
    old += [m for m in group.active if m.id in failed and ctx.plan.is_rollback]
    # With a surge, the canary can test the command's result without risk.
    if not all(m.outdated for m in old) and not (action.command and group.surges):
        why = describe_unchanged(action)
        ctx.pause(why, by="pawl")
        raise Interrupted(why)
    ctx.reach(REVISION, group.revision)
    if was_withdrawn:
        record_withdrawal(ctx, action, "")
    return group


async def change_template(ctx: Context, action: PublishTemplate, *conditions: gate.Check) -> Group:
    """Publish a version if these further conditions hold, and check that nothing else changed."""
    control, name = GroupControl(ctx, action.group), action.group
    config = next(g for g in ctx.ports.config.groups if g.name == name)
    if seal_command(config.publish_command) != action.command:
        raise StepFailed(
            f"the publish command of group {name} differs from the approved one. Restore it and "
            "run `pawl run`, or run `pawl runs abort` and create a new plan."
        )
    checks: list[gate.Check] = [
        *conditions,
        partial(_can_publish, ctx, action, control),
        partial(_is_edit_announced, ctx, action),
    ]
    await gate.require(ctx, *checks)
    before = await control.describe()
    others = await _other_revisions(ctx, action)
    other_machines = await _other_machines(ctx, action)
    if action.is_downgrade and ctx.ports.templates:
        ctx.ports.templates.revert(name, action.source)
    if action.command:
        await control.restore()  # The command may change the same settings.
        for other in (g for g in ctx.ports.config.groups if g.name != name and g.terraform):
            if config.terraform and other.role == action.role:  # It may be published too.
                await GroupControl(ctx, other.name).restore()
        target = f"{name} {action.target}"
        async with _gate_for_each_change(
            lambda: gate.destructive(ctx, "publish", target, checks, on_host=False)
        ) as before_change:
            await control.driver.publish(action.target, before_change)
    group = await control.driver.describe(fresh=True)
    # A cloud's API can still return the previous revision. The journal must not record that one,
    # because the new revision would then look like someone else's change.
    for _ in range(STALE_REVISION_SECONDS if action.command and before.revision else 0):
        if group.revision != before.revision:
            break
        await ctx.sleep(1.0)
        group = await control.driver.describe(fresh=True)
    if lost := sorted({m.id for m in before.active} - {m.id for m in group.active}):
        raise StepFailed(
            f"group {name} lost {abbreviate(lost)} while its template was published. Check that "
            "the publish command neither resizes the group nor replaces machines, then run "
            "`pawl run`."
        )
    is_unchecked = bool(config.publisher)  # The policy has checked pawl's own Terraform apply.
    if lost := sorted(other_machines - await _other_machines(ctx, action, fresh=is_unchecked)):
        raise StepFailed(
            f"other groups lost {abbreviate(lost)} while the template of group {name} was "
            "published. Check that the publish command deletes no machines, then run `pawl run`."
        )
    if changed := dict((await _other_revisions(ctx, action)).items() - others.items()):
        raise StepFailed(
            f"the publish command of group {name} also changed the template of "
            f"{abbreviate(sorted(changed))}, whose new machines could violate the version skew "
            "policy. Restore that template, limit the command to one role, then run `pawl run`."
        )
    return group


@asynccontextmanager
async def _gate_for_each_change(
    action: Callable[[], AbstractAsyncContextManager[object]],
) -> AsyncIterator[Gate]:
    """Yield a gate like `gate.deferred`. Each call ends the previous action first."""
    async with AsyncExitStack() as stack:

        async def before_change() -> None:
            await stack.aclose()
            await stack.enter_async_context(action())

        yield before_change


def describe_unchanged(action: GroupAction) -> str:
    """Return the request to update a template by hand."""
    return (
        f"The template of group {action.group} is unchanged. Update it to {action.target} without "
        "replacing any machine, then run `pawl run`."
    )


async def _other_machines(
    ctx: Context, action: PublishTemplate, *, fresh: bool = False
) -> set[str]:
    """Return the machines of the other groups as "GROUP/ID", if the action runs a command."""
    return {
        f"{name}/{machine.id}"
        for name, driver in ctx.ports.groups.items()
        if action.command and name != action.group
        for machine in (await driver.describe(fresh=fresh)).active
    }


async def _can_publish(ctx: Context, action: PublishTemplate, control: GroupControl) -> Verdict:
    """Check that the group is this cluster's, and that new machines satisfy the skew policy."""
    await control.describe()
    state, minor = await ctx.observe(), Minor.parse(action.target)
    if not ctx.fence.holds_lease and not outages.is_api_down(state):
        return Unknown("pawl does not hold the Lease, and the API is not confirmed to be down.")
    span = skew.api_range(state)
    if action.role == "control-plane" and span and span[0] > minor and not ctx.plan.is_repair:
        if is_unread(state, "nodes"):
            return Unknown("the versions of the kubelets could not be read.")
        workers = (n for n in state.nodes if n.ready and not state.api_server(n.host))
        if newer := [n.name for n in workers if n.kubelet and Minor.parse(n.kubelet) > minor]:
            return Violated(f"the kubelet of {abbreviate(newer)} is newer than {minor}.")
    if action.role != "worker":
        return HOLDS
    if span is None:
        return Unknown("the versions of the API servers could not be read.")
    if span[0] < minor:
        return Violated(f"not every API server is new enough for kubelet {action.target}.")
    return HOLDS


async def _is_edit_announced(ctx: Context, action: PublishTemplate) -> Verdict:
    """Check that the plan names the variables file that would change, and its present value."""
    templates = ctx.ports.templates
    if templates is None or not (file := templates.version_file(action.group, action.target)):
        return HOLDS
    if why := edit_blocker(ctx.plan, file, templates.stored_version(action.group)):
        return Violated(
            f"pawl does not write the version of group {action.group} to {file}, because {why} "
            f"Set the version to {action.target} there yourself and run `pawl run`, or run "
            "`pawl runs abort` and create a new plan.",
            "fail",
        )
    return HOLDS


async def _other_revisions(ctx: Context, action: PublishTemplate) -> dict[str, str]:
    """Return the revisions that a command must not change while it publishes a new minor version.
    They belong to the groups of other roles that launch machines by themselves."""
    if not action.command or Minor.parse(action.source) == Minor.parse(action.target):
        return {}
    return {
        g.name: (await ctx.ports.groups[g.name].describe(fresh=True)).revision
        for g in ctx.ports.config.groups
        if g.role not in (action.role, "etcd") and g.driver != "terraform"
    }


def recorded_revision(ctx: Context, action: GroupAction) -> str:
    """Return the revision that the rollout published last, or "" if it is unknown."""
    view = ctx.view()
    recorded = (view.step(s.id).milestones.get(REVISION) for s in rollout_steps(ctx, action))
    return ["", *filter(None, recorded)][-1]


def require_published(ctx: Context, action: GroupAction, group: Group) -> None:
    """Raise `StepFailed` if the template has changed since it was published, or if the driver
    reports a blocker."""
    expected = recorded_revision(ctx, action)
    if expected and group.revision not in ("", expected):
        raise StepFailed(
            f"the template of group {group.name} changed from revision {expected} to "
            f"{group.revision} during the run. Check the template, then run `pawl runs abort` and "
            "create a new plan."
        )
    _require_no_blocker(group)


def _require_no_blocker(group: Group) -> None:
    blockers = ("rollout-active", "unsafe-change", "unknown-template")
    for problem in (p for p in group.problems if p.kind in blockers):
        raise StepFailed(
            f"group {group.name}: {problem.message} {problem.remedy} Then run `pawl run`."
        )


async def terraform_note(ctx: Context) -> str:
    """Record the changes that a plain `terraform apply` would make after the plan's rollouts, and
    return them as sentences."""
    has_rollout = any(isinstance(s.action, PublishTemplate) for s in ctx.plan.steps)
    if ctx.ports.templates is None or not has_rollout:
        return ""
    tasks = tuple(await ctx.ports.templates.pending_changes())
    ctx.record(TerraformChecked(tasks=tasks, **ctx.stamp()))
    return "".join(f" {task}" for task in tasks)
