"""Tests of kubeadm clusters that were changed outside pawl, and of the final verification."""

import asyncio
import re

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.decision.completion import SNAPSHOT_MAX_AGE_SECONDS
from pawl.core.model.actions import Finalization
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import StepDone
from pawl.core.model.facts.add_ons import at_release, release_of
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor
from pawl.core.planning import planner
from pawl.core.rules import coredns, invariants
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sampling import sampled
from support.sim.drill import Drill
from support.sim.group_runs import abort
from support.sim.harness import build_plan, pause, resume, run_plan, virtual
from support.sim.mixed_states import (
    NEW,
    NEW_ETCD,
    OLD,
    ApprovalTracker,
    all_versions,
    install,
    set_kubeadm_state,
    uniform_cluster,
)

TARGET = Target(kubernetes=NEW)


async def finish(cluster: SimCluster, release: str) -> Plan:
    """Upgrade with the default etcd version, and assert that nothing is left."""
    goal = Goal(kubernetes=release)
    upgrade = await plan(cluster.session(), goal)
    result = await run_plan(cluster, upgrade, listener=ApprovalTracker(cluster, upgrade))
    assert result.outcome == "done", result.why
    assert [v for v in cluster.world.violations if "newer than the oldest" not in v] == []
    expected = uniform_cluster("stacked", release, upgrade.target.etcd or NEW_ETCD)
    assert all_versions(cluster.state()) == all_versions(expected.state())
    assert [step.id for step in (await plan(cluster.session(), goal)).steps] == ["verify"]
    return upgrade


def behind_in(*parts: str) -> SimCluster:
    """Return an upgraded cluster in which these parts of kubeadm's state are still old."""
    cluster = uniform_cluster("stacked", NEW, NEW_ETCD)
    for part in parts:
        set_kubeadm_state(cluster.world, part, OLD)
    return cluster


def verification_note(cluster: SimCluster) -> str:
    return [e.note for e in cluster.journal.entries if isinstance(e, StepDone)][-1]


@pytest.mark.parametrize("leader", sampled(("cp-1", "cp-2", "cp-3"), "cp-1"))
@virtual
async def test_etcd_waits_for_approval_after_kubeadm_upgraded_the_first_node(leader: str) -> None:
    """See kubernetes-sigs/kubespray#4215."""
    cluster = uniform_cluster("stacked", "1.33.4", "3.5.21")
    for component in (*CONTROL_PLANE, "kubelet"):
        install(cluster, component, "1.34.3", "cp-1")
    install(cluster, "etcd", "3.6.5", "cp-1")
    cluster.world.kubeadm_config = "1.34.3"
    cluster.world.etcd.lead(leader)
    upgrade = await finish(cluster, "1.34.3")
    (approval,) = (s.action for s in upgrade.steps if isinstance(s.action, Finalization))
    assert approval.condition.held_back != ("cp-1",)
    assert "no online downgrade" not in approval.consequence


@pytest.mark.parametrize(("component", "release"), [("etcd", NEW_ETCD), ("kube-apiserver", NEW)])
@virtual
async def test_planner_and_simulator_detect_an_irreversible_change(
    component: str, release: str
) -> None:
    cluster, minor = uniform_cluster("stacked"), Minor.parse(release)
    install(cluster, "etcd", NEW_ETCD, "cp-2", "cp-3")
    before, cluster.world.unapproved = cluster.state(), {minor}
    install(cluster, component, release, "cp-1")
    cluster.world.settle()
    assert cluster.world.violations == [f"{minor} is in use before its approval"]
    assert invariants.committed_minors(before, cluster.state(), TARGET) == [minor]


@virtual
async def test_upgrade_is_finished_after_an_os_update_of_all_kubelets() -> None:
    cluster = uniform_cluster("stacked", "1.33.4", "3.5.21")
    install(cluster, "kubelet", "1.34.3")
    upgrade = await finish(cluster, "1.34.3")
    assert len([f for f in upgrade.findings if f.code == "PAWL-C004"]) == 1
    assert {f"{node} node 1.34.3" for node in cluster.world.nodes} <= cluster.world.configured


