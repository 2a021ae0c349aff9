"""Structs that decode the fields pawl needs from controllers, PDBs, storage and network objects,
webhooks, quotas and nodes."""

from typing import Any

from msgspec import field

from pawl.core.model.endpoints import is_host
from pawl.core.model.facts.cluster import Taint, UnmanagedNodeKind
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.api_common import (
    ApiObject,
    ApiStruct,
    ConditionPart,
    MetaPart,
    NameRef,
    NodeTermsPart,
    RequirementPart,
    SelectorPart,
    has_ready_condition,
)
from pawl.core.model.kube.api_pods import HostPathPart, TemplatePart
from pawl.core.model.kube.facts import CONTROL_PLANE
from pawl.core.model.kube.quantity import Quantity


class RollingPart(ApiStruct, frozen=True, kw_only=True):
    max_surge: int | str | None = None
    max_unavailable: int | str | None = None


class StrategyPart(ApiStruct, frozen=True, kw_only=True):
    type: str = ""
    rolling_update: RollingPart | None = None
    canary: RollingPart | None = None


class ControllerSpecPart(ApiStruct, frozen=True, kw_only=True):
    """The combined spec fields of Deployment, StatefulSet, DaemonSet, Job, Rollout and
    ReplicaSet."""

    replicas: int | None = None
    selector: dict[str, Any] | None = None  # A ReplicationController has a plain label map.
    template: TemplatePart = TemplatePart()
    strategy: StrategyPart | None = None
    update_strategy: StrategyPart | None = None
    pod_management_policy: str = "OrderedReady"
    claim_templates: tuple[ApiObject, ...] | None = field(name="volumeClaimTemplates", default=None)
    min_ready_seconds: float = 0.0
    paused: bool = False
    suspend: bool = False
    parallelism: int | None = None
    active_deadline_seconds: float | None = None


class ControllerStatusPart(ApiStruct, frozen=True, kw_only=True):
    desired_scheduled: int = field(name="desiredNumberScheduled", default=0)
    observed_generation: int | str = 0  # Argo Rollouts uses a string.
    replicas: int = 0
    updated_replicas: int = 0
    conditions: tuple[ConditionPart, ...] | None = None

    @property
    def is_finished(self) -> bool:
        """Whether a Job has completed or failed, and so creates no more pods."""
        ends = ("Complete", "Failed")
        return any(c.type in ends and c.status == "True" for c in self.conditions or ())


class ControllerPart(ApiObject, frozen=True, kw_only=True):
    spec: ControllerSpecPart = ControllerSpecPart()
    status: ControllerStatusPart = ControllerStatusPart()


class JobTemplatePart(ApiStruct, frozen=True, kw_only=True):
    spec: ControllerSpecPart = ControllerSpecPart()


class CronSpecPart(ApiStruct, frozen=True, kw_only=True):
    suspend: bool = False
    job_template: JobTemplatePart = JobTemplatePart()


class CronJobPart(ApiObject, frozen=True, kw_only=True):
    spec: CronSpecPart = CronSpecPart()


class BudgetSpecPart(ApiStruct, frozen=True, kw_only=True):
    selector: SelectorPart | None = None
    min_available: int | str | None = None
    max_unavailable: int | str | None = None
    unhealthy: str = field(name="unhealthyPodEvictionPolicy", default="")


class BudgetStatusPart(ApiStruct, frozen=True, kw_only=True):
    disruptions_allowed: int = 0
    current_healthy: int = 0
    desired_healthy: int = 0
    expected_pods: int = 0
    observed_generation: int | None = None
    conditions: tuple[ConditionPart, ...] | None = None


class BudgetPart(ApiObject, frozen=True, kw_only=True):
    spec: BudgetSpecPart = BudgetSpecPart()
    status: BudgetStatusPart | None = None
    """The PDB's status, or None if it has no status yet."""

    @property
    def allowed(self) -> int:
        """The number of disruptions that the PDB allows now, or 0 if its status is out of date."""
        if self.status is None or (self.status.observed_generation or 0) < self.metadata.generation:
            return 0
        return self.status.disruptions_allowed

    @property
    def sync_failed(self) -> str:
        """Why the disruption controller cannot compute the PDB's status, or "" if it can."""
        for c in (self.status.conditions if self.status else None) or ():
            if c.type == "DisruptionAllowed" and c.reason == "SyncFailed":
                return c.message or c.reason
        return ""


class ClaimSpecPart(ApiStruct, frozen=True, kw_only=True):
    access_modes: tuple[str, ...] | None = None
    volume_name: str = ""
    storage_class_name: str | None = None


class ClaimPart(ApiObject, frozen=True, kw_only=True):
    spec: ClaimSpecPart = ClaimSpecPart()


class VolumeAffinityPart(ApiStruct, frozen=True, kw_only=True):
    required: NodeTermsPart | None = None


class CsiSource(ApiStruct, frozen=True, kw_only=True):
    driver: str = ""


