"""Small immutable structs that describe the workloads of a cluster.

A cluster can have tens of thousands of pods but only a few hundred templates, so the pods of one
template share a single `PodShape`. CPU is in millicores, memory and disk are in bytes, and
durations are in seconds. The key of a workload is "namespace/Kind/name". The key of a pod, Service
or claim is "namespace/name".
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from pawl.core.model.facts.cluster import Taint, Unread
from pawl.core.model.integers import parse_int
from pawl.core.model.kube.storage import StorageItem

HOSTNAME = "kubernetes.io/hostname"
CONTROL_PLANE = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")
"""The labels that identify a control plane node."""
ZONE = "topology.kubernetes.io/zone"
PRIMARY_LABELS = (
    "cnpg.io/instanceRole",
    "spilo-role",
    "postgres-operator.crunchydata.com/role",
    "role",
    "mysql.oracle.com/cluster-role",
)
"""The labels with which database operators mark the primary (as primary, master or leader)."""


def has_primary_label(labels: Mapping[str, str]) -> bool:
    """Return whether the labels mark a pod as a database primary."""
    return any(labels.get(k, "").lower() in ("primary", "master", "leader") for k in PRIMARY_LABELS)


class FrozenStruct(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """An immutable struct that is compared by value. It is never in a reference cycle, so GC is
    off."""


class Namespaced(FrozenStruct, frozen=True, kw_only=True):
    """A namespaced Kubernetes object."""

    namespace: str
    name: str

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"


class Requirement(FrozenStruct, frozen=True, kw_only=True):
    """One expression of a label or node selector: In, NotIn, Exists, DoesNotExist, Gt or Lt."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        value = labels.get(self.key)
        match self.operator:
            case "In":
                return value in self.values
            case "NotIn":
                return value not in self.values
            case "Exists":
                return value is not None
            case "DoesNotExist":
                return value is None
            case "Gt" | "Lt":
                if value is None or not self.values:
                    return False
                try:
                    a, b = int(value), int(self.values[0])
                except ValueError:
                    return False
                return a > b if self.operator == "Gt" else a < b
            case _:
                return False


class Selector(FrozenStruct, frozen=True, kw_only=True):
    """A label selector; an empty one selects everything."""

    labels: tuple[tuple[str, str], ...] = ()
    expressions: tuple[Requirement, ...] = ()

    @property
    def empty(self) -> bool:
        return not self.labels and not self.expressions

    def matches(self, labels: Mapping[str, str]) -> bool:
        get = labels.get
        for key, value in self.labels:
            if get(key) != value:
                return False
        return all(e.matches(labels) for e in self.expressions)


class NodeTerm(FrozenStruct, frozen=True, kw_only=True):
    """One term of a required node affinity. `fields` can only match `metadata.name`."""

    expressions: tuple[Requirement, ...] = ()
    fields: tuple[Requirement, ...] = ()

    def matches(self, node: Node) -> bool:
        """Return whether the term selects the node. As in Kubernetes, an empty term selects no
        node."""
        if not self.expressions and not self.fields:
            return False
        node_fields = {"metadata.name": node.name}
        return all(e.matches(node.labels) for e in self.expressions) and all(
            f.matches(node_fields) for f in self.fields
        )


class PodTerm(FrozenStruct, frozen=True, kw_only=True, cache_hash=True):
    """A required pod affinity or anti-affinity term with the topology key `key`.

    `namespaces` is the resolved list, which defaults to the pod's own namespace. `all_namespaces`
    is set if an empty namespace selector selects all namespaces.
    """

    selector: Selector
    key: str
    namespaces: tuple[str, ...]
    all_namespaces: bool = False


class SpreadConstraint(FrozenStruct, frozen=True, kw_only=True, cache_hash=True):
    """A topology spread constraint with DoNotSchedule.

    `honors_taints` is `nodeTaintsPolicy: Honor`. The default, Ignore, counts cordoned nodes as
    domains, so a partly drained node can block scheduling on the new nodes.
    """

    key: str
    max_skew: int
    selector: Selector
    min_domains: int = 1
    honors_affinity: bool = True
    honors_taints: bool = False
    label_keys: tuple[str, ...] = ()


