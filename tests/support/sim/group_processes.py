"""The real command and Terraform drivers, with simulated processes that act on simulated groups."""

import json
import tempfile
import weakref
from collections.abc import Sequence
from pathlib import Path
from shutil import rmtree
from subprocess import CompletedProcess
from typing import Any

import msgspec
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.core.model.settings.groups import CommandGroupConfig, GroupConfig, TerraformGroupConfig
from pawl.core.ports.groups import GroupDriver
from pawl.infra.command_driver import CommandDriver
from pawl.infra.group_commands import GroupCommands
from pawl.infra.processes import Processes
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.root_module import RootModule
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.process import SimPort

COMMANDS = CommandGroupConfig(
    list=("list",), surge=("surge", "{size}"), retire=("retire", "{id}", "{shrink}")
)
TYPE, DISK = "hcloud_server", {"type": "hcloud_volume", "name": "data"}


class Delays(SimPort):
    """The slow parts of the processes, as a port into which the gate sweep injects faults."""

    async def _delay(self) -> None:
        await self._process.spend(0.5)

    list_machines = previous_command = state_lock = state_pull = terraform_plan = _delay


DELAYS = tuple(name for name in vars(Delays) if not name.startswith("_"))


class SimProcesses:
    """Runs one group's commands and Terraform, as both `capture` and `DetachedRunner`."""

    def __init__(self, session: SimSession, name: str) -> None:
        self._session, self._world = session, session.process.world
        self._group, self._cloud = self._world.groups[name], session.groups[name]
        self._applies = 0

    async def capture(self, argv: Sequence[str], *_: object, **__: object) -> CompletedProcess[str]:
        delays, output = self._session.delays, None
        match argv:
            case ["list"]:
                output = self._listing()
                await delays.list_machines()
            case [_, _, "state", "pull"]:
                instances = [{"index_key": n, "attributes": a} for n, a in self._state().items()]
                output = {
                    "resources": [
                        {"mode": "managed", "type": TYPE, "name": "machine", "instances": instances}
                    ]
                }
                disks = [{"index_key": n, "attributes": {"id": f"data-{n}"}} for n in self._state()]
                output["resources"].append({"mode": "managed", **DISK, "instances": disks})
                await delays.state_pull()
            case [_, _, "plan", *flags]:
                await self._lock(flags)
                self._save_plan(flags)
                await delays.terraform_plan()
            case [_, _, "show", "-json", file]:
                output = _load(file)
            case _:
                raise AssertionError(argv)
        return CompletedProcess(argv, 0, json.dumps(output), "")

    async def run(self, argv: Sequence[str], *_: object, **__: object) -> int:
        cloud, names = self._cloud, {a["id"]: name for name, a in self._state().items()}
        match argv:
            case ["publish", version]:
                await cloud.publish(version, checkpoint)
            case ["surge", size]:
                await cloud.surge(int(size), checkpoint)
            case ["stop", machine]:
                await cloud.stop(names[machine], checkpoint)
            case ["retire", machine, shrink]:
                await cloud.retire(machine, names[machine], checkpoint, shrink=shrink == "true")
            case [_, _, "apply", *flags, file]:
                await self._lock(flags)
                for r in _load(file)["resource_changes"]:
                    if "delete" in r["change"]["actions"]:
                        await cloud.retire(
                            r["change"]["before"]["id"], r["index"], checkpoint, shrink=False
                        )
                self._applies += 1
            case _:
                raise AssertionError(argv)
        return 0

    async def wait(self) -> None:
        await self._session.delays.previous_command()

    def finished_at(self) -> int:
        return self._applies

    async def _lock(self, flags: Sequence[str]) -> None:
        if {"-lock=false", "-lock-timeout=0s"}.isdisjoint(flags):
            await self._session.delays.state_lock()

    def _listing(self) -> dict[str, Any]:
        group = self._group.describe(self._world)
        machines = msgspec.to_builtins(group.machines)
        for machine in machines:
            del machine["pending"], machine["zone"]
        return {
            "id": group.identity,
            "size": group.size,
            "revision": group.revision,
            "machines": machines,
        }

    def _state(self) -> dict[str, dict[str, str]]:
        hosts = self._world.hosts
        return {
            name: {
                "id": hosts[name].machine_id,
                "private_ip": hosts[name].address,
                "volume_id": f"data-{name}",
                "user_data": str(revision),
            }
            for name, revision in sorted(self._group.revisions.items())
        }

    def _save_plan(self, flags: Sequence[str]) -> None:
        is_targeted, changes = any(flag.startswith("-target=") for flag in flags), []
        for name, before in self._state().items():
            address, after = (
                f'{TYPE}.machine["{name}"]',
                before | {"user_data": str(self._group.revision)},
            )
            change = {"actions": ["no-op"], "before": before, "after": after}
            if after != before or f"-replace={address}" in flags:
                del after["id"]
                change |= {"actions": ["delete", "create"], "after_unknown": {"id": True}}
            if f"-target={address}" in flags or not is_targeted:
                changes.append(
                    {
                        "address": address,
                        "type": TYPE,
                        "name": "machine",
                        "index": name,
                        "change": change,
                    }
                )
                disk = {"id": before["volume_id"]}
                kept = {"actions": ["no-op"], "before": disk, "after": disk}
                changes.append({"address": f'hcloud_volume.data["{name}"]', **DISK, "change": kept})
        (file,) = (flag.removeprefix("-out=") for flag in flags if flag.startswith("-out="))
        Path(file).write_text(json.dumps({"format_version": "1.2", "resource_changes": changes}))


def _load(file: str) -> Any:
    return json.loads(Path(file).read_text())


class ProcessCluster(SimCluster):
    """A cluster whose machines are all in groups of the "command" or the "terraform" driver."""

    def __init__(self, driver: str, **options: Any) -> None:
        super().__init__(**options)
        self._driver = driver
        for role, name in {"etcd": "etcd", "control-plane": "cp", "worker": "worker"}.items():
            group = self.add_group(role, name, surge=driver == "command")
            group.settings, group.identity = {}, group.identity * (driver == "command")

    def session(self, name: str = "pawl") -> SimSession:
        session, directory = super().session(name), Path(tempfile.mkdtemp())
        weakref.finalize(session, rmtree, directory)
        session.delays = Delays(session.process)
        session.groups = {
            g.name: self._connect(session, g, directory / g.name) for g in self.config.groups
        }
        return session

    def _connect(self, session: SimSession, group: GroupConfig, work: Path) -> GroupDriver:
        simulated = SimProcesses(session, group.name)
        processes = Processes(simulated.capture, lambda _: simulated)
        group = replace(group, asg="", publish=("publish", "{version}"))
        commands = GroupCommands(group, work, work, {}, processes)
        if self._driver == "command":
            return CommandDriver(group, COMMANDS, commands)
        stop = ("stop", "{id}") if group.role == "etcd" else ()
        settings = TerraformGroupConfig(
            directory=str(work / "module"), resource=f"{TYPE}.machine", stop=stop
        )
        group = replace(group, terraform=settings)
        module = RootModule(
            settings.root, replace(self.config, groups=(group,)), work, {}, processes
        )
        return TerraformDriver(group, module, work, commands)
