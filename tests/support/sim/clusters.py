"""Simulated clusters, policies and upgrade targets that many simulator tests start from."""

from msgspec.structs import replace

from pawl.core.model.plan import Target
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig, SoakConfig, TimeoutConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.groups import replacing

ETCD = Target(etcd="3.6.14", only=("etcd",))
CONTROL_PLANE = Target(kubernetes="1.37.0", only=("control-plane",))
FAST_POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(etcd=20.0, control_plane=20.0, node=10.0),
    timeouts=TimeoutConfig(eviction=60.0, node_ready=60.0),
    recovery_timeout=60.0,
)


def fast_cluster() -> SimCluster:
    return SimCluster(policy=FAST_POLICY)


def prepare_node_upgrade(cluster: SimCluster) -> Target:
    """Set the control plane to 1.37.0 and return a target that upgrades only the nodes."""
    for host in cluster.world.hosts.values():
        for component, unit in host.units.items():
            if component in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
                host.install(component, "1.37.0")
                unit.version = "1.37.0"
    return Target(kubernetes="1.37.0", only=("nodes",))


def with_dependency_chain() -> SimCluster:
    """Return a cluster in which front depends on back and back on store, which cannot surge."""
    cluster = fast_cluster()
    pods = cluster.world.pods
    pods.deployments[:] = [
        Deployment(namespace="shop", name="front", replicas=6, minimum=3, after="back"),
        Deployment(namespace="shop", name="back", replicas=3, after="store"),
        Deployment(namespace="shop", name="store", replicas=3, surges=False),
    ]
    pods.pods.clear()
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    cluster.world.violations.clear()
    return cluster


def prepare_node_replacement(cluster: SimCluster) -> Target:
    """Set the control plane to 1.37.0 and return a target that replaces the nodes."""
    return replacing(prepare_node_upgrade(cluster))


def with_deployments(
    *deployments: Deployment, pace: Pace, limits: LimitConfig | None = None, workers: int = 3
) -> SimCluster:
    """Return a cluster that runs only the given Deployments, with all pods Ready."""
    cluster = SimCluster(policy=FAST_POLICY, workers=workers)
    policy = replace(FAST_POLICY, pace=pace, limits=limits or LimitConfig())
    cluster.config = replace(cluster.config, policy=policy)
    pods = cluster.world.pods
    pods.deployments[:] = deployments
    pods.pods.clear()
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    cluster.world.violations.clear()
    return cluster
