"""Tests of add-on upgrades in full runs, both for kubeadm's add-ons and for those in pawl.yaml."""

from contextlib import suppress
from itertools import count, groupby

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan as compute_plan
from pawl.app.rollback import plan_node_rollback
from pawl.core.model.errors import Refused
from pawl.core.model.facts.add_ons import KUBE_PROXY, at_release, name_of, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.planning import render
from pawl.simulator import dry_run
from pawl.simulator.cluster import SimCluster
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.virtual import run_virtual
from support.sim.add_ons import CILIUM, INGRESS, OLD, with_add_ons
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    build_plan,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import planned_rollback, roll_back

TARGET = Target(kubernetes="1.37.0")


def small_cluster(*own: AddOnConfig) -> SimCluster:
    cluster = SimCluster(kubeadm=True, elections=None, etcd=1, control_planes=1, workers=2)
    return with_add_ons(cluster, *own)


def releases(cluster: SimCluster) -> dict[str, str]:
    return {name_of(a.workload): release_of(a) for a in cluster.state().add_ons}


def install_step_ids(plan: Plan) -> list[str]:
    return [s.id for s in plan.steps if s.action.kind == "install-add-on"]


@virtual
async def test_each_add_on_is_installed_once_and_in_order_despite_crashes() -> None:
    cluster, crash_hook = small_cluster(CILIUM, INGRESS), CrashAtEachEffect()
    plan = build_plan(cluster, TARGET)
    ids = [s.id for s in plan.steps]
    assert ids[1] == "images/1.37.0/stage"
    assert ids[2:4] == ["add-ons/cilium-1.18.3/install", "add-ons/cilium-1.18.3/soak"]
    assert ids[-3:-1] == ["add-ons/ingress-2.0.0/install", "add-ons/ingress-2.0.0/soak"]
    for process in count():
        with suppress(Crash):
            result = await run_plan(cluster, plan, hook=crash_hook, holder=f"process-{process}")
            break
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert [c.target for c in cluster.world.changes if c.verb == "install-add-on"] == [
        f"{CILIUM.workload} 1.18.3",
        f"{INGRESS.workload} 2.0.0",
    ]
    assert install_step_ids(build_plan(cluster, TARGET)) == []


@virtual
async def test_plan_shows_the_install_command_and_ordered_steps() -> None:
    plan = build_plan(small_cluster(CILIUM, INGRESS), TARGET)
    text = render.text(plan)
    assert "cilium 1.17.9 -> 1.18.3, ingress 1.17.9 -> 2.0.0" in text
    assert "helm upgrade cilium cilium/cilium --version=1.18.3" in text
    for number, step in enumerate(plan.steps, 1):
        assert f"{number:>4}. {step.id}" in text


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (replace(TARGET, only=("control-plane",)), ["cilium-1.18.3"]),
        (replace(TARGET, only=("control-plane", "nodes"), pool="default"), ["cilium-1.18.3"]),
        (Target(kubernetes="1.36.0", only=("nodes",)), ["ingress-2.0.0"]),
        (Target(kubernetes="1.36.0"), ["cilium-1.18.3", "ingress-2.0.0"]),
        (Target(etcd="3.6.14"), []),
    ],
)
def test_partial_upgrade_includes_only_the_matching_add_ons(
    target: Target, expected: list[str]
) -> None:
    async def scenario() -> Plan:
        return build_plan(small_cluster(CILIUM, INGRESS), target)

    assert [step.split("/")[1] for step in install_step_ids(run_virtual(scenario()))] == expected


@virtual
async def test_add_on_newer_than_the_target_is_never_downgraded() -> None:
    assert (
        install_step_ids(build_plan(small_cluster(replace(CILIUM, version="1.16.0")), TARGET)) == []
    )
    cluster = small_cluster(CILIUM)
    plan, cilium = build_plan(cluster, TARGET), cluster.world.add_ons[CILIUM.workload]
    cilium.images = at_release(cilium.images, "1.19.0")
    result = await run_plan(cluster, plan)
    assert "cilium runs 1.19.0, but the plan changes it from 1.17.9 to 1.18.3" in result.why
    assert (result.outcome, releases(cluster)["cilium"]) == ("failed", "1.19.0")


