"""Upgrades of kubeadm clusters from 1.24 on."""

import pytest

from pawl.core.model.actions import SyncKubeadmConfig, UpgradeAddOns
from pawl.core.model.errors import Refused
from pawl.core.model.facts.add_ons import KUBE_PROXY, release_of
from pawl.core.model.plan import Target
from pawl.core.rules.kubeadm_migrations import CONTROL_PLANE_TAINT, MASTER_TAINT
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, run_plan, versions, virtual

RELEASES = {f"1.{minor}": f"1.{minor}.3" for minor in range(25, 37)}


def old_cluster(version: str) -> SimCluster:
    return SimCluster(kubeadm=True, elections=None, kubernetes=version, workers=2)


@pytest.mark.parametrize(
    ("source", "target", "kubeadm_runs"),
    [
        ("1.24.3", "1.24.17", ["1.24.17"]),
        ("1.24.3", "1.25.3", ["1.25.3"]),
        ("1.30.14", "1.31.14", ["1.31.14"]),
        ("1.24.3", "1.27.3", ["1.26.3", "1.27.3"]),
        ("1.28.3", "1.33.3", ["1.31.3", "1.33.3"]),
    ],
)
def test_old_cluster_is_upgraded(source: str, target: str, kubeadm_runs: list[str]) -> None:
    @virtual
    async def scenario() -> None:
        cluster = old_cluster(source)
        plan = build_plan(cluster, Target(kubernetes=target), releases=RELEASES)
        updates = [s.action for s in plan.steps if isinstance(s.action, SyncKubeadmConfig)]
        assert [update.target for update in updates if update.host] == kubeadm_runs
        result = await run_plan(cluster, plan)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        assert versions(cluster)["kubelet"] == versions(cluster)["kube-apiserver"] == {target}
        assert release_of(cluster.state().add_on(KUBE_PROXY)) == target

    scenario()


@virtual
async def test_kubelet_that_does_not_start_is_rolled_back() -> None:
    cluster = old_cluster("1.24.3")
    cluster.world.never_ready.add(("kubelet", "1.25.3"))
    result = await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.25.3")))
    assert (result.outcome, cluster.world.violations) == ("failed", [])
    nodes = {(n.kubelet, n.ready, n.unschedulable) for n in cluster.state().nodes}
    assert nodes == {("1.24.3", True, False)}


@virtual
async def test_master_taint_is_removed_only_if_its_successor_is_present() -> None:
    cluster = old_cluster("1.24.3")
    cluster.world.nodes["cp-1"].taints = [MASTER_TAINT, CONTROL_PLANE_TAINT]
    cluster.world.nodes["cp-2"].taints = [MASTER_TAINT]
    plan = build_plan(cluster, Target(kubernetes="1.26.3"), releases=RELEASES)
    announced = [(c.subject, c.diff) for c in plan.changes or () if c.subject.startswith("Node/")]
    assert announced == [("Node/cp-1", (f"- spec.taints[]: {MASTER_TAINT.key}",))]
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    taints = {node.name: node.taints for node in cluster.state().nodes}
    assert (taints["cp-1"], taints["cp-2"]) == ((CONTROL_PLANE_TAINT,), (MASTER_TAINT,))


@virtual
async def test_frozen_registry_is_a_warning_and_later_rollbacks_do_not_use_it() -> None:
    cluster = old_cluster("1.24.3")
    cluster.world.add_ons[KUBE_PROXY].images = (("kube-proxy", "k8s.gcr.io/kube-proxy:v1.24.3"),)
    plan = build_plan(cluster, Target(kubernetes="1.27.3"), releases=RELEASES)
    assert [f.is_blocking for f in plan.findings if f.code == "PAWL-H033"] == [False]
    upgrades = [s.action for s in plan.steps if isinstance(s.action, UpgradeAddOns)]
    assert [upgrade.old[KUBE_PROXY][0][1] for upgrade in upgrades] == [
        "k8s.gcr.io/kube-proxy:v1.24.3",
        "registry.k8s.io/kube-proxy:v1.26.3",
    ]


@pytest.mark.parametrize("kubeadm", [True, False])
def test_cluster_older_than_1_24_gets_one_finding(kubeadm: bool) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=kubeadm, elections=None, kubernetes="1.23.17")
        with pytest.raises(Refused) as refused:
            build_plan(cluster, Target(kubernetes="1.26.3"))
        assert [reason.split()[0] for reason in refused.value.reasons] == ["PAWL-H032"]

    scenario()
