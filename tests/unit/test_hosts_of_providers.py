"""Hosts of pawl.yaml beside machines that a provider makes."""

from __future__ import annotations

from typing import cast

import anyio

from pawl.core.adapters.hosts import Inventory
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.machines import Machines


class Provider:
    """Makes the machines of one pool, each under a name of its own."""

    async def list(self) -> tuple[Machine, ...]:
        made = {"identity": "i-1", "running": True, "versions": {}}
        return (Machine(name="i-1", address="10.0.0.9", roles=("worker",), pool="web", **made),)


def test_a_provider_says_nothing_of_another_pool() -> None:
    """A plan had steps for such hosts, and its run waited for them: nobody knew them."""

    def host(name: str, pool: str) -> HostConfig:
        return HostConfig(name=name, address="10.0.0.1", roles=("worker",), pool=pool)

    inventory = Inventory([host("db-1", "db"), host("old", "web")], cast(Machines, Provider()))
    anyio.run(inventory.refresh)
    assert [h.name for h in inventory.all()] == ["db-1", "i-1"]
