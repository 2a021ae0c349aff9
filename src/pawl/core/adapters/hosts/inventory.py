"""The inventory of hosts: those in pawl.yaml, a provider's machines, and workers from the API.

A run that adds a machine must connect to it before pawl.yaml lists it. Host names are therefore
looked up in pawl.yaml first, then in the provider's machine list, and then among the workers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.machines import ApiWorker, HostConfig, Role
from pawl.core.ports.machines import Machines


class Inventory:
    """Maps host names to addresses and roles. All of pawl's clients for one cluster share one
    instance."""

    def __init__(self, hosts: Sequence[HostConfig], machines: Machines | None = None) -> None:
        self._configured = {h.name: h for h in hosts}
        self._machines = machines
        self._provisioned: dict[str, HostConfig] = {}
        self._deleted: frozenset[str] = frozenset()
        self._workers: dict[str, ApiWorker] = {}

    async def refresh(self) -> tuple[Machine, ...]:
        """Query the machine provider, such as a cloud API, to add new machines to the host
        inventory and remove deleted ones.

        A host in pawl.yaml is considered deleted only if it is missing from the provider's list and
        the list has other machines with the same roles and pool. A provider may manage only some
        pools.
        """
        if self._machines is None:
            return ()
        listed = await self._machines.list()
        names = {m.name for m in listed}
        self._provisioned = {m.name: _host(m) for m in listed if m.name not in self._configured}
        managed = {(tuple(m.roles), m.pool) for m in listed}
        self._deleted = frozenset(
            n
            for n, h in self._configured.items()
            if n not in names and (h.roles, h.pool) in managed
        )
        return listed

    def set_workers(self, workers: Sequence[ApiWorker]) -> None:
        """Replace the workers that were read from the Kubernetes API."""
        self._workers = {w.name: w for w in workers}

    def all(self) -> tuple[HostConfig, ...]:
        workers = (w for name, w in self._workers.items() if name not in self._provisioned)
        return (*self.listed(), *workers)

    def listed(self) -> tuple[HostConfig, ...]:
        """Return the hosts from pawl.yaml and the machine provider, whose addresses are trusted."""
        kept = [h for n, h in self._configured.items() if n not in self._deleted]
        return (*kept, *self._provisioned.values())

    def with_role(self, role: Role) -> tuple[HostConfig, ...]:
        return tuple(
            h for h in (self.all() if role == "worker" else self.listed()) if role in h.roles
        )

    async def find(self, name: str) -> HostConfig:
        """Return the named host, or raise Unreachable if it is unknown."""
        known = self._configured.get(name) or self._provisioned.get(name) or self._workers.get(name)
        if known is None:
            await self.refresh()
            known = self._provisioned.get(name)
        if known is None:
            raise Unreachable(
                f"host {name} is neither in pawl.yaml nor among the provider's machines; "
                "add it under `hosts`, or set workers.from_api"
            )
        return known


def _host(machine: Machine) -> HostConfig:
    return HostConfig(
        name=machine.name,
        address=machine.address,
        roles=cast(tuple[Role, ...], machine.roles),
        pool=machine.pool,
    )
