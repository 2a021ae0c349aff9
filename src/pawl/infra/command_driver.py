"""The machine group driver that runs the user's own commands (docs/how-to/group-commands.md)."""

from collections.abc import Mapping
from typing import Annotated

import msgspec

from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.json_input import decode_json
from pawl.core.model.names import Name, OptionalName
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.groups import CommandGroupConfig, GroupConfig
from pawl.core.ports.groups import Gate, LeaseCheck
from pawl.infra.group_cache import GroupCache
from pawl.infra.group_commands import GroupCommands


class _ListedMachine(msgspec.Struct, forbid_unknown_fields=True):
    id: Name
    outdated: bool
    address: Annotated[str, msgspec.Meta(pattern=r"\A(\w[\w.:-]{0,252})?\Z")]
    name: OptionalName = ""
    terminating: bool = False
    disk: OptionalName = ""


class _Listing(msgspec.Struct, forbid_unknown_fields=True):
    size: Annotated[int, msgspec.Meta(ge=0)]
    machines: tuple[_ListedMachine, ...]
    id: OptionalName = ""
    revision: OptionalName = ""

    def __post_init__(self) -> None:
        ids, names = {m.id for m in self.machines}, {m.name or m.id for m in self.machines}
        if min(len(ids), len(names)) < len(self.machines):
            raise ValueError("two machines have the same `id` or `name`")


class CommandDriver:
    """Implements `GroupDriver` with the commands `list`, `surge` and `retire`."""

    def __init__(
        self, group: GroupConfig, config: CommandGroupConfig, commands: GroupCommands
    ) -> None:
        self._group, self._config, self._commands = group, config, commands
        self._cache = GroupCache[Group]()

    async def describe(self, *, fresh: bool = False) -> Group:
        return await self._cache.get(self._read, fresh=fresh)

    async def publish(self, version: str, gate: Gate) -> None:
        await self._commands.publish(version, gate)
        await self.describe(fresh=True)

    async def hold(self) -> None:
        return

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        return

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        await self._commands.wait()
        await check_lease()
        await self._commands.change(self._config.surge, size=str(size))
        await self.describe(fresh=True)

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        await self._commands.wait()
        machine = (await self.describe(fresh=True)).machine(machine_id)
        if machine is not None and not machine.terminating:
            await gate()
            await self._commands.change(
                self._config.retire, id=machine_id, shrink=str(shrink).lower()
            )
            await self.describe(fresh=True)

    async def stop(self, name: str, gate: Gate) -> None:
        raise StepFailed(f"the group {self._group.name} has no command that stops {name}.")

    async def console_output(self, machine_id: str) -> str:
        return ""

    async def _read(self) -> Group:
        text = await self._commands.read(self._config.list)
        try:
            listing = decode_json(text, _Listing)
        except msgspec.DecodeError as error:
            raise StepFailed(
                f"the output of `{format_command(self._config.list)}` is invalid: {error}. The "
                "format is described in docs/how-to/group-commands.md."
            ) from error
        return Group(
            name=self._group.name,
            role=self._group.role,
            size=listing.size,
            identity=listing.id,
            revision=listing.revision,
            can_surge=self._group.surge and bool(self._config.surge),
            machines=tuple(
                Machine(**{**msgspec.structs.asdict(m), "name": m.name or m.id})
                for m in listing.machines
            ),
        )
