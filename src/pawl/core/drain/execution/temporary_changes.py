"""Temporarily changes workloads and PDBs so that pods can be moved, and reverts the changes.

- scale: Adds a replica and waits until it is Ready. A ReplicaSet is then scaled back down in a way
  that deletes the old pod. A StatefulSet's pod is evicted instead.
- restart: Triggers a rolling update of a Deployment whose pods cannot be detached individually.
- always-allow: Lets a PDB allow the eviction of unhealthy pods.

Only changes in the approved plan are made. Each is recorded in a marker on the object, so that a
resumed run can find it. A change is reverted when the node is drained, the step fails or the run is
aborted. If the marker has lost the original value, pawl stops the run instead of guessing.
"""

from __future__ import annotations

from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.drain.state.shared_state import ChangeKey
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.model.errors import StepFailed, UnexpectedState
from pawl.core.model.facts.markers import TEMPORARY_CHANGE
from pawl.core.model.planned_change import PlannedChange
from pawl.core.ports.kube import Pod
from pawl.core.ports.temporary_changes import TemporaryChange

SCALE_DOWN_KINDS = ("Deployment", "ReplicaSet")
"""The workload kinds for which pawl can choose the pod that a scale-down deletes."""
REMEDIES = {
    "scale": "restore its replica count (pawl added one replica)",
    "restart": "check that its rolling update completes (it continues without pawl)",
    "always-allow": "restore its unhealthyPodEvictionPolicy (pawl set it to AlwaysAllow)",
}
"""The manual fix for each type of temporary change that pawl can no longer revert."""


class DrainChanges:
    """The temporary changes to workloads and PDBs, such as an extra replica, that one node's drain
    has made or shares with another drain."""

    def __init__(self, ctx: Context, node: str) -> None:
        self.ctx, self.node = ctx, node
        self._using: set[str] = set()

    async def eviction_blocker(self, p: Pod, settings: WorkloadDrain) -> str | None:
        """Apply the temporary changes to a workload or PDB that the plan requires for evicting a
        pod, and return why the pod must not be evicted yet.

        Return None if the pod may be evicted.
        """
        if settings.method == "surge-restart" and self._is_planned("restart", settings):
            return await self._restart(p, settings)
        # After a scale-up the PDB allows a disruption, so the planner no longer requests one.
        if self._is_planned("scale", settings) and (
            "scale" in settings.resolutions
            or ("scale", settings.workload) in await self._active_changes()
            or p.victim
        ):
            return await self._scale(p, settings)
        if "always-allow" in settings.resolutions and self._is_planned("always-allow", settings):
            for budget in settings.budgets:
                await self._ensure_change(
                    "always-allow", p.namespace, f"PodDisruptionBudget/{budget}"
                )
        return None

    def release(self) -> None:
        """Record that this drain no longer needs its temporary changes to workloads and PDBs, so
        that they can be reverted.

        A retried drain registers its changes again. Unused changes are reverted when the next drain
        ends.
        """
        self.ctx.drains.in_use.subtract(self._using)
        self._using = set()

    async def end(self) -> None:
        """Revert the temporary changes to workloads and PDBs that no drain needs anymore, including
        those left by a crashed pawl process."""
        used_here = self._using
        self.release()
        if used_here or self.ctx.plan.temporary_changes:
            async with self.ctx.drains.changes_lock:
                await revert_changes(self.ctx)
                for what, name in [k for k in await self._active_changes() if k[1] in used_here]:
                    if self.ctx.drains.in_use[name] <= 0:
                        (await self._active_changes()).pop((what, name))
                        self.ctx.pause(lost_marker_message(what, name), by="pawl")

    # -- types of change ---------------------------------------------------------------------

    async def _restart(self, p: Pod, settings: WorkloadDrain) -> str:
        name = settings.kind_and_name
        await self._ensure_change("restart", p.namespace, name)
        why = await self.ctx.tools.temporary_changes.rollout_blocker(p.namespace, name)
        status = why or "waiting for the pod to terminate"
        return f"pod {p.namespace}/{p.name} is being replaced by a rolling update; {status}"

    async def _scale(self, p: Pod, settings: WorkloadDrain) -> str | None:
        name, pod = settings.kind_and_name, f"pod {p.namespace}/{p.name}"
        kube, temporary_changes = self.ctx.tools.kube, self.ctx.tools.temporary_changes
        status = await kube.replica_status(p.namespace, name)
        if p.victim and status.ready > status.desired:
            return f"{pod} is being deleted by its controller after a scale-down"
        change = await self._ensure_change("scale", p.namespace, name)
        scaled_replicas = int(change.previous) + 1
        status = await kube.replica_status(p.namespace, name)
        if status.ready < scaled_replicas:
            pending = f"; {status.pending}" if status.pending else ""
            ready = f"{status.ready} of {scaled_replicas} are Ready{pending}"
            return f"{pod} is waiting for an extra replica: {ready}"
        if not name.startswith(tuple(f"{kind}/" for kind in SCALE_DOWN_KINDS)):
            return None
        allowed = await kube.allowed_disruptions(p)
        if exhausted := next((b for b, left in allowed.items() if left < 1), ""):
            return (
                f"{pod}: PDB {exhausted} allows no disruption yet, with {status.ready} Ready pods"
            )
        async with self.ctx.drains.changes_lock:
            if ("scale", change.name) not in await self._active_changes():
                return f"{pod}: the extra replica was already used to move a pod from another node"
            change = await self._read_marker(("scale", change.name))
            async with self.ctx.effect(
                "set-deletion-cost", f"{p.namespace}/{p.name}", on_host=False
            ):
                await temporary_changes.mark_for_scale_down(p, self.ctx.owner)
            await revert_change(self.ctx, change)
        return f"{pod} is being deleted by its controller after a scale-down"

    # -- applying changes and reading their markers ------------------------------------------

    def _is_planned(self, what: str, settings: WorkloadDrain) -> bool:
        change = PlannedChange(kind=what, workload=settings.workload)  # type: ignore[arg-type]
        return change in self.ctx.plan.temporary_changes

    async def _ensure_change(self, what: str, namespace: str, name: str) -> TemporaryChange:
        """Apply a temporary change to a workload or PDB unless it is already in effect, and return
        the record of the change that is stored on that object."""
        key = (what, f"{namespace}/{name}")
        if key[1] not in self._using:
            self._using.add(key[1])
            self.ctx.drains.in_use[key[1]] += 1
        temporary_changes, owner = self.ctx.tools.temporary_changes, self.ctx.owner
        async with self.ctx.drains.changes_lock:
            active = await self._active_changes()
            if key in active:
                return active[key]
            if other := next((w for w, name in active if name == key[1]), ""):
                raise StepFailed(f"{key[1]} already has another temporary change by pawl: {other}.")
            async with self.ctx.effect(what, key[1], on_host=False):
                match what:
                    case "scale":
                        await temporary_changes.scale(namespace, name, owner)
                    case "restart":
                        await temporary_changes.restart(namespace, name, owner)
                    case _:
                        await temporary_changes.allow_unhealthy(
                            namespace, name.partition("/")[2], owner
                        )
            active[key] = await self._read_marker(key)
            return active[key]

    async def _active_changes(self) -> dict[ChangeKey, TemporaryChange]:
        drains = self.ctx.drains
        if drains.temporary_changes is None:
            drains.temporary_changes = _by_key(await ownership.temporary_changes(self.ctx))
        return drains.temporary_changes

    async def _read_marker(self, key: ChangeKey) -> TemporaryChange:
        """Read the record of a temporary change that pawl stored on the changed Kubernetes object.
        Raise `UnexpectedState` if it is missing or invalid."""
        found = _by_key(await ownership.temporary_changes(self.ctx)).get(key)
        if found is None or (key[0] == "scale" and not found.previous.isdecimal()):
            raise UnexpectedState(lost_marker_message(*key))
        return found


