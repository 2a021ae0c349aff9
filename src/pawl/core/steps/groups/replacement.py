"""Carry out, revert or complete the replacement of one machine.

    with a surge:  add, verify, take the old machine out of service, delete it
    without:       take the old machine out of service, delete it, verify

The Lease records the progress, so any pawl process can continue after any change. A replacement can
be reverted until its record is marked as `retiring`. The removal of a stacked etcd member is the
first part of the deletion.
"""

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pawl.core.engine import gate
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import ReplaceMachine, VerifyGroup
from pawl.core.model.actions.groups import SUCCESSORS
from pawl.core.model.actions.maintenance import NO_MAINTENANCE
from pawl.core.model.conditions import HOLDS
from pawl.core.model.errors import NEXT_ACTION, StepFailed, UnexpectedState, Unreachable
from pawl.core.model.facts import machines, markers
from pawl.core.model.facts.groups import Machine
from pawl.core.model.plural import counted
from pawl.core.rules import health, outages, zone_balance
from pawl.core.steps import nodes
from pawl.core.steps.cordons import NodeQuarantined, set_scale_down
from pawl.core.steps.daemonsets import record_daemonsets
from pawl.core.steps.groups import balancers, membership, ownership, retirement, successor, template
from pawl.core.steps.groups.control import GroupControl, observe_cluster, polled_nodes
from pawl.core.steps.groups.deletion_checks import surplus_blocker
from pawl.core.steps.groups.successor import POLL_SECONDS, BadMachine

FAILED = "failed"
"""The milestone of a step whose last new machine failed. Its value is "" once the step retries."""
_CHOSEN = "chosen"
"""The milestone that stores the ID of the old machine that a step has chosen."""