class Toleration(FrozenStruct, frozen=True, kw_only=True):
    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""

    def tolerates(self, taint: Taint) -> bool:
        if self.effect and self.effect != taint.effect:
            return False
        if not self.key:
            return self.operator == "Exists"
        return self.key == taint.key and (self.operator == "Exists" or self.value == taint.value)


class PodShape(FrozenStruct, frozen=True, kw_only=True, cache_hash=True):
    """The scheduling and termination properties that the pods of one template share."""

    cpu: int = 0
    memory: int = 0
    cpu_limit: int = 0
    memory_limit: int = 0
    disk: int = 0
    extended: tuple[tuple[str, int], ...] = ()
    node_selector: tuple[tuple[str, str], ...] = ()
    node_terms: tuple[NodeTerm, ...] = ()
    affinity: tuple[PodTerm, ...] = ()
    anti_affinity: tuple[PodTerm, ...] = ()
    spread: tuple[SpreadConstraint, ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    host_ports: tuple[tuple[str, int], ...] = ()
    scheduler: str = "default-scheduler"
    grace: float = 30.0
    pre_stop: float = 0.0
    """Seconds that a preStop hook sleeps before the container receives its stop signal."""
    has_readiness_probe: bool = False
    probe_delay_seconds: float = 0.0
    gates: tuple[str, ...] = ()
    has_empty_dir: bool = False
    """Whether the pod has a disk-backed emptyDir, whose data is lost on eviction."""
    empty_dir_limit: int = 0
    host_paths: tuple[str, ...] = ()
    """The files and directories of the node that the pod can write to."""
    images: tuple[str, ...] = ()
    runs_to_completion: bool = False
    """Whether the restart policy lets the pod exit. See also `owners.is_task`."""


class Pod(Namespaced, frozen=True, kw_only=True):
    """A pod, reduced to the fields that the move planner needs.

    Attributes:
        owner: The key of the pod's workload.
        waiting: The reason why a container is not running, such as "CrashLoopBackOff".
        startup_seconds: The seconds from the pod's start until it was Ready, or None if it is not
            Ready.
        kept: The annotation with which the pod opts out of eviction, or "".
        is_safe_to_evict: Whether an annotation declares that its emptyDir volumes may be deleted.
    """

    uid: str = ""
    node: str = ""
    labels: dict[str, str] = {}
    owner: str = ""
    shape: PodShape = PodShape()
    claims: tuple[str, ...] = ()
    mirror: bool = False
    ready: bool = True
    phase: str = "Running"
    terminating: bool = False
    finalizers: tuple[str, ...] = ()
    waiting: str = ""
    startup_seconds: float | None = None
    kept: str = ""
    is_safe_to_evict: bool = False

    @property
    def finished(self) -> bool:
        return self.phase in ("Succeeded", "Failed")

    @property
    def ordinal(self) -> int:
        """The ordinal of a StatefulSet pod, or -1 if the name does not end in a number."""
        number = parse_int(self.name.rpartition("-")[2])
        return -1 if number is None else number

    @property
    def primary(self) -> bool:
        return has_primary_label(self.labels)


class TemplateValue(FrozenStruct, frozen=True, kw_only=True):
    """A value in a pod template that may refer to a Service, and its location ("env REDIS of
    app")."""

    where: str
    value: str
    variable: str = ""
    """The name of the environment variable that holds the value, if any."""
    in_init_container: bool = False
    """Whether the value belongs to an init container, which must finish before the pod starts."""


class Controller(FrozenStruct, frozen=True, kw_only=True):
    """A workload controller, with its pod template and update strategy.

    Attributes:
        configs: The (ConfigMap, key) pairs that the template reads. The key "" means all keys.
        pinned: The value of `spec.nodeName` in the template.
        suspended: Whether the controller currently creates no pods, which includes a finished Job.
        owner: "Kind/name" of the object that owns the controller, such as a CronJob or a custom
            resource.
        restart_denial: The error of a dry run of its rolling restart.
    """

    kind: str
    namespace: str
    name: str
    replicas: int = 1
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    pod_labels: dict[str, str] = {}
    shape: PodShape = PodShape()
    template_values: tuple[TemplateValue, ...] = ()
    configs: tuple[tuple[str, str], ...] = ()
    claims: tuple[str, ...] = ()
    claim_templates: tuple[str, ...] = ()
    pinned: str = ""
    strategy: str = ""
    max_surge: str = ""
    max_unavailable: str = ""
    ordered: bool = True
    min_ready: float = 0.0
    paused: bool = False
    suspended: bool = False
    owner: str = ""
    deadline: float | None = None
    restart_denial: str | None = None
    elects_leader: bool = False

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.kind}/{self.name}"


