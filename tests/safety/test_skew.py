"""Each rule of the version skew policy, and the effect of emulation."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, Version
from pawl.core.rules import skew
from support.cluster_states import cluster


def with_api(*versions: tuple[str, str]) -> ClusterState:
    """Return a cluster whose API servers run the given (version, emulated minor) pairs."""
    s = cluster(control_planes=len(versions), workers=1)
    servers = tuple(
        replace(a, version=v, emulation_version=e or None)
        for a, (v, e) in zip(s.api_servers, versions, strict=True)
    )
    return replace(s, api_servers=servers)


def with_node(state: ClusterState, kubelet: str, proxy: str | None = None) -> ClusterState:
    nodes = tuple(replace(n, kubelet=kubelet, kube_proxy=proxy) for n in state.nodes)
    return replace(state, nodes=nodes)


def with_controllers(state: ClusterState, version: str) -> ClusterState:
    return replace(state, controllers=tuple(replace(c, version=version) for c in state.controllers))


def test_emulating_api_server_counts_as_what_it_emulates() -> None:
    state = with_api(("1.37.0", "1.36"), ("1.37.0", "1.36"))
    assert skew.api_range(state) == (Minor(1, 36), Minor(1, 36))
    assert skew.skew_violations(with_controllers(state, "1.37.0"))
    assert not skew.skew_violations(with_controllers(state, "1.36.0"))


def test_emulation_is_read_from_the_flag_before_1_33() -> None:
    state = with_api(("1.32.0", ""))
    for host in state.hosts:
        flags = ("--emulated-version=kube=1.31",)
        state = edits.installed(state, host.name, "kube-apiserver", flags=flags)
    assert skew.api_range(state) == (Minor(1, 31), Minor(1, 31))


@pytest.mark.parametrize(
    ("one", "other", "fine"), [("1.36.0", "1.37.0", True), ("1.35.0", "1.37.0", False)]
)
def test_api_servers_may_differ_by_one_minor(one: str, other: str, fine: bool) -> None:
    state = with_api((one, ""), (other, ""))
    state = with_node(with_controllers(state, one), one)
    assert any("API servers span" in b for b in skew.skew_violations(state)) is not fine


@pytest.mark.parametrize(
    ("controller", "servers", "fine"),
    [
        ("1.36.0", ("1.36.0", "1.37.0"), True),
        ("1.37.0", ("1.36.0", "1.37.0"), False),
        ("1.37.0", ("1.37.0", "1.37.0"), True),
        ("1.36.0", ("1.37.0", "1.37.0"), True),
        ("1.35.0", ("1.36.0", "1.37.0"), False),
    ],
)
def test_controller_skew_is_checked(controller: str, servers: tuple[str, ...], fine: bool) -> None:
    state = with_node(with_api(*((v, "") for v in servers)), "1.36.0")
    assert (not skew.skew_violations(with_controllers(state, controller))) is fine


@pytest.mark.parametrize("component", ["kubelet", "kube-scheduler"])
def test_client_of_only_the_local_api_server_is_checked_against_it(component: str) -> None:
    old = with_node(with_controllers(with_api(("1.37.0", ""), ("1.36.0", "")), "1.36.0"), "1.36.0")
    host = old.api_servers[0].host
    new = edits.controller(old, component, host, version="1.37.0")
    if component == "kubelet":
        new = replace(old, nodes=(replace(old.nodes[0], host=host, kubelet="1.37.0"),))
    assert skew.skew_violations(new)
    for address, fine in ((old.host(host).address, True), ("198.18.9.9", False)):  # type: ignore[union-attr]
        endpoints = {component: f"https://{address}:6443"}
        assert (not skew.skew_violations(edits.host(new, host, api_server_urls=endpoints))) is fine


@pytest.mark.parametrize(
    ("kubelet", "server", "fine"),
    [
        ("1.37.0", "1.36.0", False),
        ("1.36.0", "1.36.0", True),
        ("1.33.0", "1.36.0", True),
        ("1.32.0", "1.36.0", False),
        ("1.25.0", "1.28.0", True),
        ("1.24.0", "1.26.0", True),
        ("1.24.0", "1.27.0", False),
    ],
)
def test_kubelet_skew_is_checked(kubelet: str, server: str, fine: bool) -> None:
    state = with_controllers(with_api((server, "")), server)
    assert (not skew.skew_violations(with_node(state, kubelet))) is fine


@pytest.mark.parametrize(
    ("proxy", "kubelet", "fine"),
    [("1.33.0", "1.36.0", True), ("1.36.0", "1.33.0", True), ("1.37.0", "1.36.0", False)],
)
def test_kube_proxy_skew_is_checked(proxy: str, kubelet: str, fine: bool) -> None:
    state = with_api(("1.36.0", ""))
    assert (not skew.skew_violations(with_node(state, kubelet, proxy))) is fine


@pytest.mark.parametrize(
    ("target", "minor", "offered"),
    [
        ("1.37.0", Minor(1, 36), True),
        ("1.37.0", Minor(1, 34), True),
        ("1.37.0", Minor(1, 33), False),
        ("1.32.0", Minor(1, 31), True),
        ("1.31.0", Minor(1, 30), False),
        ("1.37.0", Minor(1, 37), False),
    ],
)
def test_emulation_range_depends_on_the_binary(target: str, minor: Minor, offered: bool) -> None:
    assert skew.can_emulate(Version.parse(target), minor) is offered


@pytest.mark.parametrize(("port", "is_local"), [(6443, True), (8443, False)])
def test_local_load_balancer_is_not_a_local_api_server(port: int, is_local: bool) -> None:
    state = edits.installed(cluster(), "cp-1", "kube-apiserver", pod=True)
    own = {h.name: h.address for h in state.hosts}["cp-1"]
    state = edits.host(state, "cp-1", api_server_urls={"kubelet": f"https://{own}:{port}"})
    assert skew.uses_local_api_server("cp-1", "kubelet", state) is is_local


def test_only_api_server_is_the_local_one_of_its_controllers_but_not_of_other_hosts() -> None:
    assert skew.dependent_controllers("cp-1", cluster()) == []
    assert len(skew.dependent_controllers("cp-1", cluster(control_planes=1))) == 2
    assert not skew.uses_local_api_server("worker-1", "kubelet", cluster())
    assert not skew.uses_local_api_server("cp-1", "kubelet", replace(cluster(), hosts=()))


@pytest.mark.parametrize(
    ("proxy", "kubelet", "fine"),
    [
        ("1.33.0", "1.36.0", True),
        ("1.32.0", "1.36.0", False),
        ("1.27.0", "1.24.0", False),
        ("0.36.0", "1.36.0", False),
    ],
)
def test_kube_proxy_is_compared_with_its_kubelet(proxy: str, kubelet: str, fine: bool) -> None:
    found = skew.skew_violations(with_node(cluster(), kubelet, proxy))
    assert any("away from its kubelet" in each for each in found) is not fine


def test_unknown_versions_are_skipped_and_equal_violations_can_be_grouped() -> None:
    state = with_node(cluster(), "1.37.0")
    assert len(skew.skew_violations(state)) == 3
    assert len(skew.skew_violations(state, grouped=True)) == 1
    assert skew.skew_violations(replace(state, api_servers=())) == ()
    assert skew.skew_violations(edits.node(cluster(), "worker-1", kubelet=None)) == ()


@pytest.mark.parametrize(
    ("kubelet", "expected"), [("1.36.0", []), ("1.37.0", ["worker-1"]), ("1.38.0", []), ("", [])]
)
def test_kubelet_between_the_emulated_version_and_the_binary_is_recognized(
    kubelet: str, expected: list[str]
) -> None:
    state = with_api(("1.37.0", "1.36"), ("1.38.0", ""))
    assert skew.nodes_ahead_of_emulation(with_node(state, kubelet)) == expected


def test_machine_of_a_group_is_compared_only_with_its_own_api_server() -> None:
    state = with_node(with_api(("1.37.0", ""), ("1.36.0", "")), "1.36.0")
    state = edits.controller(state, "kube-scheduler", "cp-1", version="1.37.0")
    assert "newer than the oldest" in "".join(skew.skew_violations(state))
    assert skew.skew_violations(edits.host(state, "cp-1", group="g")) == ()


def test_messages_name_the_violated_rule() -> None:
    wide = with_controllers(with_api(("1.37.0", ""), ("1.35.0", "")), "1.35.0")
    assert "older than the newest API server (1.37)" in skew.skew_violations(wide)[1]
    state = edits.node(cluster(), "worker-1", kubelet=None, kube_proxy="1.37.0")
    assert skew.skew_violations(state)[0].startswith("kube-proxy of node worker-1 is 1.37, newer")
    assert skew.nodes_ahead_of_emulation(edits.api_server_down(cluster(), "cp-1")) == []
    unreadable = edits.api_server(cluster(), "cp-1", version="1.x", emulation_version="1.35")
    assert skew.nodes_ahead_of_emulation(unreadable) == []


def test_own_address_is_the_local_api_server_of_a_systemd_unit_on_any_port() -> None:
    own = {h.name: h.address for h in cluster().hosts}["cp-1"]
    state = edits.host(cluster(), "cp-1", api_server_urls={"kube-scheduler": f"https://{own}:8443"})
    assert skew.dependent_controllers("cp-1", state) == ["kube-scheduler"]
    assert skew.dependent_controllers("cp-1", edits.host(cluster(), "cp-1", address="")) == []


def test_unknown_hosts_and_controller_versions_are_skipped() -> None:
    state = edits.controller(cluster(), "kube-scheduler", "cp-1", version=None)
    assert skew.skew_violations(replace(state, hosts=())) == ()


def test_node_without_a_host_is_matched_with_its_api_server_by_name() -> None:
    state = edits.host(with_api(("1.37.0", ""), ("1.36.0", "")), "cp-1", group="g")
    node = replace(state.nodes[0], name="cp-1", host="", kubelet="1.37.0", kube_proxy=None)
    assert skew.skew_violations(replace(state, nodes=(node,))) == ()


def test_kubelet_is_ahead_if_any_api_server_emulates_an_older_version() -> None:
    state = with_node(with_api(("1.37.0", "1.36"), ("1.36.0", "1.35")), "1.37.0")
    assert skew.nodes_ahead_of_emulation(state) == ["worker-1"]