@pytest.mark.parametrize(
    "parts", ["kubeadm-config kube-proxy coredns", "kubeadm-config", "kube-proxy", "coredns"]
)
@virtual
async def test_upgrade_is_finished_after_kubeadm_stopped_early(parts: str) -> None:
    """See kubernetes/kubeadm#2035."""
    await finish(behind_in(*parts.split()), NEW)


@virtual
async def test_failed_kubeadm_apply_is_planned_again() -> None:
    cluster = behind_in("kubeadm-config")

    def fail(world: World) -> None:
        raise StepFailed("kubeadm failed.")

    cluster.world.on("before", "kubeadm-upgrade", f"cp-1 apply {NEW}", fail)
    assert (await run_plan(cluster, build_plan(cluster, TARGET))).outcome == "failed"
    assert f"nodes/{NEW}/kubeadm-config" in [s.id for s in build_plan(cluster, TARGET).steps]


async def interrupted_by_pawl_0_6() -> tuple[SimCluster, Plan]:
    """Return a run that stopped after `kubeadm upgrade apply` had overwritten the objects."""
    cluster = behind_in("kubeadm-config")

    def overwrite(world: World) -> None:
        world.kubeadm_config = NEW
        world.overwritten = ObjectUpdate(version=OLD, before={}, after={})
        raise StepFailed("the connection was lost.")

    cluster.world.on("before", "kubeadm-upgrade", f"cp-1 apply {NEW}", overwrite)
    upgrade = build_plan(cluster, TARGET)
    assert (await run_plan(cluster, upgrade)).outcome == "failed"
    return cluster, upgrade


@pytest.mark.parametrize(("outcome", "version"), [("done", NEW), ("aborted", OLD)])
@virtual
async def test_overwritten_objects_are_restored_by_a_resume_or_an_abort(
    outcome: str, version: str
) -> None:
    cluster, upgrade = await interrupted_by_pawl_0_6()
    if outcome == "aborted":
        await abort(cluster, upgrade)
    else:
        assert (await run_plan(cluster, upgrade)).outcome == "done"
    assert (cluster.world.overwritten, cluster.world.kubeadm_config) == (None, version)


@pytest.mark.parametrize("loss", ["", "The CRI socket is lost."])
@virtual
async def test_abort_restores_the_kubelet_files_or_reports_the_loss(loss: str) -> None:
    cluster, upgrade = await interrupted_by_pawl_0_6()
    cluster.world.rewritten_kubelets["cp-1"] = loss
    await abort(cluster, upgrade)
    assert (loss or "s configuration on cp-1.") in str(cluster.journal.entries)


@virtual
async def test_abort_reports_a_dead_host_that_may_have_overwritten_objects() -> None:
    cluster, upgrade = await interrupted_by_pawl_0_6()
    cluster.world.hosts["cp-1"].up = False
    await abort(cluster, upgrade)
    assert "cp-1 is unreachable. If pawl 0.6 started this run" in str(cluster.journal.entries)


@virtual
async def test_unreadable_kubeadm_config_does_not_count_as_upgraded() -> None:
    cluster = behind_in()
    upgrade, state = build_plan(cluster, TARGET), replace(cluster.state(), kubeadm=None)
    remaining = planner.remaining_steps(upgrade, state, cluster.config)
    assert remaining[0].id == f"nodes/{NEW}/kubeadm-config"


@pytest.mark.parametrize(
    ("version", "settings"),
    [
        ("1.99.0", KubeadmState()),
        ("1.11.99", KubeadmState()),
        ("1.11.1", KubeadmState(coredns="1.11.1")),
        ("1.11.1", KubeadmState(disabled_add_ons=("coredns",))),
    ],
    ids=["newer", "unknown", "pinned", "disabled"],
)
@virtual
async def test_coredns_that_kubeadm_does_not_upgrade_leaves_nothing_to_plan(
    version: str, settings: KubeadmState
) -> None:
    cluster = behind_in("kube-proxy")
    add_on = cluster.world.add_ons[coredns.WORKLOAD]
    add_on.images, cluster.world.kubeadm_settings = at_release(add_on.images, version), settings
    result = await run_plan(cluster, build_plan(cluster, TARGET))
    assert result.outcome == "done", result.why
    assert release_of(cluster.state().add_on(coredns.WORKLOAD)) == version
    assert ("skipped: coredns (" in verification_note(cluster)) == (not settings.coredns)
    assert [step.id for step in build_plan(cluster, TARGET).steps] == ["verify"]


