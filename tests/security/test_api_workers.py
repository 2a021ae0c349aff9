"""A kubelet cannot use its Node object to redirect pawl's commands to another host."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Inventory
from pawl.core.adapters.hosts.api_workers import api_workers, identity_mismatch
from pawl.core.adapters.kube.reader import hosts_of
from pawl.core.adapters.observer.live import LiveObserver
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.model.findings import Severity
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import ApiWorker, HostConfig, WorkersConfig
from pawl.core.preflight import checks
from pawl.core.verify.checks.monitor import with_addresses
from pawl.simulator.virtual import VirtualClock, run_virtual
from support.cluster_states import cluster, config

LISTED = (
    HostConfig(name="cp-1", address="10.0.0.1", roles=("control-plane",), node="ip-1"),
    HostConfig(name="db", address="10.0.0.2", roles=("worker",), pool="db"),
)


def node(name: str, address: str = "10.0.1.1", machine: str = "", **labels: str) -> NodePart:
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "nodeInfo": {"machineID": machine or f"id-of-{name}"},
    }
    return msgspec.convert(
        {"metadata": {"name": name, "labels": labels}, "status": status}, NodePart
    )


def workers(*nodes: NodePart) -> list[ApiWorker]:
    return api_workers(nodes, LISTED, "pool", LayoutConfig())


def test_workers_get_their_address_and_pool_from_the_node() -> None:
    found = workers(node("b", "10.0.1.2", pool="gpu"), node("a"))
    assert [(w.name, w.address, w.roles, w.pool) for w in found] == [
        ("a", "10.0.1.1", ("worker",), "default"),
        ("b", "10.0.1.2", ("worker",), "gpu"),
    ]


@pytest.mark.parametrize(
    "hostile",
    [
        node("cp-1"),
        node("ip-1"),
        node("a", "10.0.0.1"),
        node("a", "10.0.0.2"),
        node("-oProxyCommand=x"),
        node("../a"),
        node("cp-4", **{"node-role.kubernetes.io/control-plane": ""}),
    ],
)
def test_node_cannot_take_the_place_of_a_listed_or_control_plane_host(hostile: NodePart) -> None:
    assert workers(hostile) == []


@pytest.mark.parametrize("pool", ["control-plane", "etcd", "../x", "-x", ""])
def test_label_cannot_select_a_reserved_or_invalid_pool(pool: str) -> None:
    assert workers(node("a", pool=pool))[0].pool == "default"


def test_worker_from_the_api_is_not_matched_to_another_node_by_address() -> None:
    assert hosts_of([node("evil")], workers(node("deleted"))) == {"evil": ""}


def test_alias_of_a_node_cannot_use_that_nodes_host() -> None:
    _, alias = workers(node("a"), node("a.evil", machine="id-of-a"))
    assert identity_mismatch(alias, "machine-id id-of-a\nname a\nend\n")


def impostors(state: ClusterState, settings: Config, node: Node) -> list[str]:
    state = replace(state, nodes=(*state.nodes, node))
    facts = checks.Facts(state=state, target=Target(kubernetes="1.37.0"), config=settings)
    blockers = (f for f in checks.run(facts) if f.severity is Severity.BLOCKER)
    return [f.message for f in blockers if f.code == "PAWL-N017"]


@pytest.mark.parametrize("name", ["etcd-1", "cp-1"])
def test_node_cannot_take_the_name_of_a_host_without_a_kubelet(name: str) -> None:
    state = cluster()
    (message,) = impostors(state, config(state), Node(name=name, host=name))
    assert message.endswith("has no kubelet.")


@pytest.mark.parametrize(("machine_id", "is_refused"), [("real", False), ("guess", True)])
def test_node_on_an_etcd_host_must_have_its_machine_id(machine_id: str, is_refused: bool) -> None:
    kubelet = Installed(component="kubelet", running_version="1.36.0", state="up")
    etcd = Host(
        name="e",
        address="e",
        roles=("etcd",),
        reachable=True,
        machine_id="real",
        installed=(kubelet,),
    )
    state, node = cluster(), Node(name="e", host="e", machine_id=machine_id)
    assert bool(impostors(replace(state, hosts=(etcd,)), config(state), node)) is is_refused


def test_etcd_host_that_runs_the_node_only_lacks_the_worker_role() -> None:
    etcd = Host(name="e", address="e", roles=("etcd",), reachable=True, machine_id="real")
    state, node = cluster(), Node(name="e", host="e", machine_id="real")
    (message,) = impostors(replace(state, hosts=(etcd,)), config(state), node)
    assert "lacks the worker role" in message


def test_node_cannot_take_the_name_of_a_host_whose_node_has_another_name() -> None:
    state = cluster(control_plane_nodes=True)
    state = replace(state, nodes=(Node(name="ip-1", host="cp-1"),))
    (message,) = impostors(state, replace(config(state), hosts=LISTED), Node(name="cp-1"))
    assert "runs the node ip-1" in message


def test_unlisted_machine_without_a_kubelet_is_not_a_worker() -> None:
    """Cloned machines share a machine ID, so such a machine can pass the identity check."""
    state = cluster()
    settings = replace(config(state), workers=WorkersConfig(from_api=True))
    mail = Host(name="mail", address="10.0.9.9", roles=("worker",), reachable=True)
    state = replace(state, hosts=(*state.hosts, mail))
    assert len(impostors(state, settings, Node(name="mail", host="mail"))) == 1


@pytest.mark.parametrize(("address", "is_refused"), [("a", False), ("rebind.example", True)])
def test_kubelet_cannot_choose_a_dns_name_as_its_address(address: str, is_refused: bool) -> None:
    (worker,) = workers(node("a", address))
    assert bool(identity_mismatch(worker, "machine-id id-of-a\nname a\nend\n")) is is_refused


class RejectingReader:
    async def read(self, host: HostConfig, known: Host | None = None) -> Host:
        raise Unreachable("its machine ID differs")


def test_address_that_fails_verification_is_neither_trusted_nor_silenced() -> None:
    inventory = Inventory(LISTED[:1])
    inventory.set_api_hosts(workers(node("a", "192.0.2.66"), node("b", "192.0.2.67")))
    inventory.verified["a"] = "10.0.1.1"
    ports: dict[str, Any] = dict.fromkeys(("etcd", "kube", "balancer"))
    ports["hosts"] = RejectingReader()

    async def observe() -> ClusterState:
        observer = LiveObserver(
            config(cluster()), inventory=inventory, clock=VirtualClock(), **ports
        )
        return await observer.refresh(ClusterState(cluster="c", taken_at=0.0), parts=frozenset())

    state = run_virtual(observe())
    assert [host.trusted_address for host in state.hosts] == ["10.0.0.1", "10.0.1.1", ""]
    assert with_addresses(state, {"a", "b"}) == {"a", "b", "10.0.1.1"}
