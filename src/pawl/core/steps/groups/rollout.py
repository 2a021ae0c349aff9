"""The executors of a group's rollout: publish the template, replace machines, verify the group."""

from functools import partial

from msgspec.structs import replace

from pawl.core.engine import gate
from pawl.core.engine.context import Condition, Context
from pawl.core.model.actions import PublishTemplate, ReplaceMachine, VerifyGroup
from pawl.core.model.actions.groups import IMAGES, PREVIOUS, GroupAction
from pawl.core.model.errors import NEXT_ACTION, StepFailed
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.plural import abbreviate, counted
from pawl.core.steps.control_plane_checks import serving_blocker
from pawl.core.steps.daemonsets import keeps_daemonsets, wait_for_daemonsets
from pawl.core.steps.executors import performs
from pawl.core.steps.groups import dependents, etcd_disk, retirement, successor, template
from pawl.core.steps.groups.control import GroupControl, observe_cluster, polled_nodes
from pawl.core.steps.groups.replacement import (
    FAILED,
    MachineReplacement,
    discard,
    settle_replacements,
    untaint_group,
)
from pawl.core.steps.node_checks import has_no_local_data
from pawl.core.steps.restart_checks import new_pods_are_admitted

_CANDIDATES = "candidates"
"""The milestone that lists the IDs of the machines that a group's verification may replace."""
_HANDLED = "handled "
"""The prefix of the milestones for the machines that it has replaced or skipped, by ID."""


@performs(PublishTemplate)
async def publish_template(action: PublishTemplate, ctx: Context) -> str:
    if not ctx.has_reached(PREVIOUS):
        before = ctx.state.group(action.group)
        ctx.reach(PREVIOUS, machines.template_version(ctx.state, before) if before else "")
    # A command can reset the group's size, so surges end first. A missing machine is created
    # afterward, from the new template.
    notes = await settle_replacements(ctx, surges_only=True)
    for failed in (r for r in ctx.fence.progress_of(action.group).replacements if r.failed):
        # The group may have replaced the failed machine by itself.
        await GroupControl(ctx, action.group, failed.step).successor()
    if action.role == "control-plane" and not ctx.has_reached(IMAGES):
        ctx.reach(IMAGES, " ".join(await _add_on_images(ctx)))
    group = await template.publish(ctx, action)
    notes += await settle_replacements(ctx)
    revision = f" (revision {group.revision})" if group.revision else ""
    summary = f"the template of group {group.name} is published for {action.target}{revision}."
    return " ".join((summary, *notes))


@performs(ReplaceMachine)
async def replace_machine(action: ReplaceMachine, ctx: Context) -> str:
    """Replace the step's machine, or continue its replacement."""
    await ctx.fence.check(on_host=False)
    control = GroupControl(ctx, action.group)
    template.select_published(ctx, action.group)
    if action.on_control_plane:
        await settle_replacements(ctx)
    if control.unfinished:
        await gate.require(ctx, control.is_authorized)
    else:
        await gate.require(ctx, partial(new_pods_are_admitted, action, ctx))
    if control.unfinished and control.record.discarding:
        await discard(ctx, action, control)
    record = control.unfinished
    if record and record.surge and not record.successor and not await control.has_surplus():
        await control.end()  # The surge was rejected or undone.
    if await _must_keep(ctx, action, control):
        if control.unfinished:
            await MachineReplacement(ctx, action, control).revert()
        return f"machine {action.host} has recovered, and the API needs it, so it was kept."
    is_retry = ctx.milestone(FAILED) and (action.canary or not action.surge)
    if is_retry or template.withdrawal(ctx, action):
        await template.publish(ctx, template.publication(ctx, action))
        ctx.reach(FAILED, "")
    if control.unfinished is None or control.record.failed:
        await _begin(ctx, action, control)
    else:
        await control.hold()
    if control.unfinished is None:
        await retirement.remove_leftovers(ctx, control, action.node, action.host)
        return f"machine {action.host} was already replaced."
    note = await MachineReplacement(ctx, action, control).run()
    return note + await _add_on_changes(ctx, action)


async def _must_keep(ctx: Context, action: ReplaceMachine, control: GroupControl) -> bool:
    """Return whether the machine of a repair works again while another API server is down. The gate
    would refuse its deletion until that server's repair, which is a later step."""
    record = control.unfinished
    if not (ctx.plan.is_repair and action.role == "control-plane"):
        return False
    if record and (record.surge or record.retiring):
        return False
    state = await observe_cluster(ctx)
    has_recovered = not successor.unhealthy_reason(action.role, action.host, state)
    return has_recovered and serving_blocker(action.host, state) is not None