class MachineReplacement:
    """The operations on the replacement that `control` has recorded."""

    def __init__(self, ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
        self._step_ctx, self._control, self._planned = ctx, control, action
        if action.target and isinstance(ctx.step.action, VerifyGroup):
            self._planned = replace(action, etcd=ctx.step.action.etcd)
        self._follow_record()

    def _follow_record(self) -> None:
        record = self._control.record
        self._action = replace(
            self._planned, machine=record.machine.id, host=record.machine.name, node=record.node
        )
        self._ctx = self._step_ctx.for_action(self._action)

    async def run(self) -> str:
        """Replace the machine, and return a summary for the journal."""
        control = self._control
        try:
            if self._action.role == "control-plane" and not self._ctx.ports.config.api.direct:
                guard = partial(balancers.guard_endpoint, self._ctx, control)
                note = await with_background_task(guard, self._replace)
            else:
                note = await self._replace()
        except NodeQuarantined as quarantine:
            await balancers.rejoin(self._ctx, control)
            await control.end(keep_surge=control.record.surge)
            return quarantine.note(self._action.node)
        except BadMachine as error:
            raise StepFailed(await self._handle_bad_machine(error)) from error
        except (StepFailed, Interrupted) as error:
            ctx, action = self._ctx, self._action
            if isinstance(error, UnexpectedState) and action.role == "etcd":
                await control.update(failed=control.record.retiring)
            # A stopped run must not leave an API server drained.
            if action.on_control_plane and not control.record.retiring:
                with suppress(StepFailed, Unreachable):
                    await retirement.return_to_service(ctx, replace(action, node=""), control)
            raise
        ctx, action = self._ctx, self._action
        moved = f"; {counted(ctx.pods_moved(), 'pod')} moved" if action.node else ""
        return f"replaced {action.host} with a machine that runs {action.target}{moved}{note}."

    async def _choose_old_machine(self) -> None:
        """If the plan leaves the choice to the run, wait for the successor, and record the old
        machine whose deletion keeps the zones balanced."""
        ctx, action, control = self._ctx, self._action, self._control
        if self._planned.machine or control.record.retiring or not control.record.surge:
            return
        if not zone_balance.has_zones(await control.describe()):
            return
        if self._step_ctx.milestone(_CHOSEN) == control.record.machine.id:
            return  # The drain may have begun.
        await successor.wait_until_healthy(ctx, action, control)
        group, state = await control.describe(), await observe_cluster(ctx)
        skipped = {*ctx.quarantined, *ctx.exclusion().dead_nodes}
        excluded = {n.host for n in state.nodes if n.name in skipped}
        source = template.publication(ctx, action).source
        old = machines.remaining(state, group, source, action.target)
        old = [m for m in old if m.name not in excluded and m.id != control.record.successor]
        if old:
            leaders = {c.host for c in state.controllers if c.leader}
            old.sort(key=lambda m: (m.name in leaders, m.id != action.machine))
            down = [m for m in old if successor.unhealthy_reason(action.role, m.name, state)]
            chosen = zone_balance.next_to_delete(group, down or old)
            await control.choose(chosen, state.node_on(chosen.name))
            self._follow_record()
        self._step_ctx.reach(_CHOSEN, control.record.machine.id)

    async def _replace(self) -> str:
        await self._choose_old_machine()
        ctx, action, control = self._ctx, self._action, self._control
        surge, note, drains_early = control.record.surge, "", False
        if action.node and not control.record.retiring:
            await record_daemonsets(ctx, action.node)
        if surge and not control.record.retiring:
            # A drain hook may decommission the old machine, so it must wait for the load balancer.
            drains_early = action.role == "control-plane" and not action.maintenance
            note = await self._verify_successor(drains=drains_early)
            await self._taint_old_nodes()
        elif surge and action.role == "control-plane" and await retirement.is_active(control):
            await self._verify_successor_again()
        if await retirement.is_active(control):
            if action.role == "worker":  # A drain removes the pods that serve local traffic.
                await balancers.leave(ctx, action, control)
            if not drains_early:
                await retirement.drain_node(ctx, action)
            await retirement.leave_service(ctx, action, control)
            # A drained API server must not wait. If the gate refuses, it returns to service.
            if surge and action.role == "worker" and not control.record.retiring:
                await successor.wait_until_healthy(ctx, action, control)
            if not control.record.retiring:
                group = await control.describe(fresh=bool(action.node) and not surge)
                template.require_published(ctx, action, group)
        was_gone = not await retirement.is_active(control)
        await retirement.delete(ctx, action, control)
        await retirement.remove_lost_successors(ctx, control)
        if not surge:
            note = await self._verify_successor()
        new = (await control.describe()).machine(control.record.successor)
        if new:
            ownership.establish(self._step_ctx, control.name, [new.id])
            state = await observe_cluster(ctx, polled_nodes(action.role))
            if node := state.node_on(new.name):
                await set_scale_down(ctx, node.name, disabled=False)
        if was_gone and await control.has_surplus():
            # Something else deleted the old machine, so the group launches a second successor.
            await control.update(successor="")
            await self._remove_surplus()
        else:
            await control.end()
        return note

    async def _verify_successor(self, *, drains: bool = False) -> str:
        """Verify the new machine, and put it into service. With `drains`, also drain the old node
        while the load balancer registers the new API server, which can take minutes."""
        ctx, action = self._ctx, self._action
        new = await successor.wait_until_healthy(ctx, action, self._control)
        if node := ctx.state.node_on(new.name):
            earlier = (self._step_ctx.milestone(SUCCESSORS) or "").split()
            self._step_ctx.reach(SUCCESSORS, " ".join(dict.fromkeys((*earlier, node.name))))
        retirement.note_successor(ctx, action, new)
        note = successor.check_inheritance(ctx, self._control.record, node) if node else ""
        await balancers.join(ctx, self._control, new)
        if not drains:
            await successor.enter_service(ctx, action, new)
            note += await successor.check_node(ctx, action, new)
            return note + await balancers.wait_until_used(ctx, self._control, new)

        async def move_pods(ctx: Context) -> None:
            nonlocal note
            note += await successor.check_node(ctx, action, new)
            if await retirement.is_active(self._control):
                await retirement.drain_node(ctx, action)

        await ctx.concurrently(partial(successor.enter_service, action=action, new=new), move_pods)
        note += await balancers.wait_until_used(ctx, self._control, new)
        await observe_cluster(ctx)
        return note

    async def _verify_successor_again(self) -> None:
        """Verify the new machine before an interrupted deletion continues, because the group may
        have replaced it since. The surge can no longer be reverted."""
        ctx, action, control = self._ctx, self._action, self._control
        try:
            new = await successor.wait_until_healthy(ctx, action, control)
        except BadMachine as error:
            raise StepFailed(
                f"{error}{await successor.launch_details(ctx, control)}\nThe deletion of "
                f"{action.host} has begun, and needs a working successor.{NEXT_ACTION}Fix the "
                "cause, terminate the new machine if it does not recover, then run `pawl run`."
            ) from error
        retirement.note_successor(ctx, action, new)
        await balancers.join(ctx, control, new)
        await successor.enter_service(ctx, action, new)

    async def _taint_old_nodes(self) -> None:
        """Taint the group's old workers, so that an evicted pod rarely has to move twice."""
        ctx, action = self._ctx, self._action
        if action.role != "worker":
            return
        group, source = (
            await self._control.describe(),
            template.publication(ctx, action).source,
        )
        state = await observe_cluster(ctx, polled_nodes(action.role))
        old = machines.remaining(state, group, source, action.target)
        found = [n for m in old if (n := ctx.state.node_on(m.name)) and n.ready]
        for node in (n for n in found if not markers.has_upgrade_taint(n)):
            async with ctx.effect("taint", node.name, on_host=False):
                await ctx.ports.kube.taint(node.name, markers.UPGRADE_TAINT)

    async def _handle_bad_machine(self, error: BadMachine) -> str:
        """Remove a failed machine if the old one still exists, and return the error message."""
        action, control = self._action, self._control
        report = f"{error}{await successor.launch_details(self._ctx, control)}\n"
        rollback = " To revert the upgrade instead, run `pawl rollback`."
        rollback = rollback if action.changes_version and not self._ctx.plan.is_rollback else ""
        if control.record.surge:
            await self.revert(has_failed=True)
            template.require_published(self._ctx, action, await control.describe())
            outcome = "pawl reverted the surge, and the old machines keep serving."
            remedy = "Fix the template" if action.canary else "Fix the cause"
        else:
            await control.update(failed=True)
            if membership.is_stacked(self._ctx, action.role):
                await membership.remove_abandoned(self._ctx, control, control.record.successor)
            outcome = "The old machine is gone, and pawl replaces no other machine."
            remedy = "Fix the template"
            if action.role == "etcd":
                outcome += " The other etcd members keep serving."
                remedy = "Fix the template or attach the member's original data disk"
                rollback += (
                    " If the disk is lost, run `pawl runs abort`, remove and add the member with "
                    "`etcdctl member`, start it on an empty data directory, and create a new plan."
                )
        self._step_ctx.reach(FAILED, FAILED)
        return f"{report}{outcome}{NEXT_ACTION}{remedy}, then run `pawl run`.{rollback}"

    async def revert(self, *, has_failed: bool = False) -> None:
        """Return the old machine to service, and remove the machine that was added for it."""
        ctx, control = self._ctx, self._control
        await retirement.return_to_service(ctx, self._action, control)
        await untaint_group(ctx, control)
        if membership.is_stacked(ctx, self._action.role):
            await membership.remove_abandoned(ctx, control)
        await retirement.remove_lost_successors(ctx, control)
        await self._remove_surplus(has_failed=has_failed)

    async def _remove_surplus(self, *, has_failed: bool = False) -> None:
        ctx, control = self._ctx, self._control
        if not await control.has_surplus():
            await control.end()
            return

        async def launch_blocker() -> str | None:
            return None if await control.successor() else f"group {control.name} is launching."

        # If the size drops during a launch, the group itself chooses the machine to delete.
        await ctx.poll(
            launch_blocker, 0 if has_failed else ctx.timeouts.machine_ready, POLL_SECONDS
        )
        if (new := await control.successor()) is None:
            await control.cancel_launch()
            await control.end()
            return
        if ownership.is_selected(ctx, control.record.machine):
            ownership.select_for_deletion(ctx, new)
        await control.update(
            machine=new, node="", backend="", balancers=(), discarding=True, retiring=False
        )
        action = replace(self._action, maintenance=NO_MAINTENANCE) if has_failed else self._action
        await discard(self._step_ctx, action, control)


async def discard(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Drain and delete the surplus machine that `control` has recorded. If it cannot be drained,
    an abort keeps it. So does any later run if the API depends on it."""
    await gate.require(ctx, control.is_authorized)
    new: Machine = control.record.machine
    node = (await observe_cluster(ctx)).node_on(new.name)
    action = replace(action, machine=new.id, host=new.name, node=node.name if node else "")
    ctx = ctx.for_action(action)
    if await _is_indispensable(ctx, action, control):
        await retirement.return_to_service(ctx, action, control)
        await control.end(keep_surge=True)
        return
    if membership.is_stacked(ctx, action.role):
        membership.note_joining(ctx, new)
    try:
        if await retirement.is_active(control):
            await retirement.drain_node(ctx, action, has_served=False)
            await retirement.leave_service(ctx, action, control)
        await retirement.delete(ctx, action, control)
    except Interrupted, NodeQuarantined:
        ctx.safe_point()
        await balancers.rejoin(ctx, control)
        await control.end(keep_surge=True)
    else:
        await control.end()


async def _is_indispensable(ctx: Context, action: ReplaceMachine, control: GroupControl) -> bool:
    """Return whether another step's surplus machine serves the API while another server does not.

    The gate would refuse its deletion until that server is repaired, and no repair is planned while
    the replacement is unfinished.
    """
    is_settling = ctx.view().aborted or control.record.step != ctx.step.id
    if not (is_settling and action.role == "control-plane" and await retirement.is_active(control)):
        return False

    async def blocker() -> str | None:
        ctx.safe_point()
        await observe_cluster(ctx)
        return surplus_blocker(ctx, control)

    # Even a server that is confirmed to be down may only be restarting.
    is_down = any(outages.is_machine_down(ctx.state, a.host) for a in ctx.state.api_servers)
    seconds = health.STARTUP_SECONDS if is_down else ctx.policy.recovery_timeout
    return await ctx.poll(blocker, seconds, POLL_SECONDS) is not None


async def untaint_group(ctx: Context, control: GroupControl) -> None:
    """Remove pawl's taint from the group's nodes."""
    state = await observe_cluster(ctx)
    for machine in (await control.describe()).active:
        if node := state.node_on(machine.name):
            await nodes.remove_upgrade_taint(ctx, node)


async def settle_replacements(ctx: Context, *, surges_only: bool = False) -> list[str]:
    """End the replacements that other steps or runs left unfinished, and return a note for each.

    A replacement whose old machine may have been deleted is completed, and any other is reverted.
    One whose new machine has failed stays recorded, so that a later plan can replace that machine.
    """
    if ctx.ports.groups:
        await ctx.fence.check(on_host=False)
    names = list(ctx.ports.groups)
    if ctx.plan.is_repair:  # The drain of a worker needs the control plane, so it comes later.
        names = [g.name for g in ctx.ports.config.groups if g.role != "worker"]
    return [
        await _settle(ctx, GroupControl(ctx, name, record.step))
        for name in names
        for record in ctx.fence.progress_of(name).replacements
        if record.step != ctx.step.id and (record.surge or not surges_only)
    ]


async def _settle(ctx: Context, control: GroupControl) -> str:
    template.select_published(ctx, control.name)
    record, group = control.record, await control.describe()
    host, size = record.machine.name, control.progress.size
    verdict = await control.is_authorized()
    if verdict != HOLDS and ctx.view().aborted:
        return f"Ignored the replacement of {host}, which this run did not begin."
    gate.enforce(ctx, verdict)
    planned = (s.action for s in ctx.plan.steps)
    hooks = (
        a.maintenance for a in planned if isinstance(a, ReplaceMachine) and a.group == group.name
    )
    action = ReplaceMachine(
        group=group.name,
        role=group.role,
        source="",
        target="",
        machine=record.machine.id,
        host=host,
        maintenance=next(hooks, NO_MAINTENANCE),
    )
    if record.retiring and not record.discarding:
        new, state = group.machine(record.successor), await observe_cluster(ctx)
        is_down = new is None or successor.unhealthy_reason(group.role, new.name, state)
        if record.failed and (is_down or ctx.view().aborted):
            return f"The replacement of {host} has failed. A new plan checks or replaces it first."
        await MachineReplacement(ctx, action, control).run()
        return f"Completed the replacement of {host}."
    if record.discarding:
        await discard(ctx, action, control)
    else:
        await MachineReplacement(ctx, action, control).revert()
    extra = 0 if control.progress.replacements else (await control.describe()).size - size
    if extra <= 0:
        return f"Canceled the replacement of {host}."
    return (
        f"Canceled the replacement of {host}. Group {group.name} keeps "
        f"{counted(extra, 'additional machine')}. Once the cluster is healthy, drain and delete "
        f"{'it' if extra == 1 else 'them'} to return to the size of {size}."
    )
