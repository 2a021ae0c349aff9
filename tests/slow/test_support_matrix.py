"""Plan and run, in the simulator, every upgrade that docs/reference/support.md lists as
"simulated"."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support_matrix import Upgrade, simulated_upgrades

from lab.kubeadm.kubespray import BINARIES
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.core.model.actions import Soak
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import default_release_data
from pawl.core.rules import default_etcd, invariants
from pawl.core.rules.versions import running
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual

pytestmark = pytest.mark.full

POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0))
NEWEST = latest_patches_by_minor(default_release_data().releases)
OLD_ETCD = {"3.4": "3.4.23", "3.5": "3.5.3", "3.6": "3.6.4"}
"""The source releases of etcd upgrades. The first two have no HashKV in their JSON gateway."""


def cluster_with(layout: str, kubernetes: str, etcd: str) -> SimCluster:
    cluster = SimCluster(
        kubeadm=layout != "systemd",
        kubernetes=kubernetes,
        etcd_version=etcd,
        workers=1,
        policy=POLICY,
        elections=None,
    )
    if layout == "kubespray":
        for host in cluster.world.hosts.values():
            host.pods = tuple(name for name in host.pods if name != "etcd")
        kubespray = LayoutConfig(kind="kubeadm", binaries=BINARIES)
        cluster.config = replace(cluster.config, layout=kubespray)
    return cluster


async def upgrade_kubernetes(upgrade: Upgrade) -> None:
    """Start from a minor's first release, with the etcd version that its kubeadm installs."""
    etcd = default_etcd.required(default_release_data(), default_etcd.DEFAULT, upgrade.source)
    cluster = cluster_with(upgrade.layout, f"{upgrade.source}.0", str(etcd))
    target = str(NEWEST[upgrade.target])
    soaks = await plan_and_run(cluster, Goal(kubernetes=target))
    versions = running(cluster.state())
    del versions["etcd"]
    assert set(versions.values()) == {(target,)}
    assert soaks.count("control-plane") == 2 * (upgrade.target - upgrade.source)


def waive(cluster: SimCluster, file: Path, code: str) -> None:
    entry = f"{{code: {code}, owner: ops, expires: 2099-01-01, reason: tested}}"
    file.write_text(f"waivers: [{entry}]\n")
    findings = replace(cluster.config.findings, waivers=str(file))
    cluster.config = replace(cluster.config, findings=findings)


async def upgrade_etcd(upgrade: Upgrade, waivers: Path) -> None:
    kubernetes = "1.24.0" if upgrade.source < Minor(3, 6) else "1.34.0"
    cluster = cluster_with(upgrade.layout, kubernetes, OLD_ETCD[str(upgrade.source)])
    if upgrade.layout == "kubespray" and upgrade.source != upgrade.target:
        waive(cluster, waivers, "PAWL-U020")  # The cluster has no inventory that pawl could update.
    elif upgrade.source < Minor(3, 6) < upgrade.target:
        waive(cluster, waivers, "PAWL-H070")  # kubeadm 1.24 cannot join a node with etcd 3.7.
    await plan_and_run(cluster, Goal(etcd=str(NEWEST[upgrade.target])))
    assert [Version.parse(v) for v in running(cluster.state())["etcd"]] == [NEWEST[upgrade.target]]


async def plan_and_run(cluster: SimCluster, goal: Goal) -> list[str]:
    """Run the upgrade to its end, and return the names of the plan's soaks."""
    session = cluster.session()
    created = await plan(session, goal, without=("changelog",))
    result = await run(session, created.digest, wait=False)
    assert (result.done, cluster.world.violations) == (True, []), result.ended
    assert invariants.violations(cluster.state()) == ()
    return [step.action.scope for step in created.steps if isinstance(step.action, Soak)]


@pytest.mark.parametrize("upgrade", simulated_upgrades(), ids=lambda u: "-".join(map(str, u)))
def test_simulated_upgrade_is_planned_and_completes(upgrade: Upgrade, tmp_path: Path) -> None:
    if upgrade.project == "etcd":
        run_virtual(upgrade_etcd(upgrade, tmp_path / "waivers.yaml"))
    else:
        run_virtual(upgrade_kubernetes(upgrade))
