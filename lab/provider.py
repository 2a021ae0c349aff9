"""The machine provider for lab clusters (see core/ports/machines.py)."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager

import anyio
import anyio.from_thread
from pawl.core.ports.machines import Checksums, MachineImage

from lab.chaos import Chaos
from lab.cluster import Lab
from lab.machines.machine import LabMachine
from lab.spec import CLUSTER_ROLES, MachineSpec
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.files import cache_home
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.config import Config
from pawl.core.ports.artifacts import Artifact
from pawl.core.verify.analysis.pack import Check


class LabMachines:
    """Machines of one lab. The lab's blocking work runs in threads."""

    def __init__(self, config: Config) -> None:
        """Open the lab that `machines.options.lab` names."""
        resolver = artifact_store(config.artifacts).resolver  # never the lab's own packages

        def fetch(product: str, version: str) -> Artifact:
            return anyio.from_thread.run(resolver.fetch, product, version)

        name = config.machines.options.get("lab", config.cluster)
        self._lab = Lab(name, fetch=fetch, cache=cache_home() / "lab")

    def inject_fault(self, check: Check) -> AbstractAsyncContextManager[str]:
        """Run the chaos experiment of a verification pack's check while the context is active."""
        return Chaos(self._lab)(check)

    async def list(self) -> tuple[Machine, ...]:
        def read() -> tuple[Machine, ...]:
            names = [m.name for m in self._lab.dir.machines() if m.role in CLUSTER_ROLES]
            return tuple(found for name in names if (found := self._unless_gone(name)))

        return await anyio.to_thread.run_sync(read)

    async def add(self, name: str, role: str, pool: str, image: MachineImage) -> Machine:
        """Create a machine. Raises `Refused` if it exists with a different role or versions."""
        if role not in CLUSTER_ROLES:
            raise Refused([f"the lab has no role {role!r}; it has {', '.join(CLUSTER_ROLES)}"])

        def make() -> Machine:
            machine = self._lab.add(
                name,
                role,
                pool=pool,
                versions=image.versions,
                flags=image.flags,
                epoch=image.epoch,
                replaces=image.replaces,
            )
            self._compare(machine.dir.read(), role, image.versions)
            return self._fact(machine)

        return await anyio.to_thread.run_sync(make)

    async def check_replaceable(self, name: str, image: MachineImage) -> None:
        return

    async def replace(self, name: str, image: MachineImage) -> Machine:
        def make() -> Machine:
            machine = self._lab.replace(
                name, versions=image.versions, flags=image.flags, epoch=image.epoch
            )
            return self._fact(machine)

        return await anyio.to_thread.run_sync(make)

    async def remove(self, name: str) -> None:
        await anyio.to_thread.run_sync(self._lab.remove, name)

    async def pending_cleanup(
        self, versions: Mapping[str, str], *, run_ended: bool = True
    ) -> tuple[str, ...]:
        return ()

    async def clean_up(
        self,
        versions: Mapping[str, str],
        *,
        run_ended: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        return

    @staticmethod
    def _compare(spec: MachineSpec, role: str, versions: Mapping[str, str]) -> None:
        other = {k: v for k, v in versions.items() if spec.versions.get(k) != v}
        if spec.role != role or other:
            raise Refused(
                [
                    f"machine {spec.name} already exists as {spec.role} with {spec.versions}, "
                    f"but {role} with {dict(versions)} was requested. Remove or replace it first"
                ]
            )

    def _unless_gone(self, name: str) -> Machine | None:
        """Return the machine, or None if it was deleted concurrently."""
        try:
            return self._fact(self._lab.machine(name))
        except (Refused, FileNotFoundError):
            if self._lab.dir.machine(name).spec_file.exists():
                raise
            return None

    @staticmethod
    def _fact(machine: LabMachine) -> Machine:
        spec = machine.dir.read()
        return Machine(
            name=spec.name,
            address=machine.address(),
            roles=("control-plane", "etcd") if spec.stacked else (spec.role,),
            pool=spec.pool,
            identity=spec.identity,
            running=machine.running(),
            versions=spec.components,
            replaces=spec.replaces,
        )
