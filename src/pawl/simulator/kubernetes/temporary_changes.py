"""The simulated interface through which one pawl process makes and reverts temporary changes to
PDBs."""

from pawl.core.ports.temporary_changes import TemporaryChange
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.process import SimPort
from pawl.simulator.world import World


class SimTemporaryChanges(SimPort):
    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        world = await self._call_api()
        d = _deployment(world, namespace, f"PodDisruptionBudget/{budget}")
        if "always-allow" not in d.temporary_changes or d.changed_by != owner:
            d.changed_by = owner
            d.temporary_changes["always-allow"] = ""
            d.always_allow = True
            world.changed("allow-unhealthy", d.name)
            world.trigger("after", "allow-unhealthy", d.name)

    async def active(self) -> tuple[TemporaryChange, ...]:
        world = await self._call_api()
        found = [
            TemporaryChange(
                kind=what,  # type: ignore[arg-type]
                namespace=d.namespace,
                object=f"PodDisruptionBudget/{d.name}-budget",
                previous=previous,
                owner=d.changed_by,
            )
            for d in world.pods.deployments
            for what, previous in d.temporary_changes.items()
        ]
        return tuple(sorted(found))

    async def revert(self, change: TemporaryChange) -> None:
        world = await self._call_api()
        d = _deployment(world, change.namespace, change.object)
        previous = d.temporary_changes.pop(change.kind, None)
        if previous is None:
            return
        d.always_allow = False
        world.changed(f"revert-{change.kind}", d.name)
        world.settle()


def _deployment(world: World, namespace: str, name: str) -> Deployment:
    _, _, own = name.partition("/")
    return next(
        d
        for d in world.pods.deployments
        if d.namespace == namespace and d.name == own.removesuffix("-budget")
    )