@pytest.mark.parametrize("unknown", [OLD, "1.18.3"])
def test_add_on_is_unchanged_unless_both_releases_are_installable(unknown: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = small_cluster(CILIUM)
        cluster.world.add_ons[CILIUM.workload].unknown.add(unknown)
        plan = build_plan(cluster, TARGET)
        assert (await run_plan(cluster, plan)).outcome == "failed"
        assert releases(cluster)["cilium"] == OLD
        cluster.world.add_ons[CILIUM.workload].unknown.clear()
        resume(cluster)
        assert (await run_plan(cluster, plan)).outcome == "done"

    scenario()


@virtual
async def test_install_command_must_match_between_plan_and_config() -> None:
    cluster = small_cluster(CILIUM)
    plan = build_plan(cluster, TARGET)
    other = replace(CILIUM, install=("./other", "{version}"))
    cluster.config = replace(cluster.config, add_ons=(other,))
    result = await run_plan(cluster, plan)
    assert "differs from the approved one" in result.why
    assert releases(cluster)["cilium"] == OLD


@virtual
async def test_unhealthy_cni_fails_the_run_and_can_be_rolled_back() -> None:
    cluster = small_cluster(CILIUM)
    cluster.world.add_ons[CILIUM.workload].broken.add("1.18.3")
    result = await run_plan(cluster, build_plan(cluster, TARGET))
    assert result.outcome == "failed"
    assert "A rollback is available: cilium is rolled back to 1.17.9" in result.why
    assert versions(cluster)["kube-apiserver"] == {"1.36.0"}
    assert "PAWL-N012" in {f.code for f in build_plan(cluster, TARGET).findings}
    await roll_back(cluster)
    assert releases(cluster)["cilium"] == OLD


@virtual
async def test_kubeadm_add_ons_can_be_rolled_back_and_upgraded_again() -> None:
    cluster = small_cluster()
    before = releases(cluster)
    cluster.world.add_ons[KUBE_PROXY].broken.add("1.37.0")
    assert (await run_plan(cluster, build_plan(cluster, TARGET))).outcome == "failed"
    back = await roll_back(cluster, only=("add-ons",))
    assert "kube-proxy -> 1.36.0, coredns -> 1.14.2" in render.describe_target(back)
    assert releases(cluster) == before
    cluster.world.add_ons[KUBE_PROXY].broken.clear()
    assert (await run_plan(cluster, build_plan(cluster, TARGET), run="run-2")).outcome == "done"
    assert releases(cluster)["kube-proxy"] == "1.37.0"


@virtual
async def test_outdated_kube_proxy_is_upgraded_alone() -> None:
    cluster = small_cluster()
    proxy = cluster.world.add_ons[KUBE_PROXY]
    proxy.images = at_release(proxy.images, "1.35.0")
    plan = await compute_plan(cluster.session(), Goal(kubernetes="1.36.0"))
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert releases(cluster)["kube-proxy"] == "1.36.0"


@virtual
async def test_kube_proxy_rolls_back_one_round_after_two_node_upgrades() -> None:
    """Nodes on 1.33 are first upgraded at 1.36."""
    cluster = SimCluster(kubeadm=True, elections=None, workers=1, kubernetes="1.33.0")
    between = {f"1.{minor}": f"1.{minor}.0" for minor in (34, 35, 36)}
    assert (
        await run_plan(cluster, build_plan(cluster, TARGET, releases=between))
    ).outcome == "done"
    await roll_back(cluster)
    assert releases(cluster) == {"coredns": KUBEADM_COREDNS[Minor(1, 36)], "kube-proxy": "1.36.0"}


@virtual
async def test_node_rollback_includes_kubeadm_workers() -> None:
    """The node phase of the plan starts with the add-on steps."""
    cluster = small_cluster()
    assert (await run_plan(cluster, build_plan(cluster, TARGET))).outcome == "done"
    session = cluster.session("back")
    back = await plan_node_rollback(session, RUN)
    assert {s.action.node for s in back.steps} == {"", "worker-1", "worker-2"}


@virtual
async def test_node_rollback_reverts_only_the_last_add_on() -> None:
    cluster = small_cluster(INGRESS)
    assert (await run_plan(cluster, build_plan(cluster, TARGET))).outcome == "done"
    session = cluster.session("back")
    back = await plan_node_rollback(session, RUN)
    assert [s.id for s in back.steps] == [
        f"rollback/add-ons/ingress-{OLD}/install",
        "rollback/verify",
    ]


@virtual
async def test_plan_rejects_add_ons_that_cannot_be_upgraded() -> None:
    cluster = small_cluster(CILIUM, INGRESS, replace(CILIUM, workload="dns/DaemonSet/cache"))
    add_ons = cluster.world.add_ons
    add_ons[CILIUM.workload].complete_at = float("inf")
    add_ons[INGRESS.workload].images = (("main", "example.org/ingress:latest"),)
    del add_ons["dns/DaemonSet/cache"]
    with pytest.raises(Refused) as refused:
        build_plan(cluster, TARGET)
    for expected_text in (
        "is not rolled out (0 of 3",
        "tag that is not a version",
        "is not in the cluster",
    ):
        assert expected_text in str(refused.value)


def test_dry_run_lists_the_add_on_installation() -> None:
    async def seen() -> tuple[Plan, ClusterState, Config]:
        cluster = small_cluster(CILIUM)
        return build_plan(cluster, TARGET), cluster.state(), cluster.config

    result, changes, _ = dry_run.simulate_run(*run_virtual(seen()))
    assert result.outcome == "done", result.why
    first = next(change for change in changes if change.verb != "stage")
    assert first.identity == ("install-add-on", f"{CILIUM.workload} 1.18.3")


@pytest.mark.parametrize(("workers", "expected"), [(1, "worker-1 is the only worker"), (2, "none")])
def test_plan_warns_when_a_kube_proxy_upgrade_affects_the_only_worker(
    workers: int, expected: str
) -> None:
    async def scenario() -> Plan:
        return build_plan(SimCluster(kubeadm=True, workers=workers), TARGET)

    (step,) = [s for s in run_virtual(scenario()).steps if s.id == "add-ons/1.37.0/kubeadm"]
    assert step.disruption.startswith(expected)


CCM = replace(
    INGRESS,
    workload="kube-system/Pod/ccm",
    version="",
    versions={"1.36": "1.36.1", "1.37": "v1.37.1", "1.38": "1.38.0"},
)
CNI = replace(CILIUM, version="", versions={"1.36": "1.18.0", "1.37": "1.19.0"})


@virtual
async def test_add_on_versions_are_installed_once_around_each_hop() -> None:
    cluster = SimCluster(kubeadm=True, elections=None, workers=1, kubernetes="1.35.0")
    with_add_ons(cluster, CCM, CNI).world.add_ons[CCM.workload].instances = 3
    plan = build_plan(cluster, TARGET, releases={"1.36": "1.36.0"})
    steps = [s for s in plan.steps if s.phase == "control-plane" or s.id in install_step_ids(plan)]
    assert [
        name for name, _ in groupby(s.id.split("/")[1] for s in steps if "add-flags" not in s.id)
    ] == [
        *("cilium-1.18.0", "1.36.0", "ccm-1.36.1"),
        *("cilium-1.19.0", "1.37.0", "ccm-1.37.1"),
    ]
    assert render.describe_target(plan).endswith(f"cilium {OLD} -> 1.19.0, ccm {OLD} -> 1.37.1")
    for holder in ("first", "after the journal is lost"):
        cluster.journal = MemoryJournal()
        result = await run_plan(cluster, plan, holder=holder)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert sum(c.verb == "install-add-on" for c in cluster.world.changes) == 4


@virtual
async def test_missed_add_on_version_is_installed_first_and_rolled_back_last() -> None:
    cluster = small_cluster(CCM, CNI)
    policy = replace(cluster.config.policy, approvals=("control-plane-finalize",))
    cluster.config = replace(cluster.config, policy=policy)
    before = releases(cluster)
    assert (await run_plan(cluster, build_plan(cluster, TARGET), wait=False)).outcome == "paused"
    assert releases(cluster) == {**before, "ccm": "1.36.1", "cilium": "1.19.0"}
    session = cluster.session("back")
    back = await planned_rollback(session)
    names = [s.id.split("/")[2] for s in back.steps[-5:-1]]
    assert names == ["1.36.0", "cilium-1.18.0", f"cilium-{OLD}", f"ccm-{OLD}"]
    result = await run_plan(cluster, back, holder="back", run="run-back")
    assert (result.outcome, releases(cluster)) == ("done", before), result.why


@virtual
async def test_static_pod_that_does_not_return_fails_the_run() -> None:
    cluster = small_cluster(CCM)
    pods = cluster.world.add_ons[CCM.workload]
    pods.instances = 3
    plan = build_plan(cluster, TARGET)
    pods.instances = 2
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "has fewer instances than the planned 3" in result.why