def _by_key(change: tuple[TemporaryChange, ...]) -> dict[ChangeKey, TemporaryChange]:
    return {(x.kind, x.name): x for x in change}


def lost_marker_message(what: str, name: str) -> str:
    """Return the error message for a temporary change that pawl cannot revert, because its record
    on the changed Kubernetes object is missing or invalid."""
    return (
        f"pawl cannot revert its temporary change to {name}: another client removed or modified "
        f"the marker ({TEMPORARY_CHANGE}: {what}), so the original value is unknown. Stop the "
        f"client that rewrites the object's labels, {REMEDIES[what]}, then run `pawl resume`."
    )


async def revert_change(ctx: Context, change: TemporaryChange) -> None:
    """Revert one temporary change and record that in the journal."""
    async with ctx.effect(f"revert-{change.kind}", change.name, on_host=False):
        await ctx.tools.temporary_changes.revert(change)
    if ctx.drains.temporary_changes is not None:
        ctx.drains.temporary_changes.pop((change.kind, change.name), None)


async def revert_changes(ctx: Context, *, include_in_use: bool = False) -> list[str]:
    """Revert the temporary changes that no drain of this process needs.

    Args:
        ctx: The context of the running step.
        include_in_use: Whether to also revert changes that are in use.

    Returns:
        One message per reverted change.
    """
    messages = []
    for change in await ownership.temporary_changes(ctx):
        if include_in_use or ctx.drains.in_use[change.name] <= 0:
            await revert_change(ctx, change)
            messages.append(f"The temporary change to {change.name} was reverted.")
    return messages
