"""Downgrades of etcd to 3.4, and downgrades that replace machines."""

from contextlib import suppress

import pytest

from pawl.app.rollback_selection import find_rollback
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.etcd_settings import EtcdSettings, Setting
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from pawl.simulator.cluster import SimCluster
from support.sim.group_runs import At, complete, kill
from support.sim.groups import POLICY, assert_settled, grouped
from support.sim.harness import Crash, CrashAtEachEffect, build_plan, run_plan, versions, virtual
from support.sim.rollback import roll_back

FLAG = "--next-cluster-version-compatible"
OLD, NEW = "3.4.37", "3.5.33"


def members_with_flag(cluster: SimCluster) -> int:
    return sum(f"{FLAG}=true" in h.flags.get("etcd", ()) for h in cluster.world.hosts.values())


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_completed_upgrade_to_3_5_is_rolled_back_and_repeated(kubeadm: bool) -> None:
    cluster = SimCluster(kubeadm=kubeadm, etcd_version=OLD, policy=POLICY)
    upgrade = build_plan(cluster, Target(etcd=NEW))
    await complete(cluster, upgrade)
    await roll_back(cluster)
    assert (versions(cluster)["etcd"], members_with_flag(cluster)) == ({OLD}, 3)
    await complete(cluster, build_plan(cluster, Target(etcd=NEW)), "run-again")
    assert (versions(cluster)["etcd"], members_with_flag(cluster)) == ({NEW}, 0)
    assert cluster.world.violations == []


@virtual
async def test_every_member_gets_the_flag_despite_a_crash_around_every_effect() -> None:
    cluster, hook = SimCluster(etcd_version=NEW, elections=None), CrashAtEachEffect()
    downgrade, result = build_plan(cluster, Target(etcd=OLD)), None
    while result is None:
        with suppress(Crash):
            result = await run_plan(cluster, downgrade, hook=hook)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert members_with_flag(cluster) == 3


@virtual
async def test_member_that_fails_on_3_4_returns_to_3_5_without_the_flag() -> None:
    cluster = SimCluster(etcd_version=NEW, elections=None)
    cluster.world.crashing.add(("etcd", OLD))
    assert (await run_plan(cluster, build_plan(cluster, Target(etcd=OLD)))).outcome == "failed"
    assert (len(cluster.world.etcd.up()), members_with_flag(cluster)) == (3, 0)


@virtual
async def test_configuration_file_must_contain_the_setting() -> None:
    cluster = SimCluster(etcd_version=NEW, elections=None)

    def plan_with(*settings: Setting) -> None:
        given = (Setting(name="--config-file", value="/etc/etcd.yaml"), *settings)
        state = edits.installed(
            cluster.state(), "etcd-1", "etcd", settings=EtcdSettings(given=given)
        )
        plan(state, Target(etcd=OLD), cluster.config)

    with pytest.raises(Refused, match="compatible: true` to /etc/etcd"):
        plan_with()
    plan_with(Setting(name=FLAG, value="true", source="config-file"))


@pytest.mark.parametrize(("old", "new"), [(OLD, NEW), (NEW, "3.6.14")])
@virtual
async def test_completed_upgrade_of_a_group_is_rolled_back(old: str, new: str) -> None:
    cluster = grouped("etcd", etcd_version=old)
    upgrade = build_plan(cluster, Target(etcd=new))
    await complete(cluster, upgrade)
    rollback = await roll_back(cluster)
    assert any(FLAG in f.message and "template" in f.remedy for f in rollback.findings) == (
        old == OLD
    )
    kinds = [step.action.kind for step in rollback.steps]
    assert "enable-etcd-downgrade" not in kinds[kinds.index("publish-template") :]
    assert versions(cluster)["etcd"] == {old}
    assert_settled(cluster)


@pytest.mark.parametrize(("old", "new"), [(OLD, NEW), (NEW, "3.6.14")])
@virtual
async def test_interrupted_downgrade_of_a_group_is_rolled_back(old: str, new: str) -> None:
    cluster = grouped("etcd", etcd_version=new)
    downgrade = build_plan(cluster, Target(etcd=old))
    with pytest.raises(Crash):
        await run_plan(cluster, downgrade, hook=At("after", "retire-machine", kill, nth=2))
    await roll_back(cluster)
    assert versions(cluster)["etcd"] == {new}
    assert not any(m.downgrade_target for m in cluster.state().members)
    assert_settled(cluster)


@virtual
async def test_downgrade_to_3_4_is_refused_until_the_users_are_deleted() -> None:
    cluster = SimCluster(etcd_version=OLD, policy=POLICY)
    cluster.world.etcd.users = ("root",)
    await complete(cluster, build_plan(cluster, Target(etcd=NEW)))
    with pytest.raises(Refused, match=r"users root.*etcdctl user delete"):
        await find_rollback(cluster.session())
    cluster.world.etcd.users = ()
    assert (await find_rollback(cluster.session())).plan is not None
