"""Replace a broken control plane or etcd machine while the Kubernetes API is down.

The Lease can neither fence nor record this replacement, so it needs no record: pawl deletes only
the planned machine ID, and only while that machine and the API are confirmed to be down. Any other
run needs the Lease to change a group, and a second repair finds the first one's successor.
"""

from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.engine.upgrade_records import record_rollback
from pawl.core.model.actions import RepairMachine
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine, Replacement
from pawl.core.model.plural import abbreviate
from pawl.core.rules import health, outages
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.steps import api_server
from pawl.core.steps.executors import performs
from pawl.core.steps.groups import etcd_disk, ownership, retirement, successor, template
from pawl.core.steps.groups.control import GroupControl, observe_cluster
from pawl.core.steps.groups.deletion_checks import has_no_dependents, has_no_member

_ETCD_DATA = "etcd-data"
"""The milestone that stores the old machine's `Host.etcd_data`."""
_RETIRING = "retiring"
"""The milestone after which the driver may have shut the old machine down."""


class _PlannedControl(GroupControl):
    """Takes the step's replacement from the plan instead of the Lease."""

    def __init__(self, ctx: Context, action: RepairMachine) -> None:
        super().__init__(ctx, action.group)
        self._machine = Machine(id=action.machine, name=action.host, disk=action.disk)

    @property
    def unfinished(self) -> Replacement:
        data = self._ctx.milestone(_ETCD_DATA) or ""
        return Replacement(step=self._step, machine=self._machine, etcd_data=data)


@performs(RepairMachine)
async def repair_machine(action: RepairMachine, ctx: Context) -> str:
    template.select_published(ctx, action.group)
    control = _PlannedControl(ctx, action)
    group, state = await control.describe(fresh=True), await ctx.observe()
    old = next((m for m in group.active if m.id == action.machine), None)
    if old and not _successors(action, group) and not _api_blocker(state):
        return f"the API has recovered, so {action.host} was kept."
    ownership.select_for_deletion(ctx, control.record.machine)
    if old is None:  # The driver may have to complete an interrupted replacement.
        await _retire(ctx, action, control, [control.is_authorized])
    elif not _has_successor(action, group):
        template.require_published(ctx, action, group)
        if action.role == "etcd":
            ctx.reach(_ETCD_DATA, await etcd_disk.read_identity(ctx, old.name) or "")
        conditions: list[gate.Check] = [
            partial(has_no_dependents, ctx, control),
            partial(_can_delete, ctx, action, control),
        ]
        await _retire(ctx, action, control, conditions)
    elif _api_blocker(state) and _needs_manual_publish(ctx, action, group):
        gate.enforce(ctx, Violated(template.describe_unchanged(action), "pause"))

    new = await _wait_for_successor(ctx, action, control, group.hook_seconds)
    if action.role == "control-plane":
        await successor.enter_service(ctx, action, new)
    if ctx.step.id == ctx.plan.steps[-1].id:
        await ctx.until(_api_blocker, seconds=ctx.timeouts.machine_ready, interruptible=True)
        await record_rollback(ctx.ports, ctx.plan, ctx.state)
    if action.role == "control-plane":
        await _remove_leftovers(ctx, action, control)
    return f"machine {new.name} of group {action.group} runs {action.target}."


def _api_blocker(state: ClusterState) -> str | None:
    return None if state.has_api else "no API server is ready."


def _successors(action: RepairMachine, group: Group) -> list[Machine]:
    """Return the machines from the current template that can end this step."""
    current = [m for m in group.active if not m.outdated]
    return [m for m in current if action.role != "etcd" or m.name == action.host]


def _has_successor(action: RepairMachine, group: Group) -> bool:
    """Return whether a successor exists, or the group is about to launch one automatically. A
    machine that keeps its name is created only by its own replacement."""
    is_launching = action.machine == action.host and len(group.active) < group.size
    return is_launching or bool(_successors(action, group))


def _needs_manual_publish(ctx: Context, action: RepairMachine, group: Group) -> bool:
    """Return whether the operator has yet to change a template that pawl cannot publish."""
    config = next(g for g in ctx.ports.config.groups if g.name == action.group)
    sets_version = bool(config.publisher or config.version_variable)
    return not sets_version and not any(m.outdated for m in group.machines)


