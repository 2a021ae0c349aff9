"""Observing installed components, regardless of their systemd unit names."""

import msgspec
import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts.reader import parse
from pawl.core.adapters.observer.controllers import controllers_of
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.facts.cluster import Host, Installed, Node, ProcessState
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from support.cluster_states import cluster, config
from support.sim.checksums import plan_with_checksums

UP = Target(kubernetes="1.37.0", etcd="3.6.14")
OWN = "ip-10-0-0-11"
CP = HostConfig(name="cp-1", address="198.18.0.1", roles=("control-plane",))


def parsed_host(layout: LayoutConfig, active: str = "active", version: str = "1.36.0") -> Host:
    """Return a control plane host parsed from simulated inspection output."""
    lines = [
        line
        for c in CONTROLLERS[:2]
        for line in (
            f"current\t{layout.root}/{c}\t{version}",
            f"unit\t{layout.unit_of(c)}\t{active}\t0\t7\t{layout.root}/{c}/{version}/{c}",
        )
    ]
    return parse(CP, "\n".join(lines), layout, 1.0, 2.0)


@pytest.mark.parametrize("unit", ["{component}.service", "k8s-{component}.service"])
def test_planning_works_with_any_unit_naming(unit: str) -> None:
    layout = LayoutConfig(unit=unit)
    host = parsed_host(layout)
    assert (
        host.component("kube-scheduler").logs == f"journalctl -u {layout.unit_of('kube-scheduler')}"
    )
    state = cluster()
    read = controllers_of([host], {})
    assert [(c.version, c.healthy) for c in read] == [("1.36.0", True)] * 2
    others = tuple(c for c in state.controllers if c.host != "cp-1")
    state = replace(state, controllers=(*read, *others))
    conf = replace(config(state), layout=layout)
    assert [f for f in plan_with_checksums(state, UP, conf).findings if f.code == "PAWL-C007"] == []


@pytest.mark.parametrize(
    ("active", "state"),
    [
        ("active", "up"),
        ("reloading", "up"),
        ("activating", "starting"),
        ("deactivating", "stopping"),
        ("inactive", "down"),
        ("failed", "failed"),
        ("a state of some later systemd", "down"),
    ],
)
def test_states_are_the_same_for_every_runtime(active: str, state: ProcessState) -> None:
    assert parsed_host(LayoutConfig(), active).component("kube-scheduler").state == state


def test_missing_component_has_empty_facts() -> None:
    host = parsed_host(LayoutConfig())
    assert {i.component for i in host.installed} == set(CONTROLLERS[:2])
    assert host.component("etcd") == Installed(component="etcd")
    assert cluster().installed("nowhere", "etcd") == Installed(component="etcd")
    assert msgspec.json.encode(host.component("etcd")) == b'{"component":"etcd"}'


def test_unknown_component_is_ignored() -> None:
    text = "current\t/opt/pawl/rm -rf\t1.0.0\nsums\tx\t1\ta  b\nstaged\ty\t1"
    assert parse(CP, text, LayoutConfig(), 1.0, 2.0).installed == ()


@pytest.mark.parametrize(
    ("name", "node", "holder", "leads"),
    [
        ("cp-1", "", "cp-1_7c", True),
        ("cp-1.example.com", "", "cp-1.example.com_7c", True),
        ("cp-1", "", "cp-1.example.com_7c", True),
        ("cp-1.example.com", "", "CP-1_7c", True),
        ("cp-1", "ip-10-0-0-7.ec2.internal", "ip-10-0-0-7.ec2.internal_7c", True),
        ("cp-1.eu.example.com", "", "cp-1.us.example.com_7c", False),
        ("cp-1", "", "cp-10_7c", False),
        ("cp-1", "", "", False),
    ],
)
def test_leader_is_identified_despite_differing_host_and_node_names(
    name: str, node: str, holder: str, leads: bool
) -> None:
    host = replace(parsed_host(LayoutConfig()), name=name)
    nodes = [Node(name=node, host=name)] if node else []
    [_, scheduler] = controllers_of([host], {"kube-scheduler": holder}, nodes)
    assert scheduler.leader is leads


@pytest.mark.parametrize(("other", "leads"), [("ip-10-0-0-12", [True, False]), (OWN, [False] * 2)])
def test_leader_is_matched_by_hostname_only_if_it_is_unique(other: str, leads: list[bool]) -> None:
    """Cloned machines can all have the same hostname."""
    hosts = [
        parse(replace(CP, name=name), f"hostname\t{own}\nkubelet\t", LayoutConfig(), 1.0, 2.0)
        for name, own in (("cp-1", OWN), ("cp-2", other))
    ]
    hosts = [replace(host, installed=parsed_host(LayoutConfig()).installed) for host in hosts]
    read = controllers_of(hosts, {"kube-scheduler": f"{OWN}_7c"})
    assert [c.leader for c in read if c.component == "kube-scheduler"] == leads
