"""The simulated pod network check."""

from collections.abc import Sequence

from pawl.core.model.pod_network import PATH_NAMES, NodeResult
from pawl.simulator.process import SimPort

TEST_SECONDS = 2.0


class SimPodNetwork(SimPort):
    async def obstacle(self) -> str | None:
        return (await self._call_api()).network.obstacle

    async def test(self, nodes: Sequence[str], *, new_service: bool) -> list[NodeResult]:
        world = await self._call_api()
        if world.network.obstacle:
            return [NodeResult(node=node, not_run=world.network.obstacle) for node in nodes]
        pods = [f"Pod/pawl-network-check-{node}" for node in nodes]
        world.network.test_pods += pods
        await self._process.spend(TEST_SECONDS)
        for pod in pods:
            await self.delete(pod)
        return [self._result(node) for node in nodes]

    def _result(self, node: str) -> NodeResult:
        world = self._process.world
        if world.network.is_blocked and world.network.is_blocked(node):
            return NodeResult(node=node, not_run="no route to port 10250")
        broken = world.network.broken_paths(node) if world.network.broken_paths else ()
        if "start" in broken:
            return NodeResult(node=node, failed={"start": "the pod has no sandbox"})
        paths = [path for path in PATH_NAMES if path != "pod" or len(world.nodes) > 1]
        return NodeResult(
            node=node,
            passed=tuple(path for path in paths if path not in broken),
            failed={path: "no answer" for path in paths if path in broken},
        )

    async def leftovers(self) -> list[str]:
        return [*(await self._call_api()).network.test_pods]

    async def delete(self, leftover: str) -> None:
        pods = (await self._call_api()).network.test_pods
        if leftover in pods:
            pods.remove(leftover)