async def _retire(
    ctx: Context, action: RepairMachine, control: GroupControl, conditions: list[gate.Check]
) -> None:
    async with gate.deferred(
        gate.destructive(ctx, "retire-machine", action.host, conditions, on_host=False)
    ) as before_change:

        async def permit() -> None:
            await before_change()
            ctx.reach(_RETIRING)

        await control.driver.retire(action.machine, action.host, permit, shrink=False)


async def _can_delete(ctx: Context, action: RepairMachine, control: GroupControl) -> Verdict:
    """Check that the machine and the API are still down, and that no etcd data is at risk."""
    if _has_successor(action, await control.describe()):
        return Violated(f"group {action.group} has just launched a machine.")
    state = health.with_unlisted_members(await ctx.observe())
    is_down = outages.is_api_down(state) and outages.is_machine_down(state, action.host)
    # A machine that an earlier attempt has shut down no longer refuses connections.
    is_silent = not machines.running_version(state, action.role, action.host)
    if not (is_down or (ctx.has_reached(_RETIRING) and is_silent and _api_blocker(state))):
        return Unknown(f"{action.host} and the API are no longer confirmed to be down.")
    if action.role != "etcd":
        return await has_no_member(ctx, action)
    blocker = old_binary_blocker(state, action.source, action.target)
    return Violated(f"{blocker} Run `pawl rollback` again.", "fail") if blocker else HOLDS


async def _wait_for_successor(
    ctx: Context, action: RepairMachine, control: GroupControl, hook_seconds: float
) -> Machine:
    """Return the new machine once it serves. An etcd member responds only when there is a quorum,
    so only the last step waits for that."""
    seconds = ctx.timeouts.machine_ready + hook_seconds
    deadline, is_last = ctx.now() + seconds, ctx.step.id == ctx.plan.steps[-1].id
    disk = etcd_disk.DiskCheck(ctx, control, action.etcd_cluster)
    remedy = f"Fix the template of group {action.group}, and repeat the rollback."
    while True:
        ctx.safe_point()
        state = health.with_unlisted_members(await ctx.observe())
        group = state.group(action.group)
        successors = _successors(action, group) if group else []
        if group and group.is_template_unknown:  # No machine counts as outdated then.
            successors = [m for m in successors if m.name == action.host and m.id != action.machine]
        for new in successors:
            if action.role == "etcd" and (failure := await disk.failure(new)):
                raise StepFailed(f"{failure} {remedy}")
            version = machines.running_version(state, action.role, new.name)
            if version and not machines.is_release(version, action.target):
                raise StepFailed(f"{new.name} runs {version}, not {action.target}. {remedy}")
            if not is_last or health.works(state, new.name, machines.COMPONENTS[action.role]):
                return new
            if action.role != "etcd" and new.address and not ctx.ports.config.api.direct:
                await _send_traffic(ctx, new)
        for other in (m for m in state.members if m.cluster_id not in ("", action.etcd_cluster)):
            raise StepFailed(f"etcd on {other.host} has founded a new cluster. Stop it. {remedy}")
        if ctx.now() >= deadline:
            names = abbreviate([m.name for m in successors]) or "any failed machine"
            raise StepFailed(
                f"no machine with {action.target} works after {seconds:.0f} s. {remedy} If the "
                f"template is correct, replace {names} yourself, and run `pawl run`."
            )
        ctx.waiting(f"group {action.group} has no working machine with {action.target} yet.")
        await ctx.sleep(successor.POLL_SECONDS)


async def _send_traffic(ctx: Context, new: Machine) -> None:
    """Enable an API server before it is ready, because pawl sees it only through the load balancer.
    No other server works, so this cannot make a request fail."""
    if (balancer := ctx.ports.balancer) is None:
        return
    entry = await api_server.balancer_entry(balancer, new.name, ctx.state)
    if entry is None:
        async with ctx.effect("add-to-balancer", new.name, on_host=False) as epoch:
            await balancer.add(new.name, new.address, epoch)
    elif entry.admin != "ready":
        async with ctx.effect("enable-balancer", new.name) as epoch:
            await balancer.enable(entry.name, epoch)


async def _remove_leftovers(ctx: Context, action: RepairMachine, control: GroupControl) -> None:
    """Delete the old machine's Node and backend, whose names were unknown without the API."""
    name = retirement.abandoned_node(await observe_cluster(ctx), action.machine)
    await retirement.remove_leftovers(ctx, control, name, action.backend)
