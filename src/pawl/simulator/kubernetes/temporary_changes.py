"""The simulated interface through which one pawl process makes and reverts temporary changes to
workloads and PDBs."""

from __future__ import annotations

from pawl.core.model.plural import counted
from pawl.core.ports.kube import Pod
from pawl.core.ports.temporary_changes import TemporaryChange
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.process import SimPort
from pawl.simulator.world import World


class SimTemporaryChanges(SimPort):
    async def scale(self, namespace: str, workload: str, owner: str) -> None:
        world = await self._call_api()
        d = _deployment(world, namespace, workload)
        if "scale" not in d.temporary_changes or d.changed_by != owner:
            d.changed_by = owner
            d.temporary_changes["scale"] = str(d.replicas)
            d.replicas += 1
            if d.max_replicas and d.replicas > d.max_replicas:
                world.violations.append(f"{d.name} was scaled past its autoscaler's maximum")
            world.changed("scale", d.name)
            world.trigger("after", "scale", d.name)

    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        world = await self._call_api()
        d = _deployment(world, namespace, f"PodDisruptionBudget/{budget}")
        if "always-allow" not in d.temporary_changes or d.changed_by != owner:
            d.changed_by = owner
            d.temporary_changes["always-allow"] = ""
            d.always_allow = True
            world.changed("allow-unhealthy", d.name)
            world.trigger("after", "allow-unhealthy", d.name)

    async def restart(self, namespace: str, workload: str, owner: str) -> None:
        world = await self._call_api()
        d = _deployment(world, namespace, workload)
        if "restart" not in d.temporary_changes or d.changed_by != owner:
            d.changed_by = owner
            d.temporary_changes["restart"] = ""
            d.revision += 1
            world.changed("restart", d.name)
            world.trigger("after", "restart", d.name)

    async def rollout_blocker(self, namespace: str, workload: str) -> str | None:
        world = await self._call_api()
        d = _deployment(world, namespace, workload)
        own = world.pods.pods_of(d)
        new = [p for p in own if p.revision == d.revision and p.ready_at <= world.now]
        if len(new) < d.replicas:
            return f"{namespace}/{workload}: {len(new)} of {d.replicas} new pods are available"
        old = counted(len(own) - len(new), "old pod", "are")
        return f"{namespace}/{workload}: {old} still there" if len(own) > len(new) else None

    async def mark_for_scale_down(self, pod: Pod, owner: str) -> None:
        world = await self._call_api()
        found = world.pods.pods.get(pod.uid)
        if found is not None and not found.victim:
            found.victim, found.marked_by = True, owner
            world.changed("set-deletion-cost", pod.uid)

    async def active(self) -> tuple[TemporaryChange, ...]:
        world = await self._call_api()
        found = [
            TemporaryChange(
                kind=what,  # type: ignore[arg-type]
                namespace=d.namespace,
                object=_name(what, d),
                previous=previous,
                owner=d.changed_by,
            )
            for d in world.pods.deployments
            for what, previous in d.temporary_changes.items()
        ]
        found += [
            TemporaryChange(
                kind="deletion-cost",
                namespace=p.namespace,
                object=f"Pod/{p.name}",
                previous="",
                owner=p.marked_by,
            )
            for p in world.pods.pods.values()
            if p.victim
        ]
        return tuple(sorted(found))

    async def revert(self, change: TemporaryChange) -> None:
        world = await self._call_api()
        if change.kind == "deletion-cost":
            for p in world.pods.pods.values():
                p.victim = p.victim and f"Pod/{p.name}" != change.object
            return
        d = _deployment(world, change.namespace, change.object)
        previous = d.temporary_changes.pop(change.kind, None)
        if previous is None:
            return
        if change.kind == "scale":
            d.replicas = int(previous) if d.replicas == int(previous) + 1 else d.replicas
        elif change.kind == "always-allow":
            d.always_allow = False
        world.changed(f"revert-{change.kind}", d.name)
        world.settle()


def _name(what: str, d: Deployment) -> str:
    if what == "always-allow":
        return f"PodDisruptionBudget/{d.name}-budget"
    return f"Deployment/{d.name}"


def _deployment(world: World, namespace: str, name: str) -> Deployment:
    _, _, own = name.partition("/")
    return next(
        d
        for d in world.pods.deployments
        if d.namespace == namespace and d.name == own.removesuffix("-budget")
    )