class PersistentSpecPart(ApiStruct, frozen=True, kw_only=True):
    node_affinity: VolumeAffinityPart | None = None
    csi: CsiSource | None = None
    flex_volume: CsiSource | None = None
    claim_ref: MetaPart | None = None
    persistent_volume_reclaim_policy: str = "Retain"
    local: dict[str, Any] | None = None
    host_path: HostPathPart | None = None


class PersistentVolumePart(ApiObject, frozen=True, kw_only=True):
    spec: PersistentSpecPart = PersistentSpecPart()


class TopologyPart(ApiStruct, frozen=True, kw_only=True):
    expressions: tuple[RequirementPart, ...] | None = field(
        name="matchLabelExpressions", default=None
    )


class StorageClassPart(ApiObject, frozen=True, kw_only=True):
    allowed_topologies: tuple[TopologyPart, ...] | None = None


class AllocatablePart(ApiStruct, frozen=True, kw_only=True):
    count: int | None = None


class CsiNodeDriverPart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    allocatable: AllocatablePart | None = None


class CsiNodeSpecPart(ApiStruct, frozen=True, kw_only=True):
    drivers: tuple[CsiNodeDriverPart, ...] | None = None


class CsiNodePart(ApiObject, frozen=True, kw_only=True):
    spec: CsiNodeSpecPart = CsiNodeSpecPart()


class CsiDriverSpecPart(ApiStruct, frozen=True, kw_only=True):
    attach_required: bool = True


class CsiDriverPart(ApiObject, frozen=True, kw_only=True):
    spec: CsiDriverSpecPart = CsiDriverSpecPart()


class ServicePortPart(ApiStruct, frozen=True, kw_only=True):
    port: int = 0


class ServiceSpecPart(ApiStruct, frozen=True, kw_only=True):
    selector: dict[str, str] | None = None
    ports: tuple[ServicePortPart, ...] | None = None
    cluster_ips: tuple[str, ...] | None = field(name="clusterIPs", default=None)
    type: str = "ClusterIP"
    external_name: str = ""
    external_traffic_policy: str = ""


class ServicePart(ApiObject, frozen=True, kw_only=True):
    spec: ServiceSpecPart = ServiceSpecPart()

    @property
    def needs_local_endpoint(self) -> bool:
        return external_traffic.needs_local_endpoint(
            self.spec.type, self.spec.external_traffic_policy, self.metadata.annotations or {}
        )


class PeerPart(ApiStruct, frozen=True, kw_only=True):
    pod_selector: SelectorPart | None = None
    namespace_selector: SelectorPart | None = None


class EgressPart(ApiStruct, frozen=True, kw_only=True):
    to: tuple[PeerPart, ...] | None = None


class IngressPart(ApiStruct, frozen=True, kw_only=True):
    peers: tuple[PeerPart, ...] | None = field(name="from", default=None)


class PolicySpecPart(ApiStruct, frozen=True, kw_only=True):
    pod_selector: SelectorPart | None = None
    egress: tuple[EgressPart, ...] | None = None
    ingress: tuple[IngressPart, ...] | None = None


class PolicyPart(ApiObject, frozen=True, kw_only=True):
    spec: PolicySpecPart = PolicySpecPart()


class ConfigMapPart(ApiObject, frozen=True, kw_only=True):
    data: dict[str, str] | None = None