class Budget(Namespaced, frozen=True, kw_only=True):
    """A PodDisruptionBudget. `min_available` and `max_unavailable` are "2", "50%" or "".

    `operator` is "Kind/name" of the custom resource that owns the PDB, or "".
    """

    selector: Selector | None = None
    operator: str = ""
    min_available: str = ""
    max_unavailable: str = ""
    always_allow: bool = False
    sync_failed: str = ""


class Claim(Namespaced, frozen=True, kw_only=True):
    """A PersistentVolumeClaim. `volume` is "" while it is not bound."""

    volume: str = ""
    modes: tuple[str, ...] = ()
    storage_class: str = ""
    ephemeral: bool = False
    """Whether the claim is deleted with its pod (a generic ephemeral volume)."""
    terminating: bool = False
    """Whether the claim was deleted, and remains only while a pod uses it."""


class Volume(FrozenStruct, frozen=True, kw_only=True):
    """A PersistentVolume, with its node affinity and its CSI or FlexVolume driver.

    `local` is set for a `local` or `hostPath` volume, whose data stays on its node. `driver` is ""
    for a built-in network volume, such as NFS.
    """

    name: str
    node_terms: tuple[NodeTerm, ...] = ()
    driver: str = ""
    local: bool = False
    uid: str = ""
    retained: bool = False
    """Whether the volume has been bound, and keeps its data after its claim is deleted."""

    @property
    def is_host_path(self) -> bool:
        """Whether the volume is a directory of whichever node runs its pod."""
        return self.local and not self.node_terms


class StorageClass(FrozenStruct, frozen=True, kw_only=True):
    name: str
    topologies: tuple[NodeTerm, ...] = ()


class Service(Namespaced, frozen=True, kw_only=True):
    """A Service. `selector` is empty if its endpoints are external or managed manually."""

    selector: tuple[tuple[str, str], ...] = ()
    ports: tuple[int, ...] = ()
    ips: tuple[str, ...] = ()
    type: str = "ClusterIP"
    external_name: str = ""
    needs_local_endpoint: bool = False
    """See `external_traffic.needs_local_endpoint`."""
    endpoints: tuple[str, ...] | None = None
    """The pod UID of each ready endpoint, or "" if it is no pod. None if they were not read."""


class Peer(FrozenStruct, frozen=True, kw_only=True):
    """The pods that a NetworkPolicy rule allows. If `namespaces` is None, the policy's namespace
    applies."""

    pods: Selector
    namespaces: Selector | None = None


class NetworkPolicy(Namespaced, frozen=True, kw_only=True):
    """A NetworkPolicy that lets the `subject` pods connect to the `egress` peers and accept
    connections from the `ingress` peers."""

    subject: Selector
    egress: tuple[Peer, ...] = ()
    ingress: tuple[Peer, ...] = ()


class ServiceReference(FrozenStruct, frozen=True, kw_only=True):
    """A reference to a Kubernetes Service in a text value, such as an environment variable. `how`
    is the type of match, from strongest to weakest: an address, a hostname or a plain word."""

    service: str
    how: Literal["address", "host", "word"]
    text: str


class ConfigMapReferences(Namespaced, frozen=True, kw_only=True):
    """The Services that a ConfigMap refers to. The ConfigMap's values are not stored."""

    mentions: tuple[tuple[str, ServiceReference], ...] = ()
    """Pairs of a ConfigMap key and a Service that its value refers to."""


