"""Adds pawl-managed add-ons to a simulated cluster."""

from typing import Any

from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.workloads import HelmRelease
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.rollout import SimAddOn

CILIUM = AddOnConfig(
    workload="kube-system/DaemonSet/cilium",
    version="1.18.3",
    install=("helm", "upgrade", "cilium", "cilium/cilium", "--version={version}"),
    dry_run=("--dry-run=server",),
)
INGRESS = replace(CILIUM, workload="edge/Deployment/ingress", version="v2.0.0", when="after")
OLD = "1.17.9"


def with_add_ons(cluster: SimCluster, *own: AddOnConfig) -> SimCluster:
    """Return the cluster with these add-ons in pawl.yaml, each at the release `OLD`."""
    for add_on in own:
        images = (("main", f"example.org/{name_of(add_on.workload)}:v{OLD}"),)
        cluster.world.add_ons[add_on.workload] = SimAddOn(add_on.workload, images)
    cluster.config = replace(cluster.config, add_ons=own)
    return cluster


RELEASES = {
    "cilium": "1.16.5 1.17.1 1.17.9 1.18.3 1.19.4 1.20.2",
    "cert-manager": "1.14.7 1.15.5 1.16.5 1.17.4 1.18.2 1.19.1 1.20.0",
    "longhorn": "1.7.3 1.8.2 1.9.2 1.10.2 1.11.2 1.11.3 1.12.1",
}
ADD_ONS_ONLY = Goal(kubernetes="1.31.0", etcd="keep")


def new_cluster() -> SimCluster:
    return SimCluster(elections=None, etcd=1, control_planes=1, workers=2, kubernetes="1.31.0")


def add_release(
    cluster: SimCluster, name: str, goal: str = "", available: str = "", **helm: Any
) -> SimAddOn:
    """Install the first available version. The chart of version 1.2.3 has the version 41.2.3."""
    versions = (available or RELEASES[name]).split()
    config = AddOnConfig(release=f"system/{name}", chart=f"vendor/{name}", version=goal)
    release = HelmRelease(chart=name, version="", charts={v: f"4{v}" for v in versions}, **helm)
    add_on = SimAddOn(config.workload, (("main", f"{name}:v{versions[0]}"),), helm=release)
    cluster.world.add_ons[config.workload] = add_on
    cluster.config = replace(cluster.config, add_ons=(*cluster.config.add_ons, config))
    return add_on