class ObjectRef(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    namespace: str = ""

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"


class FluxSpecPart(ApiStruct, frozen=True, kw_only=True):
    depends_on: tuple[ObjectRef, ...] | None = None


class FluxPart(ApiObject, frozen=True, kw_only=True):
    spec: FluxSpecPart = FluxSpecPart()


class HookClientPart(ApiStruct, frozen=True, kw_only=True):
    service: ObjectRef | None = None
    url: str | None = None
    ca: str = field(name="caBundle", default="")


class HookRulePart(ApiStruct, frozen=True, kw_only=True):
    operations: tuple[str, ...] = ()
    groups: tuple[str, ...] = field(name="apiGroups", default=())
    versions: tuple[str, ...] = field(name="apiVersions", default=())
    resources: tuple[str, ...] = ()
    scope: str = "*"

    def matches(self, group: str, resource: str) -> bool:
        """Return whether the rule matches a resource such as "pods" or "pods/eviction" in an API
        group.

        "pods/*" matches both (apiserver, pkg/admission/plugin/webhook/predicates/rules/rules.go).
        """
        name, _, sub = resource.partition("/")
        patterns = {resource, f"{name}/*", "*/*", f"*/{sub}" if sub else "*"}
        if self.scope == ("Namespaced" if name == "nodes" else "Cluster"):
            return False
        return bool({group, "*"} & set(self.groups)) and bool(patterns & set(self.resources))


class HookEntryPart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    client_config: HookClientPart = HookClientPart()
    failure_policy: str = "Fail"
    rules: tuple[HookRulePart, ...] | None = None
    namespaces: SelectorPart | None = field(name="namespaceSelector", default=None)
    objects: SelectorPart | None = field(name="objectSelector", default=None)
    match_conditions: tuple[NameRef, ...] | None = None


class HooksPart(ApiObject, frozen=True, kw_only=True):
    webhooks: tuple[HookEntryPart, ...] | None = None


class QuotaSpecPart(ApiStruct, frozen=True, kw_only=True):
    hard: dict[str, Quantity] | None = None
    scopes: tuple[str, ...] | None = None
    scope_selector: dict[str, Any] | None = None


class QuotaStatusPart(ApiStruct, frozen=True, kw_only=True):
    used: dict[str, Quantity] | None = None


class QuotaPart(ApiObject, frozen=True, kw_only=True):
    spec: QuotaSpecPart = QuotaSpecPart()
    status: QuotaStatusPart = QuotaStatusPart()


class NodeSpecPart(ApiStruct, frozen=True, kw_only=True):
    unschedulable: bool = False
    taints: tuple[Taint, ...] | None = None
    provider_id: str = field(name="providerID", default="")


class NodeInfoPart(ApiStruct, frozen=True, kw_only=True):
    kubelet: str = field(name="kubeletVersion", default="")
    runtime: str = field(name="containerRuntimeVersion", default="")
    kernel: str = field(name="kernelVersion", default="")
    os_image: str = ""
    machine_id: str = field(name="machineID", default="")
    boot_id: str = field(name="bootID", default="")
    system: str = field(name="operatingSystem", default="")


class AddressPart(ApiStruct, frozen=True, kw_only=True):
    type: str = ""
    address: str = ""


class NodeStatusPart(ApiStruct, frozen=True, kw_only=True):
    allocatable: dict[str, Quantity] | None = None
    conditions: tuple[ConditionPart, ...] | None = None
    node_info: NodeInfoPart = NodeInfoPart()
    addresses: tuple[AddressPart, ...] | None = None
    volumes_attached: tuple[dict[str, str], ...] | None = None

    @property
    def ready(self) -> bool:
        return has_ready_condition(self.conditions)


class _OwnedMetadata(ApiStruct, frozen=True, kw_only=True):
    labels: dict[str, object] = field(name="f:labels", default_factory=dict)


class _OwnedFields(ApiStruct, frozen=True, kw_only=True):
    metadata: _OwnedMetadata | None = field(name="f:metadata", default=None)


class _FieldManager(ApiStruct, frozen=True, kw_only=True):
    manager: str = ""
    owned: _OwnedFields | None = field(name="fieldsV1", default=None)


class NodeMetaPart(MetaPart, frozen=True, kw_only=True):
    managed_fields: tuple[_FieldManager, ...] | None = None

    @property
    def manual_labels(self) -> tuple[str, ...]:
        """The keys of the labels that only kubectl, Terraform or the Python client (Ansible) owns.
        Unlike a kubelet or a controller, these tools do not label a new node automatically."""
        manual, automatic = set[str](), set[str]()
        for entry in self.managed_fields or ():
            if entry.owned and entry.owned.metadata:
                is_manual = entry.manager.startswith(("kubectl", "Terraform", "OpenAPI-Generator"))
                (manual if is_manual else automatic).update(entry.owned.metadata.labels)
        return tuple(sorted(key[2:] for key in manual - automatic if key.startswith("f:")))


class NodePart(ApiStruct, frozen=True, kw_only=True):
    metadata: NodeMetaPart = NodeMetaPart()
    spec: NodeSpecPart = NodeSpecPart()
    status: NodeStatusPart = NodeStatusPart()

    @property
    def control_plane(self) -> bool:
        """Whether the node has a control plane label, which a kubelet is not allowed to set."""
        return any(label in (self.metadata.labels or {}) for label in CONTROL_PLANE)

    @property
    def instance_id(self) -> str:
        """The last segment of the node's provider ID, such as an EC2 instance ID, or ""."""
        return self.spec.provider_id.rpartition("/")[2]

    @property
    def address(self) -> str:
        """The node's first internal or else external address, or its name if it has none. The
        kubelet sets the addresses, and the API does not validate them."""
        addresses = reversed(self.status.addresses or ())
        by_type = {a.type: a.address for a in addresses if is_host(a.address)}
        return by_type.get("InternalIP") or by_type.get("ExternalIP") or self.metadata.name

    @property
    def special_type(self) -> UnmanagedNodeKind:
        """The node's type if it is "Windows" or "virtual", or "" for a Linux host with a kubelet.

        Virtual nodes are recognized by their kubelet version or by the labels of virtual-kubelet
        and Liqo.
        """
        info = self.status.node_info
        if info.system == "windows":
            return "Windows"
        labels = (self.metadata.labels or {}).values()
        virtual = "-vk-" in info.kubelet or {"virtual-kubelet", "virtual-node"} & {*labels}
        return "virtual" if virtual else ""
