"""The simulated implementation of the `Hooks` interface. It never runs a command."""

from collections.abc import Mapping

from pawl.core.model.settings.hooks import HookConfig
from pawl.simulator.hosts import SimHosts
from pawl.simulator.process import PawlProcess, SimPort

COMMAND_SECONDS = 2.0


class SimHooks(SimPort):
    def __init__(self, process: PawlProcess, hosts: SimHosts) -> None:
        super().__init__(process)
        self._hosts = hosts

    def save_output(self, name: str, output: str) -> str:
        return f"its output is in output/{name}.log"

    async def run(
        self, hook: HookConfig, host: str, variables: Mapping[str, str], timeout: float, epoch: int
    ) -> str | None:
        if hook.run_on == "host":
            await self._hosts.guarded(host, epoch)
        world = await self._process.spend(COMMAND_SECONDS)
        target = f"{hook.name} {host}"
        world.hook_variables[target] = dict(variables)
        if hook.name in world.failing_hooks:
            return "exited with status 1"
        world.changed("run-hook", target)
        world.trigger("after", "run-hook", target)
        return None