class FluxUnit(FrozenStruct, frozen=True, kw_only=True):
    """A Flux Kustomization or HelmRelease, with its `dependsOn` entries as "namespace/name"."""

    kind: str
    namespace: str
    name: str
    depends_on: tuple[str, ...] = ()


class AdmissionWebhook(FrozenStruct, frozen=True, kw_only=True):
    """An admission webhook and the Service that backs it.

    Attributes:
        pods: Whether its rules match the creation of pods.
        evictions: Whether its rules match `pods/eviction`, so that it can deny evictions.
        namespaces: Its namespaceSelector.
        objects: Its objectSelector.
        conditional: Whether it has matchConditions.
        resources: The intercepted resources that moving a pod requires ("pods", "leases").
    """

    name: str
    service: str
    fails_closed: bool = True
    pods: bool = False
    evictions: bool = False
    namespaces: Selector = Selector()
    objects: Selector = Selector()
    conditional: bool = False
    resources: tuple[str, ...] = ()


class Quota(Namespaced, frozen=True, kw_only=True):
    """The pods, CPU and memory that remain available under a ResourceQuota. None means
    unlimited."""

    pods: int | None = None
    cpu: int | None = None
    memory: int | None = None
    cpu_limit: int | None = None
    memory_limit: int | None = None
    replica_sets: int | None = None


class Node(FrozenStruct, frozen=True, kw_only=True):
    """A node as the scheduler sees it. `attachable` is the limit of volumes by CSI driver.
    `manual_labels` are the keys of the labels that were set with kubectl or a similar tool."""

    name: str
    labels: dict[str, str] = {}
    manual_labels: tuple[str, ...] = ()
    taints: tuple[Taint, ...] = ()
    unschedulable: bool = False
    ready: bool = True
    cpu: int = 0
    memory: int = 0
    disk: int = 0
    pods: int = 110
    extended: tuple[tuple[str, int], ...] = ()
    attachable: tuple[tuple[str, int], ...] = ()
    version: str = ""


class Workloads(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of a cluster's workloads. `unread` lists the sources that could not be read."""

    nodes: tuple[Node, ...] = ()
    pods: tuple[Pod, ...] = ()
    controllers: tuple[Controller, ...] = ()
    budgets: tuple[Budget, ...] = ()
    claims: tuple[Claim, ...] = ()
    volumes: tuple[Volume, ...] = ()
    storage: tuple[StorageItem, ...] = ()
    classes: tuple[StorageClass, ...] = ()
    services: tuple[Service, ...] = ()
    policies: tuple[NetworkPolicy, ...] = ()
    namespaces: dict[str, dict[str, str]] = {}
    configs: tuple[ConfigMapReferences, ...] = ()
    flux: tuple[FluxUnit, ...] = ()
    hooks: tuple[AdmissionWebhook, ...] = ()
    quotas: tuple[Quota, ...] = ()
    unattached: tuple[str, ...] = ()
    """The CSI drivers that do not attach volumes (`attachRequired: false`)."""
    external_drivers: tuple[str, ...] = ()
    """The CSI drivers whose annotation declares that they store no data on nodes."""
    empty_dir_bytes: dict[str, int] = {}
    """The size of each measured pod's emptyDir volumes, by the pod's UID."""
    statistics_errors: dict[str, str] = {}
    """Why a node's kubelet did not report those sizes, by node."""
    eviction_denials: dict[str, str] = {}
    """The API server's response for each workload whose dry-run eviction was denied."""
    unread: tuple[Unread, ...] = ()
    unread_in: dict[str, str] = {}
    """The namespace of each Kubernetes object that could not be read, keyed by the name under which
    the failed read is reported. Only reads of a single namespaced object have an entry."""

    @property
    def complete(self) -> bool:
        return not self.unread

    @property
    def gaps(self) -> tuple[Unread, ...]:
        """The failed Kubernetes API reads that can affect any namespace: those of whole resource
        lists and of cluster-scoped objects."""
        return tuple(u for u in self.unread if u.source not in self.unread_in)
