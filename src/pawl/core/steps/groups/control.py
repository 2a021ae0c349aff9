"""Change a group through its driver, and record each change in pawl's Lease before making it."""

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from typing import cast

from msgspec.structs import replace

from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.actions.action import is_unread
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.groups import Group, GroupProgress, GroupRole, Machine, Replacement
from pawl.core.ports.groups import Gate, ZonedDriver
from pawl.core.rules.membership import blocks_join
from pawl.core.rules.zone_balance import has_zones, is_uneven
from pawl.core.steps.groups import ownership


class GroupControl:
    """One step's access to a group. `step` is the ID of the step that owns the replacement."""

    def __init__(self, ctx: Context, name: str, step: str = "") -> None:
        if name not in ctx.ports.groups:
            raise StepFailed(
                f"pawl.yaml no longer defines the group {name}. Restore it, then run `pawl run`."
            )
        self.name, self.driver = name, ctx.ports.groups[name]
        self._ctx, self._step = ctx, step or ctx.step.id
        self._verified: set[str] = set()

    @property
    def progress(self) -> GroupProgress:
        return self._ctx.fence.progress_of(self.name)

    @property
    def unfinished(self) -> Replacement | None:
        """Return the step's replacement, or None if it has none in progress."""
        return next((r for r in self.progress.replacements if r.step == self._step), None)

    @property
    def record(self) -> Replacement:
        """Return the step's replacement, between `begin` and `end`."""
        assert self.unfinished is not None
        return self.unfinished

    async def describe(self, *, fresh: bool = False) -> Group:
        """Return the driver's listing. Raises `Temporary` unless it belongs to this cluster."""
        group = await self.driver.describe(fresh=fresh)
        if not any(m.id in self._verified for m in group.machines):
            gate.enforce(self._ctx, await ownership.belongs_to_cluster(self._ctx, group))
        self._verified.update(m.id for m in group.active)
        return group

    async def is_authorized(self) -> Verdict:
        """Check that the group is this cluster's, and that the run may delete the recorded
        machine."""
        return ownership.is_authorized(self._ctx, await self.describe(), self.record)

    async def _store(self, change: Callable[[GroupProgress], GroupProgress]) -> None:
        await self._ctx.fence.store_progress(self.name, change)

    def _others(self, progress: GroupProgress) -> tuple[Replacement, ...]:
        return tuple(r for r in progress.replacements if r.step != self._step)

    async def update(self, **changes: object) -> None:
        """Change fields of the step's replacement."""
        record = replace(self.record, **changes)
        await self._store(lambda p: replace(p, replacements=(*self._others(p), record)))

    @asynccontextmanager
    async def _exclusive(self) -> AsyncIterator[Group]:
        """Keep concurrent steps from resizing the group, and yield its state. A size that was
        recorded, possibly by a killed process, is requested first."""
        async with self._ctx.resize_lock:
            if size := self.progress.requested_size:
                # The Lease is not trusted to request more than one machine.
                if (await self.describe()).size == size - 1:
                    await self._resize(size)
                await self._store(lambda p: replace(p, requested_size=0))
            yield await self.describe()

    async def _resize(self, size: int) -> None:
        try:
            async with self._ctx.effect("surge", f"{self.name} to {size}", on_host=False):
                await self.driver.surge(size, lambda: self._ctx.fence.check(on_host=False))
        except StepFailed as error:
            if not isinstance(error, Temporary):
                await self._store(lambda p: replace(p, requested_size=0))
            raise

    async def begin(
        self, machine: Machine, node: Node | None, *, surge: bool, etcd_data: str
    ) -> None:
        """Record a new replacement. It supersedes a failed one whose successor is `machine`."""
        surge = surge and not blocks_join(self._ctx.state, machine.name)

        def add(progress: GroupProgress) -> GroupProgress:
            failed = [r for r in progress.replacements if r.failed and r.successor == machine.id]
            others = [r for r in self._others(progress) if r not in failed]
            old = replace(machine, disk=failed[0].machine.disk) if failed else machine
            if not others:
                known = tuple(m.id for m in group.machines)
                progress = replace(progress, size=group.size, known=known)
            data = failed[0].etcd_data if failed else etcd_data
            record = Replacement(
                step=self._step,
                machine=old,
                node=node.name if node else "",
                node_uid=node.uid if node else "",
                kubelet=node.reporter if node else "",
                surge=surge,
                etcd_data=data,
            )
            size = group.size + 1 if surge else 0
            progress = replace(progress, peak_size=max(size, progress.peak_size))
            return replace(progress, replacements=(*others, record), requested_size=size)

        async with self._exclusive() as group:
            ownership.select_for_deletion(self._ctx, machine)
            if not self._others(self.progress):
                ownership.establish(self._ctx, self.name, (m.id for m in group.active))
            await self._store(add)

    async def choose(self, machine: Machine, node: Node | None) -> None:
        """Record another old machine for the step's surge, before either one has left service."""
        ownership.select_for_deletion(self._ctx, machine)
        await self.update(
            machine=machine,
            node=node.name if node else "",
            node_uid=node.uid if node else "",
            kubelet=node.reporter if node else "",
        )

    async def end(self, *, keep_surge: bool = False) -> None:
        """Delete the record. With `keep_surge`, the additional machine stays in the group."""

        def remove(progress: GroupProgress) -> GroupProgress:
            if others := self._others(progress):
                return replace(progress, replacements=others, size=progress.size + keep_surge)
            peak = progress.peak_size if progress.settings else 0
            return GroupProgress(group=self.name, settings=progress.settings, peak_size=peak)

        await self._store(remove)

    async def successor(self) -> Machine | None:
        """Return the replacement's new machine, or None if the group has not launched one. If the
        new machine has disappeared, the next unassigned one takes its place."""
        async with self._exclusive() as group:
            old, known = self.record.machine, set(self.progress.known)
            if (found := group.machine(self.record.successor)) and not found.terminating:
                return found
            known |= ownership.established(self._ctx, self.name)
            keeps_name = old.keeps_name and not self.record.surge
            new = [m for m in group.active if m.id not in known]
            found = next((m for m in new if m.name == old.name or not keeps_name), None)
            if found is not None:
                record = replace(self.record, successor=found.id)
                await self._store(
                    lambda p: replace(
                        p, known=(*p.known, found.id), replacements=(*self._others(p), record)
                    )
                )
            return found

    async def has_surplus(self) -> bool:
        """Return whether the group's size still includes this replacement's surge."""
        async with self._exclusive() as group:
            active = {m.id for m in group.active}
            others = self._others(self.progress)
            surges = sum(r.surge and (not r.retiring or r.machine.id in active) for r in others)
            return self.record.surge and group.size > self.progress.size + surges

    async def cancel_launch(self) -> None:
        """Lower the size after a surge that produced no machine. If one has appeared by then, the
        group would choose a machine and delete it without a drain."""

        async def has_vacancy() -> Verdict:
            now = await self.describe(fresh=True)
            if len(now.active) < now.size == group.size:
                return HOLDS
            return Violated(f"group {self.name} has just launched a machine or changed its size.")

        ctx, conditions = self._ctx, [self.is_authorized, has_vacancy]
        async with self._exclusive() as group:
            if len(group.active) < group.size:
                async with gate.deferred(
                    gate.destructive(ctx, "cancel-launch", self.name, conditions, on_host=False)
                ) as before_change:
                    await self.driver.surge(group.size - 1, before_change)

    async def retire(self, before_change: Gate) -> None:
        """Delete the recorded machine, which also ends the surge."""
        record = self.record
        async with self._exclusive() as group:
            shrink = record.surge and (record.discarding or group.size > self.progress.size)
            old = record.machine
            await self.driver.retire(old.id, old.name, before_change, shrink=shrink)

    async def hold(self) -> None:
        """Save the group's settings, and suspend its own automation."""
        group = await self.describe()
        if settings := self.progress.settings or group.settings:
            await self._store(lambda p: replace(p, settings=p.settings or settings))
            async with self._ctx.effect("hold-group", self.name, on_host=False):
                await self.driver.hold()

    async def restore(self) -> None:
        """Restore the saved settings. They stay saved during a surge, which can keep the driver
        from restoring the maximum size."""
        if settings := self.progress.settings:
            await self.describe()
            async with self._ctx.effect("restore-group", self.name, on_host=False):
                await self.driver.restore(settings, self.progress.peak_size)
            await self._store(
                lambda p: p if p.replacements else replace(p, settings={}, peak_size=0)
            )

    async def release(self, *, is_unfinished: bool = False) -> str:
        """Like `restore`, but keep the provider from rebalancing zones that are uneven, or that the
        rest of a rollout makes uneven. Return a note if it does. The settings then stay saved."""
        if not (progress := self.progress).settings:
            return ""
        group, driver = await self.describe(), cast(ZonedDriver, self.driver)
        if not (is_uneven(group) or (is_unfinished and has_zones(group))):
            await self.restore()
            return ""
        async with self._ctx.effect("restore-group", self.name, on_host=False):
            await driver.restore_keeping_zones(progress.settings, progress.peak_size)
        return (
            f" Group {self.name} keeps AZRebalance suspended until a run ends with even zones, "
            "because rebalancing terminates machines without a drain."
        )


