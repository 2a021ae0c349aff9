"""Combining the hosts in pawl.yaml with the machines that a provider creates."""

from __future__ import annotations

from typing import cast

import anyio
from pawl.core.ports.machines import Machines

from pawl.core.adapters.hosts import Inventory
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.machines import HostConfig


class Provider:
    """A fake provider that manages one pool and names its machines itself."""

    async def list(self) -> tuple[Machine, ...]:
        made = {"identity": "i-1", "running": True, "versions": {}}
        return (Machine(name="i-1", address="10.0.0.9", roles=("worker",), pool="web", **made),)


def test_provider_does_not_hide_hosts_of_other_pools() -> None:
    """Regression test: the plan had steps for such hosts, but the run could not find them."""

    def host(name: str, pool: str) -> HostConfig:
        return HostConfig(name=name, address="10.0.0.1", roles=("worker",), pool=pool)

    inventory = Inventory([host("db-1", "db"), host("old", "web")], cast(Machines, Provider()))
    anyio.run(inventory.refresh)
    assert [h.name for h in inventory.all()] == ["db-1", "i-1"]