@virtual
async def test_add_on_step_fails_if_kube_proxy_keeps_its_version() -> None:
    cluster = behind_in("kube-proxy")

    def revert(world: World) -> None:
        set_kubeadm_state(world, "kube-proxy", OLD)

    cluster.world.on("after", "kubeadm-upgrade", f"cp-1 kube-proxy {NEW}", revert)
    upgrade = build_plan(cluster, TARGET)
    assert f"succeeded, but kube-proxy runs {OLD}" in (await run_plan(cluster, upgrade)).why
    resume(cluster)
    assert (await run_plan(cluster, upgrade)).outcome == "done"


@pytest.mark.parametrize("part", ["kubeadm-config", "kube-scheduler"])
@virtual
async def test_verification_finds_an_unplanned_difference_and_its_advice_works(part: str) -> None:
    drill = Drill(cluster=behind_in("coredns"))

    def downgrade(world: World) -> None:
        set_kubeadm_state(world, part, "1.36.1")
        install(drill.cluster, part, "1.36.1", "cp-2")

    drill.world.on("after", "kubeadm-upgrade", f"cp-1 coredns {NEW}", downgrade)
    assert await drill.pawl(f"upgrade --to {NEW} --yes") != 0
    pattern = rf"These steps remain: \S*{part}.*?Run `pawl (.*?)`, then `pawl (.*?)`"
    advice = re.search(pattern, " ".join(drill.out.split()))
    assert advice
    for command in advice.groups():
        assert await drill.pawl(command) == 0
    assert await drill.pawl(drill.out.rpartition("Approve it with: pawl ")[2]) == 0
    assert await drill.pawl("run") == 0
    assert all_versions(drill.cluster.state()) == all_versions(behind_in().state())


@virtual
async def test_verification_names_what_the_selection_excluded() -> None:
    cluster = behind_in("kube-proxy")
    install(cluster, "kubelet", OLD, "worker-1", "worker-2")
    upgrade = build_plan(cluster, replace(TARGET, only=("nodes",), nodes=("worker-1",)))
    assert (await run_plan(cluster, upgrade)).outcome == "done"
    assert verification_note(cluster).startswith(
        f"excluded or skipped: kubelet {OLD} on worker-2; kube-proxy {OLD}. Every other component"
    )


@virtual
async def test_intermediate_hop_does_not_lower_an_api_server() -> None:
    cluster = uniform_cluster("stacked", etcd=NEW_ETCD)
    install(cluster, "kube-apiserver", "1.36.3", "cp-1")
    upgrade = build_plan(cluster, Target(kubernetes="1.37.0"), releases={"1.36": NEW})
    hops = {s.action.target for s in upgrade.steps if s.action.kind == "upgrade-api-server"}
    assert hops == {"1.36.3", "1.37.0"}


@virtual
async def test_snapshot_is_renewed_after_a_pause_between_kubeadm_and_the_finalization() -> None:
    cluster = uniform_cluster("stacked", etcd=NEW_ETCD)
    upgrade = build_plan(cluster, TARGET)
    cluster.world.on("before", "kubeadm-upgrade", f"cp-3 apply {NEW}", lambda _: pause(cluster))
    assert (await run_plan(cluster, upgrade)).outcome == "paused"
    snapshots = len(cluster.world.etcd.snapshots)
    await asyncio.sleep(2 * SNAPSHOT_MAX_AGE_SECONDS)
    resume(cluster)
    assert (await run_plan(cluster, upgrade)).outcome == "done"
    assert len(cluster.world.etcd.snapshots) == snapshots + 1