async def _begin(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Record the replacement of the step's machine, unless there is no machine to replace."""
    group = await control.describe(fresh=True)
    await observe_cluster(ctx, polled_nodes(action.role))
    if control.unfinished:  # A failed machine is replaced once its template has been fixed.
        failed = await control.successor()  # The group may have replaced it since.
        old = failed if failed and failed.outdated else None
    else:
        old = _select(ctx, action, group)
    if old is None:
        return
    template.require_published(ctx, action, group)
    if not successor.unhealthy_reason(action.role, old.name, ctx.state):
        await _wait_for(ctx, partial(_driver_blocker, group.name))
    await gate.require(ctx, partial(dependents.is_address_unused, ctx, group, old))
    if node := ctx.state.node_on(old.name):
        await gate.require(ctx, partial(has_no_local_data, ctx, node.name))
        if not action.surge:
            await gate.require(ctx, partial(keeps_daemonsets, ctx, node.name))
    await control.hold()
    data = await etcd_disk.read_identity(ctx, old.name) if action.role == "etcd" else None
    await control.begin(old, node, surge=action.surge, etcd_data=data or "")


def _select(ctx: Context, action: ReplaceMachine, group: Group) -> Machine | None:
    """Return the planned machine or, if the step needs a substitute, another old machine."""
    if (planned := group.machine(action.machine)) and not planned.terminating:
        return planned
    old = _old_machines(ctx, action, group)
    if action.role == "etcd":
        return next((m for m in old if m.name == action.host), None)
    if action.canary:
        return old[0] if old and len(old) == len(group.active) else None
    return old[0] if not action.machine and len(old) > action.keep else None


def _old_machines(ctx: Context, action: GroupAction, group: Group) -> list[Machine]:
    """Return the machines that the rollout has yet to replace, except for skipped workers."""
    source = template.publication(ctx, action).source
    skipped = _skipped_hosts(ctx)
    old = machines.remaining(ctx.state, group, source, action.target)
    return [m for m in old if m.name not in skipped]


def _skipped_hosts(ctx: Context) -> set[str]:
    names = {*ctx.quarantined, *ctx.exclusion().dead_nodes}
    return {n.host for n in ctx.state.nodes if n.name in names}


@performs(VerifyGroup)
async def verify_group(action: VerifyGroup, ctx: Context) -> str:
    await settle_replacements(ctx)
    template.select_published(ctx, action.group)
    if template.withdrawal(ctx, action):  # The canary's step has become unnecessary since.
        await template.publish(ctx, template.publication(ctx, action))
    control, late = GroupControl(ctx, action.group), 0
    while True:
        group = await control.describe()
        if group.is_template_unknown:
            group = await control.describe(fresh=True)
        await observe_cluster(ctx)
        old = [control.record.machine] if control.unfinished else _old_machines(ctx, action, group)
        if not old:
            break
        if not control.unfinished:
            _require_progress(ctx, action, group, old)
        await replace_machine(_late_replacement(ctx, action, group, old[0]), ctx)
        ctx.reach(_HANDLED + old[0].id)
        late += 1
    await untaint_group(ctx, control)
    await _wait_for(ctx, partial(_driver_blocker, group.name))
    notes = f"; pawl replaced {counted(late, 'machine')} launched after planning" if late else ""
    if action.role == "control-plane" and not successor.has_mixed_api_servers(ctx.state):
        names = []
        for machine in group.active:
            await _wait_for(ctx, partial(successor.unhealthy_reason, action.role, machine.name))
            if node := ctx.state.node_on(machine.name):
                notes += await wait_for_daemonsets(ctx, node.name)
                names.append(node.name)
        await ctx.concurrently(*(partial(successor.check_network, name=name) for name in names))
    return f"group {group.name} runs {action.target}{notes}.{await control.release()}"


def _require_progress(ctx: Context, action: VerifyGroup, group: Group, old: list[Machine]) -> None:
    """Limit the step to one replacement of each machine that existed before its first one.

    Any later machine comes from the published template, so its successor would be no better. The
    limit is in the journal, and holds across restarts whatever the machines report.
    """
    if not ctx.has_reached(_CANDIDATES):
        ctx.reach(_CANDIDATES, " ".join(m.id for m in group.machines))
    allowed = set((ctx.milestone(_CANDIDATES) or "").split()) - ctx.milestones(_HANDLED).keys()
    if names := [m.name for m in old if m.id not in allowed]:
        raise StepFailed(
            f"group {group.name} still reports {abbreviate(names)} as outdated after a replacement "
            f"from the template for {action.target}, so pawl replaces no more machines."
            f"{NEXT_ACTION}Compare the template with these machines' versions. If they are "
            "current, run `pawl run`. Otherwise, run `pawl runs abort`, and create a new plan."
        )


def _late_replacement(
    ctx: Context, action: VerifyGroup, group: Group, old: Machine
) -> ReplaceMachine:
    """Return the action for an unplanned machine, with the hooks of the planned ones."""
    late = ReplaceMachine(
        group=group.name,
        role=group.role,
        source=action.source,
        target=action.target,
        machine=old.id,
        host=old.name,
        surge=group.surges,
    )
    hooks = (s.action.maintenance for s in template.rollout_steps(ctx, action))
    return replace(late, maintenance=next(filter(None, hooks), late.maintenance))


async def _wait_for(ctx: Context, condition: Condition) -> None:
    if condition(ctx.state):
        seconds, every = ctx.timeouts.machine_ready, successor.POLL_SECONDS
        await ctx.until(condition, seconds=seconds, every=every, interruptible=True)


def _driver_blocker(name: str, state: ClusterState) -> str | None:
    """Return why the group's driver cannot replace a machine now, or None."""
    group = state.group(name)
    if group is None:
        return f"group {name} could not be read."
    return next(
        (f"{p.message} {p.remedy}" for p in group.problems if p.kind == "cannot-replace"), None
    )


async def _add_on_images(ctx: Context) -> list[str]:
    """Return the images of the configured add-ons and of the workloads in kube-system."""
    state = await ctx.observe_all()
    system = (w for w in state.workloads if w.namespace == "kube-system")
    found = [await ctx.ports.add_ons.read(f"{w.namespace}/{w.kind}/{w.name}") for w in system]
    return sorted({image for a in (*state.add_ons, *found) if a for _, image in a.images})


async def _add_on_changes(ctx: Context, action: ReplaceMachine) -> str:
    """Describe the add-on images that a control plane canary has applied to the whole cluster."""
    published = ctx.view().step(template.rollout_steps(ctx, action)[0].id).milestones
    if not action.canary or IMAGES not in published:
        return ""
    new = [image for image in await _add_on_images(ctx) if image not in published[IMAGES].split()]
    return f" Add-ons have changed to {', '.join(new)}." if new else ""
