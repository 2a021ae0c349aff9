"""Plans and runs keep a machine whose address or flags the cluster needs, in every layout."""

from collections.abc import Callable

import pytest

from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.drill import NEW, Drill
from support.sim.group_runs import At, changes
from support.sim.groups import POLICY, grouped, stacked_group
from support.sim.harness import build_plan, resume, run_plan, virtual

ADDRESS, OIDC = "198.18.2.1", "--oidc-issuer-url=https://login.example"
UPGRADE = "upgrade --to 1.34.3 --etcd keep --yes"
SMALL = {"kubernetes": NEW, "elections": None, "workloads": False}


def drill_for(cluster: SimCluster) -> Drill:
    drill = Drill(cluster=cluster)
    drill.settings["policy"]["soak"] = {"etcd": 1, "control_plane": 1, "node": 1}
    return drill


def add_flag(cluster: SimCluster, host: str, flag: str) -> None:
    found = cluster.world.hosts[host]
    found.flags["kube-apiserver"] = found.units["kube-apiserver"].flags = (flag,)


def use_name(drill: Drill) -> None:
    drill.world.dns["api.example"] = (ADDRESS,)
    drill.settings["api"]["endpoint"] = "https://api.example:6443"


USES: dict[str, Callable[[Drill], object]] = {
    "api.endpoint": lambda d: d.settings["api"].update(endpoint=f"https://{ADDRESS}:6443"),
    "DNS name api.example": use_name,
    "ConfigMap kube-system/kubeadm-config": lambda d: setattr(
        d.world, "kubeadm_sections", f"controlPlaneEndpoint: {ADDRESS}:6443\n"
    ),
}


@pytest.mark.parametrize("setting", USES)
@virtual
async def test_plan_refuses_to_delete_the_endpoint(setting: str) -> None:
    drill = drill_for(stacked_group(size=1, **SMALL))
    USES[setting](drill)
    assert await drill.pawl(UPGRADE) == 2
    assert f"PAWL-G023 {setting}" in " ".join(drill.out.split())
    world = drill.world
    world.groups["control-plane"].terminate(world, "cp-1", shrink=True)
    assert f"the API endpoint disappeared with {ADDRESS}" in world.violations


@virtual
async def test_api_server_fails_without_its_etcd_address() -> None:
    cluster = stacked_group(**SMALL)
    for host in ("cp-2", "cp-3"):
        add_flag(cluster, host, f"--etcd-servers=https://{ADDRESS}:2379")
    cluster.world.groups["control-plane"].terminate(cluster.world, "cp-1", shrink=True)
    with pytest.raises(Unreachable):
        cluster.world.api()


@pytest.mark.parametrize("effect", ["publish", "surge"])
@virtual
async def test_address_that_is_used_after_planning_pauses_the_run(effect: str) -> None:
    cluster = stacked_group(size=1, **SMALL)
    plan, manifests = build_plan(cluster, Target(kubernetes="1.34.3")), cluster.world.manifests
    proxy = {"kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"b": f"https://{ADDRESS}"}}
    ended = await run_plan(cluster, plan, hook=At("after", effect, lambda: manifests.append(proxy)))
    assert (ended.outcome, "PAWL-G023 ConfigMap a" in ended.why) == ("paused", True)
    assert (changes(cluster, "remove-member"), cluster.state().is_serving("cp-1")) == ([], True)
    manifests.clear()
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"


@pytest.mark.parametrize("options", ["--to 1.34.3 --only control-plane", "--etcd 3.5.34"])
@virtual
async def test_plan_refuses_to_drop_a_flag_that_kubeadm_config_lacks(options: str) -> None:
    drill = drill_for(stacked_group(size=1, **SMALL))
    add_flag(drill.cluster, "cp-1", OIDC)
    assert await drill.pawl(f"plan {options}") == 2
    assert "PAWL-G024" in drill.out
    drill.world.kubeadm_flags = (OIDC,)
    assert await drill.pawl(f"plan {options}") == 0, drill.out


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_canary_without_a_flag_fails_until_that_is_waived(surge: bool) -> None:
    shape = {"etcd": 1, "control_planes": 2, "workers": 0, **SMALL}
    drill = drill_for(grouped("control-plane", surge=surge, **shape))
    drill.world.groups["control-plane"].flags = ("--v=2",)
    for host in ("cp-1", "cp-2"):
        add_flag(drill.cluster, host, OIDC)
    assert await drill.pawl(UPGRADE) == 4
    assert "PAWL-G024" in drill.out
    assert len({"cp-1", "cp-2"} & {*changes(drill.cluster, "remove-machine")}) == (not surge)
    await drill.pawl("check waive PAWL-G024 'kube-apiserver --oidc-issuer-url' --reason unused")
    assert await drill.pawl("run") == 0, drill.out


@pytest.mark.parametrize("kubeadm", [True, False])
@pytest.mark.parametrize("role", ["control-plane", "worker"])
@virtual
async def test_groups_and_hosts_are_upgraded_and_rolled_back_together(
    role: GroupRole, kubeadm: bool
) -> None:
    shape = {"etcd": 1, "control_planes": 1, "workers": 1, **SMALL, "kubernetes": "1.33.4"}
    cluster = SimCluster(kubeadm=kubeadm, policy=POLICY, **shape)
    cluster.add_group(role)
    drill = drill_for(cluster)
    await drill.pawl("check waive PAWL-G008 '*' --reason tested")
    for line, version in ((UPGRADE, "1.34.3"), ("rollback --to 1.33.4 --yes", "1.33.4")):
        assert await drill.pawl(line) == 0, drill.out
        state = cluster.state()
        assert {n.kubelet for n in state.nodes} | {a.version for a in state.api_servers} == {
            version
        }
    assert cluster.world.violations == []
