"""The data of simulated nodes, pods and Services, and of the pod network."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from pawl.core.model.facts.cluster import Taint
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.pod_network import NetworkPath
from pawl.simulator.tracking import Tracked


@dataclass
class SimNode(Tracked):
    name: str
    host: str
    kubelet: str
    kube_proxy: str
    taints: list[Taint] = field(default_factory=list)
    unschedulable: bool = False
    cordoned_by: str = ""
    scale_down_disabled: bool = False
    volumes: int = 0
    cpu: int = 64_000
    last_report: float = 0.0
    containerd: str = ""
    boot_id: str = ""
    zone: str = ""
    uid: str = ""
    instance_id: str = ""
    manual_labels: tuple[str, ...] = ()
    load_balancer_exclusion: str = ""
    labels: dict[str, str] = field(default_factory=dict)
    devices: dict[str, int] = field(default_factory=dict)

    @property
    def exclusion_label(self) -> dict[str, str]:
        value = self.load_balancer_exclusion
        return {LOAD_BALANCER_EXCLUSION: value} if value else {}


@dataclass
class OperatorBudget:
    """A PDB for one pod that allows no eviction until the pod's Kubernetes operator relaxes it.

    `allows` is called for each eviction request. If `denial` is set, a webhook rejects the request
    with that message before the PDB is checked.
    """

    name: str
    allows: Callable[[], bool]
    denial: str = ""


@dataclass
class SimPod(Tracked):
    namespace: str
    name: str
    uid: str
    node: str
    owner: str
    ready_at: float
    ends_at: float | None = None
    priority: int = 0
    primary: bool = False
    revision: int = 0
    cpu: int = 100
    tolerant: bool = False
    kept: str = ""
    runs_to_completion: bool = False
    running: bool = False
    """Whether the pod's containers are running even though the pod is not Ready."""
    waiting: str = ""
    """The reason why its container cannot start, such as ImagePullBackOff."""
    budget: OperatorBudget | None = None
    workload: str = ""


@dataclass
class SimService:
    """A Service for the pods of a workload ("namespace/Kind/name"). If `pods` is set, it selects
    only the pods with these names, as the Service of a database's primary does."""

    name: str
    workload: str
    pods: tuple[str, ...] | None = None


@dataclass
class NetworkState:
    """The faults of the simulated pod network, and the test pods that exist."""

    broken_paths: Callable[[str], Collection[NetworkPath]] | None = None
    """Returns the paths that currently fail from a node."""
    obstacle: str | None = None
    """Why no test pod can run."""
    is_blocked: Callable[[str], bool] | None = None
    """Returns whether a firewall keeps the API server from reading a node's pod logs."""
    test_pods: list[str] = field(default_factory=list)
