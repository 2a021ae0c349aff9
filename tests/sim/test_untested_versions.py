"""Plans for minors that the release data does not cover, and workers with other data."""

import pytest
from msgspec.structs import replace

from pawl.app.gitops.desired_plan import plan_for_versions
from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.core.decision.approvals import approval_names
from pawl.core.model.errors import Refused
from pawl.core.model.facts.add_ons import at_release, with_add_on
from pawl.core.model.plan import Plan
from pawl.core.model.settings.gitops import GitopsConfig
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.version import Minor
from pawl.core.model.version_table import NEWEST_TESTED
from pawl.core.planning import render
from pawl.core.release_data.store import default_release_data
from pawl.core.release_data.table import data_version
from pawl.core.rules import coredns
from pawl.simulator.cluster import SimCluster
from support.sim.drill import Drill
from support.sim.harness import virtual

POLICY = PolicyConfig(soak=SoakConfig(etcd=10.0, control_plane=10.0, node=10.0))
KUBERNETES = Minor.parse(default_release_data().newest)
ETCD = Minor.parse(default_release_data().releases[-1].minor)


def newest_cluster() -> SimCluster:
    return SimCluster(
        policy=POLICY, elections=None, kubernetes=f"{KUBERNETES}.0", etcd_version=f"{ETCD}.1"
    )


async def run_elsewhere(cluster: SimCluster, stored: Plan) -> None:
    worker = cluster.session()
    worker.journal.save_plan(stored)
    approve(worker, stored, *approval_names(stored), by="anyone")
    await run(worker, stored.digest, wait=False)


@pytest.mark.parametrize(
    "goal",
    [
        Goal(kubernetes=f"{KUBERNETES + 1}"),
        Goal(kubernetes=f"{KUBERNETES + 3}.2"),
        Goal(etcd=f"{ETCD + 1}"),
        Goal(kubernetes=f"{KUBERNETES + 1}.0", etcd=f"{ETCD + 1}.0"),
    ],
)
@virtual
async def test_unknown_minor_is_refused_with_one_finding(goal: Goal) -> None:
    with pytest.raises(Refused) as caught:
        await plan(newest_cluster().session(), goal)
    [reason] = caught.value.reasons
    assert reason.startswith("PAWL-K003")
    assert "--allow-untested`" in reason
    assert "pawl check waive" not in reason


@virtual
async def test_untested_minors_are_planned_and_run_by_another_worker() -> None:
    cluster = newest_cluster()
    goal = Goal(kubernetes=f"{KUBERNETES + 1}.0", etcd=f"{ETCD + 1}.0", allow_untested=True)
    upgrade_plan = await plan(cluster.session(), goal)
    untested = [f.subject for f in upgrade_plan.findings if f.code == "PAWL-K007"]
    assert untested == [f"Kubernetes {KUBERNETES + 1}", f"etcd {ETCD + 1}"]
    assert "untested" in render.summary(upgrade_plan)[0]
    assert "(verified by the simulator)" in render.text(upgrade_plan)
    await run_elsewhere(cluster, upgrade_plan)
    after = await cluster.session().observer.observe()
    assert {node.kubelet for node in after.nodes} == {goal.kubernetes}
    assert {member.version for member in after.members} == {goal.etcd}


@virtual
async def test_other_release_data_matters_only_if_the_plans_differ() -> None:
    cluster = newest_cluster()
    upgrade_plan = await plan(cluster.session(), Goal(etcd=f"{ETCD}.3", only=("etcd",)))
    assert upgrade_plan.data_version == data_version()
    other = replace(upgrade_plan, data_version=upgrade_plan.data_version + 1)
    rows = tuple(replace(b, files=dict.fromkeys(b.files, "0" * 64)) for b in upgrade_plan.binaries)
    with pytest.raises(Refused, match=r"(?s)PAWL-P006.*made with release data"):
        await run_elsewhere(cluster, replace(other, binaries=rows).with_digest())
    assert cluster.world.changes == []
    await run_elsewhere(cluster, other.with_digest())
    assert cluster.world.changes


@virtual
async def test_gitops_plans_an_untested_minor_only_if_the_setting_allows_it() -> None:
    session, versions = newest_cluster().session(), {"kubernetes": f"{KUBERNETES + 1}.0"}
    with pytest.raises(Refused, match=r"PAWL-K003 .*gitops\.allow_untested"):
        await plan_for_versions(session, versions)
    session.config = replace(session.config, gitops=GitopsConfig(allow_untested=True))
    assert "PAWL-K007" in {f.code for f in (await plan_for_versions(session, versions)).findings}


@virtual
async def test_newest_release_needs_the_option_until_it_is_tested_and_can_be_rolled_back() -> None:
    """The release may be a release candidate, as in the shards of this minor version."""
    old, new = f"{KUBERNETES + -1}.0", default_release_data().source_releases[str(KUBERNETES)]
    drill = Drill(kubernetes=old, etcd_version=f"{ETCD}.1", workers=1)
    await drill.pawl(f"upgrade --to {new}")
    assert ("PAWL-K003" in drill.out) == (KUBERNETES > NEWEST_TESTED)
    await drill.upgrade(new, "--allow-untested --etcd keep")
    assert {node.kubelet for node in drill.cluster.state().nodes} == {new}
    assert await drill.pawl(f"rollback --to {old} --yes") == 0
    assert {node.kubelet for node in drill.cluster.state().nodes} == {old}


@pytest.mark.parametrize("component", [*CONTROL_PLANE, "kubelet"])
@virtual
async def test_removed_feature_gate_blocks_once_in_any_component(component) -> None:
    drill = Drill(kubernetes="1.37.4", etcd_version=f"{ETCD}.1", workers=1)
    host = drill.world.hosts["worker-1" if component == "kubelet" else "cp-1"]
    gate = "--feature-gates=PodSchedulingReadiness=true"
    host.flags[component] = (*host.flags.get(component, ()), gate)
    assert await drill.pawl("plan --to 1.38") == 2
    assert "PAWL-U001" in drill.out
    assert "PAWL-K001" not in drill.out


@virtual
async def test_scan_for_a_minor_without_release_data_is_incomplete() -> None:
    drill = Drill(kubernetes=f"{KUBERNETES + -1}.0", etcd_version=f"{ETCD}.1", workers=1)
    assert await drill.pawl(f"check scan --to {KUBERNETES}") in (0, 1)
    assert await drill.pawl(f"check scan --to {KUBERNETES + 1}") == 3
    assert f"it ends at {KUBERNETES}" in drill.out


@virtual
async def test_coredns_is_checked_for_a_minor_without_release_data() -> None:
    state = SimCluster(kubeadm=True, elections=None).state()
    add_on = state.add_on(coredns.WORKLOAD)
    assert add_on
    custom = with_add_on(state, replace(add_on, images=at_release(add_on.images, "1.99.0")))
    assert coredns.migration_obstacle(state, KUBERNETES + 1) is None
    assert coredns.migration_obstacle(custom, KUBERNETES + 1)
