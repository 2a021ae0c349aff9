"""Separate etcd clusters need their own backup, and must not get a new binary unnoticed."""

import pytest
from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.preflight import checks
from pawl.core.preflight.checks.etcd_clusters import backups_before_finalization, shared_etcd_binary
from support.cluster_states import cluster, config

MAIN = "--etcd-servers=https://192.0.2.1:2379,https://192.0.2.2:2379"
BESIDE, ELSEWHERE = "https://192.0.2.1:2383;https://192.0.2.2:2383", "https://192.0.2.9:2379"
MINOR = Target(kubernetes="1.37.0")


def with_overrides(*overrides: str) -> ClusterState:
    """Return a cluster in which only the last API server has the overrides."""
    state = cluster()
    flags = (MAIN, *(f"--etcd-servers-overrides={each}" for each in overrides))
    host = state.host(state.api_servers[-1].host)
    assert host is not None
    installed = tuple(
        replace(each, flags=flags) if each.component == "kube-apiserver" else each
        for each in host.installed
    )
    hosts = (replace(h, installed=installed) if h is host else h for h in state.hosts)
    return replace(state, hosts=tuple(hosts))


def unsaved(state: ClusterState, target: Target = MINOR) -> list[str]:
    found = backups_before_finalization(checks.Facts(state, target, config(state)))
    return [each.subject for each in found if each.is_blocking]


@pytest.mark.parametrize(
    ("overrides", "resources"),
    [
        ([], []),
        ([""], []),
        ([f"/events#{BESIDE}"], []),
        ([f"events.k8s.io/events#{BESIDE},coordination.k8s.io/leases#{ELSEWHERE}"], []),
        (["/pods#https://192.0.2.2:2379"], []),
        ([f"/events#{BESIDE},/pods#{BESIDE}"], ["pods"]),
        ([f"/secrets#{ELSEWHERE}", f"/events#{BESIDE}"], ["secrets"]),
        ([f"apps/deployments#{ELSEWHERE}"], ["deployments.apps"]),
        ([f"shop.example/events#{ELSEWHERE}"], ["events.shop.example"]),
    ],
)
def test_finalization_needs_a_backup_of_every_lasting_resource(
    overrides: list[str], resources: list[str]
) -> None:
    assert unsaved(with_overrides(*overrides)) == [f"etcd for {name}" for name in resources]


@pytest.mark.parametrize(
    ("target", "is_blocked"),
    [
        (MINOR, True),
        (replace(MINOR, only=("control-plane",)), True),
        (replace(MINOR, only=("nodes",)), False),
        (Target(kubernetes="1.36.9"), False),
    ],
)
def test_only_a_finalization_needs_access_to_etcd(target: Target, is_blocked: bool) -> None:
    state = replace(cluster(), members=(), etcd_access=False)
    assert unsaved(state, target) == ["etcd"] * is_blocked


@pytest.mark.parametrize(
    ("urls", "etcd", "layout", "codes"),
    [
        (BESIDE, "3.6.14", LayoutConfig(), ["PAWL-E043"]),
        (BESIDE, "3.5.99", LayoutConfig(), ["PAWL-E043"]),
        (BESIDE, "3.4.37", LayoutConfig(), ["PAWL-E043"]),
        (BESIDE, "3.7.0", LayoutConfig(), [Code.INVALID_TARGET]),
        (BESIDE, cluster().members[0].version, LayoutConfig(), []),
        (BESIDE, "", LayoutConfig(), []),
        (BESIDE, "3.6.14", LayoutConfig(kind="kubeadm"), []),
        (ELSEWHERE, "3.6.14", LayoutConfig(), []),
    ],
)
def test_second_cluster_on_the_same_hosts_blocks_a_new_binary(
    urls: str, etcd: str, layout: LayoutConfig, codes: list[str]
) -> None:
    state = with_overrides(f"/events#{urls}")
    facts = checks.Facts(state, replace(MINOR, etcd=etcd), replace(config(state), layout=layout))
    assert [each.code for each in shared_etcd_binary(facts) if each.is_blocking] == codes
