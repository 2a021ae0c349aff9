"""Turning the machines of groups into hosts, and matching nodes and etcd endpoints to them."""

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.config import access
from pawl.core.adapters.etcd.endpoints import EtcdEndpoints
from pawl.core.adapters.etcd.members import client_url
from pawl.core.adapters.hosts import Inventory
from pawl.core.adapters.kube.reader import hosts_of
from pawl.core.adapters.observer.host_usage import read_host_usage
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.groups import Group, GroupRole, Machine
from pawl.core.model.facts.host_config import FlagUse, HostUse
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.machines import GroupHost, HostConfig, UnlistedHost
from pawl.core.ports.inuse import HostConfigSnapshot

pytestmark = pytest.mark.anyio
DATABASE = HostConfig(name="db-1", address="10.0.1.1", roles=("worker",), pool="db")


class Driver:
    def __init__(self, role: GroupRole, *machines: Machine) -> None:
        self.role, self.machines, self.size, self.down = role, machines, len(machines), False

    async def describe(self) -> Group:
        if self.down:
            raise Unreachable("throttled")
        return Group(name="g", role=self.role, size=self.size, machines=self.machines)


def machine(number: int, **fields: Any) -> Machine:
    name = f"i-{number}"
    return Machine(**{"id": name, "name": name, "address": f"10.0.0.{number}", **fields})


def host(number: int, group: str = "g") -> GroupHost:
    name, address = f"i-{number}", f"10.0.0.{number}"
    return GroupHost(name=name, address=address, roles=("worker",), group=group, machine=name)


def node(name: str, number: int, instance: str = "", ready: str = "True") -> NodePart:
    status = {
        "addresses": [{"type": "InternalIP", "address": f"10.0.0.{number}"}],
        "conditions": [{"type": "Ready", "status": ready}],
    }
    spec = {"providerID": instance and f"aws:///us-east-1a/{instance}"}
    return msgspec.convert({"metadata": {"name": name}, "spec": spec, "status": status}, NodePart)


async def test_hosts_follow_the_group_and_survive_a_driver_outage() -> None:
    driver = Driver("worker", machine(1), machine(2, address=""))
    inventory = Inventory([DATABASE], {"g": driver})
    await inventory.refresh()
    assert [h.name for h in inventory.all()] == ["db-1", "i-1"]
    driver.machines = (machine(1, terminating=True), machine(2))
    await inventory.refresh()
    driver.down = True
    assert await inventory.refresh() == ((), (Unread(source="machines", why="group g: throttled"),))
    assert [h.name for h in inventory.all()] == ["db-1", "i-2"]


async def test_machine_that_is_also_in_hosts_is_an_error() -> None:
    driver = Driver("worker", machine(1, address=DATABASE.address))
    _, (error,) = await Inventory([DATABASE], {"g": driver}).refresh()
    assert "remove it from `hosts`" in error.why


async def test_etcd_member_keeps_its_host_and_dns_name_while_its_machine_is_gone() -> None:
    records = {"etcd.example": ("10.0.0.1",)}

    async def resolver(name: str) -> tuple[str, ...]:
        return records.pop(name, ())

    url, driver = "https://etcd.example:4001", Driver("etcd", machine(1))
    inventory = Inventory((), {"g": driver}, EtcdEndpoints([url], grouped=True, resolver=resolver))
    seen = []
    for driver.machines in ((machine(1),), (), (machine(2, address="10.0.0.1"),)):
        await inventory.refresh()
        seen += [(h.name, client_url(h, 2379)) for h in inventory.with_role("etcd")]
    assert seen == [("i-1", url), ("i-1", url), ("i-2", url)]


def test_etcd_urls_are_used_while_the_group_has_no_known_machines() -> None:
    url = "https://10.0.0.1:2379"
    assert [client_url(h, 1) for h in EtcdEndpoints([url], grouped=True).assign([])] == [url]


async def test_address_from_the_api_is_not_used_for_ssh() -> None:
    inventory = Inventory(())
    inventory.set_api_hosts([UnlistedHost(name="a", address="10.9.9.9", roles=("control-plane",))])
    with pytest.raises(Unreachable):
        await inventory.find("a")


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        pytest.param([node("a", 9, "i-1"), node("b", 1)], ["i-1", ""], id="ID before address"),
        pytest.param([node("a", 1, "i-1"), node("b", 2)], ["i-1", "i-2"], id="no ID yet"),
        pytest.param([node("a", 1, "i-1"), node("b", 2, "i-0")], ["i-1", ""], id="reused address"),
        pytest.param([node("a", 1, "uuid")], ["i-1"], id="other ID format"),
        pytest.param([node("a", 1, ready="Unknown"), node("b", 1)], ["", "i-1"], id="stale node"),
        pytest.param([node("a", 1, "i-1"), node("b", 9, "i-1")], ["", ""], id="forged ID"),
        pytest.param([node("db-1", 9, "i-1")], ["db-1"], id="listed host"),
    ],
)
def test_nodes_are_matched_to_machines(nodes: list[NodePart], expected: list[str]) -> None:
    assert list(hosts_of(nodes, [DATABASE, host(1), host(2)]).values()) == expected


async def test_groups_are_read_over_ssh_where_a_login_works() -> None:
    attempts = []

    async def over_ssh(hosts: Sequence[HostConfig]) -> tuple[HostConfigSnapshot, ...]:
        attempts.extend(h.name for h in hosts)
        flags = (FlagUse(component="kubelet", flag="--v=2", path="unit"),)
        uses = (HostUse(host=h.name, flags=flags if h.name < "i-3" else ()) for h in hosts)
        return tuple(HostConfigSnapshot(use=use) for use in uses)

    class Client:
        addresses = ("https://api",)

        async def list_all(self, *_: object) -> list[NodePart]:
            return [node(f"n{n}", n) for n in (1, 2, 3, 4)]

        async def raw(self, path: str, base: str) -> bytes:
            return b'{"kubeletconfig": {"maxPods": 110}}'

    hosts = [host(1), host(2), host(3, "closed"), host(4, "closed")]
    found = {r.use.host: r.use.from_api for r in await read_host_usage(hosts, Client(), over_ssh)}
    assert found == {"i-1": False, "i-2": False, "i-3": True, "i-4": True}
    assert len(attempts) == 3


SERVER = {"roles": ["control-plane"]}
ENDPOINTS = {"endpoints": ["https://etcd-0.example:2379"]}


@pytest.mark.parametrize(
    ("data", "settings"),
    [
        ({}, []),
        ({"groups": [{"role": "control-plane"}]}, []),
        ({"groups": [{"role": "etcd"}], "etcd": ENDPOINTS}, []),
        ({"hosts": [SERVER], "ssh": {}, "etcd": ENDPOINTS}, []),
        ({"hosts": [SERVER]}, ["ssh"]),
        ({"hosts": [SERVER, SERVER]}, ["ssh", "etcd"]),
        ({"workers": {"from_api": True}}, ["ssh"]),
        ({"groups": [{"role": "etcd"}]}, ["etcd"]),
        ({"groups": [{"role": "etcd"}], "etcd": {}}, ["etcd.endpoints"]),
        ({"etcd": {"endpoints": ["http://a:2379"]}}, ["etcd.endpoints[0]"]),
        ({"etcd": {"endpoints": ["https://a:2379/path"]}}, ["etcd.endpoints[0]"]),
    ],
)
def test_access_sections_are_required_only_where_used(
    data: dict[str, Any], settings: list[str]
) -> None:
    assert [problem.partition(":")[0] for problem in access.problems_of(data)] == settings
