"""pawl deletes no machine whose address or flags the cluster still needs."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.model.facts.destinations import Destinations, hosts_in, hosts_in_object
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.settings.access import ApiConfig, SshConfig
from pawl.core.model.settings.config import Config
from pawl.core.rules import dependents
from pawl.core.rules.kubeadm_manifests import KubeadmConfig

OLD = Machine(id="i-1", name="i-1", address="192.0.2.1")
CONFIG = Config(cluster="c", api=ApiConfig(endpoint="https://192.0.2.100", kubeconfig="k"))
NODE = Node(name="master-1", host=OLD.name)


def server(*flags: str, number: int = 2, version: str = "1.33.4") -> Host:
    it = Installed(component="kube-apiserver", running_version=version, flags=flags)
    return Host(name=f"i-{number}", address=f"192.0.2.{number}", installed=(it,))


def blocked(*hosts: Host, config: Config = CONFIG, **found: Any) -> list[str]:
    state = ClusterState(cluster="c", taken_at=0, hosts=hosts, nodes=(NODE,))
    blockers = dependents.address_blockers(state, config, Destinations(**found), [OLD])
    return [each.subject for each in blockers]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("    server: https://192.0.2.1:6443\n", "192.0.2.1"),
        ("controlPlaneEndpoint: Master-1:6443\nkind: x", "master-1"),
        ("controlPlaneEndpoint: 192.0.2.1\nkind: x", "192.0.2.1"),
        ("https://[2001:db8::1]:2379/a", "2001:db8::1"),
        ("2001:db8::1", "2001:db8::1"),
        ("192.0.2.1", "192.0.2.1"),
        ('host = "192.0.2.1";', "192.0.2.1"),
        ("--master=192.0.2.1", "192.0.2.1"),
        ("a=192.0.2.1:2380,b=192.0.2.11:2380", "192.0.2.1 192.0.2.11"),
        ("postgresql://pawl@master-1/pawl", "master-1 pawl"),
        ("host:   192.0.2.1  # the API\nport: 1", "192.0.2.1"),
        ("host=192.0.2.1\r\nport=1\r\n", "192.0.2.1"),
        ('{"host": "192.0.2.1", "port": 1}', "192.0.2.1"),
        ("192.0.2.1:/exports", "192.0.2.1"),
        ("NO_PROXY=192.0.2.1,192.0.2.2", ""),
        ("range: 192.0.2.1-192.0.2.9", ""),
        ("certSANs:\n- 192.0.2.1\n- master-1\n", ""),
        ("localhost,192.0.2.1,192.0.2.2", ""),
        ("cidr: 192.0.2.1/24", ""),
        ("master-1", ""),
    ],
)
def test_destination_is_found_in_any_text(text: str, expected: str) -> None:
    assert hosts_in({"a": [{"b": text}, 1, None]}) == set(expected.split())


def endpoints(**fields: Any) -> dict[str, Any]:
    return {"endpoints": [{"addresses": [OLD.address], **fields}]}


@pytest.mark.parametrize(
    ("kind", "name", "content", "counts"),
    [
        ("ConfigMap", "cluster-info", {"data": {"a": "server: https://192.0.2.1:6443"}}, True),
        ("DaemonSet", "cilium", {"spec": {"env": [{"value": "192.0.2.1"}]}}, True),
        ("PersistentVolume", "files", {"spec": {"nfs": {"server": "192.0.2.1"}}}, True),
        ("PersistentVolume", "files", {"spec": {"nfs": {"server": "master-1"}}}, True),
        ("Service", "db", {"spec": {"externalName": "master-1."}}, True),
        ("Deployment", "web", {"spec": {"nodeName": "master-1"}}, False),
        ("Service", "web", {"spec": {"externalIPs": ["192.0.2.1"]}}, True),
        ("Service", "web", {"status": {"ingress": [{"ip": "192.0.2.1"}]}}, False),
        ("EndpointSlice", "etcd", endpoints(), True),
        ("EndpointSlice", "kubelet", endpoints(targetRef={"kind": "Node"}), False),
        ("EndpointSlice", "kubernetes", endpoints(), False),
    ],
)
def test_object_counts_unless_something_updates_it(
    kind: str, name: str, content: dict[str, Any], counts: bool
) -> None:
    item = {"metadata": {"namespace": "default", "name": name}, **content}
    assert blocked(uses=dict(hosts_in_object(kind, item))) == [f"{kind} default/{name}"] * counts


@pytest.mark.parametrize(
    ("host", "counts"),
    [
        (server("--etcd-servers=https://192.0.2.1:2379"), True),
        (server("--etcd-servers=https://master-1:2379,https://192.0.2.3:2379"), True),
        (server("--etcd-servers=https://192.0.2.1:2379,https://192.0.2.2:2379"), False),
        (server("--etcd-servers=https://192.0.2.1:2379,https://127.0.0.1:2379"), False),
        (server("--etcd-servers=https://192.0.2.11:2379"), False),
        (server("--etcd-servers-overrides=/a#https://192.0.2.2:1,/b#https://192.0.2.1:1"), True),
        (server("--advertise-address=192.0.2.1", number=1), False),
        (replace(server(), api_server_urls={"kubelet": "https://192.0.2.1:6443"}), True),
    ],
)
def test_setting_of_another_host_counts(host: Host, counts: bool) -> None:
    assert len(blocked(host)) == counts


def test_machine_does_not_depend_on_its_own_other_addresses() -> None:
    flags = ("--advertise-address=203.0.113.1", "--etcd-servers=https://master-1:2379")
    addresses = {NODE.name: ("203.0.113.1",)}
    assert blocked(server(*flags, number=1), node_addresses=addresses) == []
    assert len(blocked(server(*flags), node_addresses=addresses)) == 2


def test_every_name_of_the_machine_counts_in_pawl_yaml() -> None:
    api = replace(CONFIG.api, endpoint="https://203.0.113.1:6443")
    config = replace(CONFIG, api=api, ssh=SshConfig(jump="ana@master-1"))
    found = blocked(config=config, node_addresses={NODE.name: ("203.0.113.1",)})
    assert found == ["ssh.jump in pawl.yaml", "api.endpoint in pawl.yaml"]
    assert blocked(unread="forbidden") == ["unread settings"]


@pytest.mark.parametrize(
    ("machine", "group", "vanishes"),
    [
        ("i-1", {}, True),
        ("cp-1", {}, False),
        ("cp-1", {"can_surge": True}, True),
        ("cp-1", {"changes_addresses": True}, True),
    ],
)
def test_address_stays_only_if_the_successor_takes_it_over(
    machine: str, group: dict[str, bool], vanishes: bool
) -> None:
    machines = (replace(OLD, name=machine),)
    found = dependents.vanishing(Group(name="g", role="worker", size=1, machines=machines, **group))
    assert bool(found) is vanishes


@pytest.mark.parametrize(
    ("old", "new", "is_lost"),
    [
        ("--oidc-issuer-url=https://a", "--v=2", True),
        ("--oidc-issuer-url=https://a", "--oidc-issuer-url=https://b", True),
        ("--enable-admission-plugins=A,B", "--enable-admission-plugins=B", True),
        ("--enable-admission-plugins=A,B", "--enable-admission-plugins=C,B,A", False),
        ("--bind-address=192.0.2.1", "--bind-address=192.0.2.2", False),
        ("--etcd-servers=192.0.2.11,192.0.2.21", "--etcd-servers=192.0.2.21,192.0.2.11", False),
        ("--profiling", "--profiling=true", False),
        ("--emulated-version=1.32", "--v=2", False),
        ("--cloud-provider=external", "--v=2", False),
        ("--feature-gates=PodSecurity=true", "--v=2", False),
        ("--feature-gates=PodSecurity=true,Own=true", "--v=2", True),
    ],
)
def test_successor_needs_each_flag_that_its_version_accepts(
    old: str, new: str, is_lost: bool
) -> None:
    before = server(old, number=1, version="1.24.17")
    found = dependents.flags_missing_from_successor(before, server(new), kubeadm=False)
    assert [each.subject for each in found] == [f"kube-apiserver {old.split('=')[0]}"] * is_lost


@pytest.mark.parametrize(
    ("flag", "is_lost"),
    [
        ("--emulated-version=1.33", False),
        ("--coordinated-leadership-retry-period=2s", False),
        ("--feature-gates=EnvFiles=true", False),
        ("--encryption-provider-config=/a", True),
    ],
)
def test_rollback_needs_only_the_operators_flags_that_the_old_version_knows(
    flag: str, is_lost: bool
) -> None:
    upgraded = server(flag, number=1, version="1.34.3")
    found = dependents.flags_missing_from_successor(upgraded, server("--v=2"), kubeadm=False)
    assert len([*found]) == is_lost


def test_kubeadm_must_generate_each_flag_and_may_change_its_own() -> None:
    old = server("--allow-privileged=true", "--audit-log-path=/a", "--token-auth-file=/secret")
    config = KubeadmConfig(extra_args={"kube-apiserver": ("--audit-log-path=/a",)})
    new = server("--audit-log-path=/a", number=3)
    for (found,) in (
        dependents.flags_missing_from_kubeadm(old, config, "1.34.3", ""),
        dependents.flags_missing_from_successor(old, new, kubeadm=True),
    ):
        assert (found.subject, found.is_blocking) == ("kube-apiserver --token-auth-file", True)
        assert "/secret" not in found.sentence()
