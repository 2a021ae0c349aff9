"""A plan reports the known problems of each release that it installs."""

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.upgrade_record import PreviousVersions
from pawl.core.planning.planner import plan, plan_rollback
from pawl.core.rules import coredns
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.rollout import SimAddOn
from support.sim.clusters import prepare_node_replacement
from support.sim.harness import build_plan, virtual


def warnings(made: Plan) -> dict[str, str]:
    return {f.subject: f.sentence() for f in made.findings if f.code == "PAWL-K011"}


@virtual
async def test_recommended_releases_clear_the_warnings_of_every_hop() -> None:
    cluster = SimCluster(kubernetes="1.33.4")
    state, config = cluster.state(), cluster.config
    found = warnings(plan(state, Target(kubernetes="1.35.3"), config, releases={"1.34": "1.34.1"}))
    assert list(found) == ["Kubernetes 1.34.1", "Kubernetes 1.35.3"]
    assert "rollout of existing statefulsets" in found["Kubernetes 1.34.1"]
    assert "notes of 1.34.1," not in found["Kubernetes 1.34.1"]
    hop, goal = (text.partition("Use Kubernetes ")[2].split()[0] for text in found.values())
    assert warnings(plan(state, Target(kubernetes=goal), config, releases={"1.34": hop})) == {}


@virtual
async def test_replaced_machines_are_covered() -> None:
    cluster = SimCluster()
    assert "Kubernetes 1.37.0" in warnings(build_plan(cluster, prepare_node_replacement(cluster)))


@pytest.mark.parametrize(
    ("old", "packages", "warns"),
    [("1.7.28", "/srv/deb", True), ("1.7.28", "", False), ("2.1.4", "/srv/deb", False)],
)
@virtual
async def test_first_containerd_2_package_lowers_the_file_limit(
    old: str, packages: str, warns: bool
) -> None:
    cluster = SimCluster(containerd=old)
    state, config = cluster.state(), cluster.config
    hosts = []
    for host in state.hosts:
        installed = (replace(i, packaged=i.component == "containerd") for i in host.installed)
        hosts.append(replace(host, installed=tuple(installed)))
    config = replace(config, artifacts=replace(config.artifacts, containerd_packages=packages))
    made = plan(replace(state, hosts=tuple(hosts)), Target(containerd="2.2.1"), config)
    assert ("LimitNOFILE" in warnings(made).get("containerd 2.2.1", "")) is warns


@virtual
async def test_add_ons_of_kubeadm_and_of_pawl_yaml_are_covered() -> None:
    cluster, speaker = SimCluster(kubeadm=True, kubernetes="1.32.9"), "lb/DaemonSet/speaker"
    for key, image in ((speaker, "metallb/speaker:v0.14.8"), (coredns.WORKLOAD, "coredns:v1.11.3")):
        cluster.world.add_ons[key] = SimAddOn(key, (("main", f"images.example/{image}"),))
    add_on = AddOnConfig(workload=speaker, version="0.14.9", install=("install", "{version}"))
    cluster.config = replace(cluster.config, add_ons=(add_on,))
    found = warnings(build_plan(cluster, Target(kubernetes="1.33.13")))
    assert "Use MetalLB 0.15.0" in found["MetalLB 0.14.9"]
    assert "upgrade to CoreDNS 1.12.1 afterward" in found["CoreDNS 1.12.0"]


@pytest.mark.parametrize(
    ("run", "expected"), [("", ["Kubernetes 1.36.0", "etcd 3.6.5"]), ("r", [])]
)
@virtual
async def test_known_problems_do_not_block_a_rollback(run: str, expected: list[str]) -> None:
    cluster = SimCluster(kubernetes="1.36.8", etcd_version="3.6.14")
    target = Target(kubernetes="1.36.0", etcd="3.6.5", previous=PreviousVersions())
    back = plan_rollback(cluster.state(), target, cluster.config, Origin(run=run, plan=""))
    assert back is not None
    assert list(warnings(back)) == expected
    assert not any(f.is_blocking for f in back.findings)


@virtual
async def test_etcd_bug_blocks_an_upgrade_and_a_downgrade() -> None:
    target = Target(etcd="3.6.5")
    for running in ("3.6.4", "3.6.14"):
        with pytest.raises(Refused, match=r"PAWL-E011.*Use etcd 3\.6\.11"):
            build_plan(SimCluster(etcd_version=running), target)