async def observe_cluster(ctx: Context, nodes: Collection[str] | None = None) -> ClusterState:
    """Poll the cluster. Raises `Unreachable` without the node list, because a machine would then
    appear to need no drain. A gate must not pass `nodes` (see `Observer.refresh`)."""
    state = await ctx.observe(nodes=nodes)
    if is_unread(state, "nodes"):
        state = await observe_nodes(ctx)
    if ctx.ports.config.has_joining_members:
        # A poll keeps kubeadm-config, whose old etcd tag would make every new machine outdated.
        ctx.state = state = replace(state, kubeadm=await ctx.ports.kube.kubeadm_state())
    return state


def polled_nodes(role: GroupRole) -> Collection[str] | None:
    """Return `nodes` for a poll outside a gate. The replacement of a worker relies on the watch,
    which can fall behind unnoticed while an API server or an etcd member is replaced."""
    return () if role == "worker" else None


async def restore_groups(ctx: Context) -> list[str]:
    """Restore the settings of the groups that this or an earlier run changed, and return a note for
    each group."""
    view, notes = ctx.view(), []
    pending = (s.action for s in ctx.plan.steps if not (view.aborted or view.step(s.id).done))
    unfinished = {action.group for action in pending if isinstance(action, ReplaceMachine)}
    for name in ctx.ports.groups:
        control = GroupControl(ctx, name)
        if control.progress.settings:
            kept = await control.release(is_unfinished=name in unfinished)
            notes.append(f"Restored the settings of group {name}.{kept}")
    return notes
