"""The driver of a simulated machine group. It records each unsafe call as a violation."""

from collections.abc import Mapping

from pawl.core.model.errors import NEXT_ACTION, StepFailed, Unreachable
from pawl.core.model.facts.groups import Group
from pawl.core.ports.groups import Gate, LeaseCheck
from pawl.simulator.group import FAILED_PLAN, SimGroup
from pawl.simulator.process import API, PawlProcess, SimPort
from pawl.simulator.world import World


class SimGroupDriver(SimPort):
    def __init__(self, process: PawlProcess, name: str) -> None:
        super().__init__(process)
        self._name = name

    async def _call(self, *, plans: bool = False) -> tuple[World, SimGroup]:
        world = await self._process.spend(API)
        if "machines" in world.silent:
            raise Unreachable(f"the driver of group {self._name} does not respond.")
        if plans and not world.groups[self._name].can_plan:
            advice = f"{FAILED_PLAN.remedy} Then run `pawl run`."
            raise StepFailed(f"{FAILED_PLAN.message}{NEXT_ACTION}{advice}")
        return world, world.groups[self._name]

    async def describe(self, *, fresh: bool = False) -> Group:
        world, group = await self._call(plans=fresh)
        return group.describe(world)

    async def publish(self, version: str, gate: Gate) -> None:
        world, group = await self._call(plans=True)
        await gate()
        group.publish(world, version)
        world.trigger("after", "publish", group.name)

    async def hold(self) -> None:
        _, group = await self._call()
        group.settings = dict.fromkeys(group.settings, "suspended")

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        _, group = await self._call()
        group.settings = dict(settings)

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        world, group = await self._call()
        await check_lease()
        if size < len(group.revisions):
            world.violations.append(f"group {group.name} had to choose a machine to delete")
        group.size = size
        group.fill(world)
        world.trigger("after", "surge", group.name)

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        world, group = await self._call(plans=True)
        world.trigger("before", "retire", name)
        host = world.hosts.get(name)
        if host is None or host.machine_id != machine_id or name not in group.revisions:
            return
        await gate()
        if world.hosts.get(name) is not host:
            return
        nodes = {n.name for n in world.nodes.values() if n.host == name}
        pods = (p for d in world.pods.deployments for p in world.pods.pods_of(d))
        if host.up and any(p.node in nodes and not p.tolerant for p in pods):
            world.violations.append(f"machine {name} was deleted without a drain")
        if world.api_ready(name):
            world.stop(host, "kube-apiserver")
        world.trigger("before", "terminate", name)
        group.terminate(world, name, shrink=shrink)
        world.trigger("after", "retire", name)

    async def stop(self, name: str, gate: Gate) -> None:
        world, _ = await self._call()
        await gate()
        world.power_off(name)
        world.changed("stop-machine", name)

    async def console_output(self, machine_id: str) -> str:
        _, group = await self._call()
        if not machine_id:
            return "InsufficientInstanceCapacity"
        return "" if group.boots else "Ignition failed: hash mismatch"
