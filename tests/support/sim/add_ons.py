"""Adds pawl-managed add-ons to a simulated cluster."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.facts.add_ons import name_of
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
