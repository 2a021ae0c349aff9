"""Structs that decode pods and pod templates at three levels of detail.

A cluster can have tens of thousands of pods, so each reader decodes only the fields that it needs.
Each level includes the previous one:

- `PlacedPod`, for observing the cluster: owner, node, phase and readiness.
- `MovingPod`, for drains: resource requests and pawl's markers.
- `PodPart`, for the move planner: all fields that affect scheduling and termination.
"""

import re
from typing import Any

from msgspec import field

from pawl.core.model.kube.api_common import (
    ApiObject,
    ApiStruct,
    BriefMeta,
    Condition,
    ConditionPart,
    NameRef,
    NodeTermsPart,
    SelectorPart,
    has_ready_condition,
)
from pawl.core.model.kube.facts import Toleration
from pawl.core.model.kube.quantity import Quantity

_SLEEP = re.compile(r"\s*(?:/usr)?(?:/bin/)?sleep\s+(\d+(?:\.\d+)?)s?\s*(?:$|;|&&)")


class NodeAffinityPart(ApiStruct, frozen=True, kw_only=True):
    required: NodeTermsPart | None = field(
        name="requiredDuringSchedulingIgnoredDuringExecution", default=None
    )


class PodTermPart(ApiStruct, frozen=True, kw_only=True):
    label_selector: SelectorPart | None = None
    topology_key: str = ""
    namespaces: tuple[str, ...] | None = None
    namespace_selector: SelectorPart | None = None


class PodAffinityPart(ApiStruct, frozen=True, kw_only=True):
    required: tuple[PodTermPart, ...] | None = field(
        name="requiredDuringSchedulingIgnoredDuringExecution", default=None
    )


class AffinityPart(ApiStruct, frozen=True, kw_only=True):
    node: NodeAffinityPart | None = field(name="nodeAffinity", default=None)
    pod: PodAffinityPart | None = field(name="podAffinity", default=None)
    anti: PodAffinityPart | None = field(name="podAntiAffinity", default=None)


class SpreadPart(ApiStruct, frozen=True, kw_only=True):
    topology_key: str = ""
    max_skew: int = 1
    when_unsatisfiable: str = "DoNotSchedule"
    label_selector: SelectorPart | None = None
    min_domains: int | None = None
    node_affinity_policy: str = "Honor"
    node_taints_policy: str = "Ignore"
    match_label_keys: tuple[str, ...] | None = None


class KeyRef(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    key: str = ""


class FieldRef(ApiStruct, frozen=True, kw_only=True):
    field_path: str = ""


class EnvSource(ApiStruct, frozen=True, kw_only=True):
    config_map: KeyRef | None = field(name="configMapKeyRef", default=None)
    file: KeyRef | None = field(name="fileKeyRef", default=None)
    field_ref: FieldRef = FieldRef()


class EnvPart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    value: str | None = None
    value_from: EnvSource | None = None


class EnvFromPart(ApiStruct, frozen=True, kw_only=True):
    config_map: NameRef | None = field(name="configMapRef", default=None)


class PortPart(ApiStruct, frozen=True, kw_only=True):
    container_port: int = 0
    host_port: int = 0
    protocol: str = "TCP"


class ResourcesPart(ApiStruct, frozen=True, kw_only=True):
    requests: dict[str, Quantity] | None = None
    limits: dict[str, Quantity] | None = None


class ContainerResourcesPart(ApiStruct, frozen=True, kw_only=True):
    """A container, reduced to the fields that determine its resource requests."""

    resources: ResourcesPart | None = None
    restart_policy: str | None = None


class ProbePart(ApiStruct, frozen=True, kw_only=True):
    initial_delay_seconds: float = 0.0


class SleepPart(ApiStruct, frozen=True, kw_only=True):
    seconds: float = 0.0


class ExecPart(ApiStruct, frozen=True, kw_only=True):
    command: tuple[str, ...] | None = None


class HookPart(ApiStruct, frozen=True, kw_only=True):
    sleep: SleepPart | None = None
    exec: ExecPart | None = None


class LifecyclePart(ApiStruct, frozen=True, kw_only=True):
    pre_stop: HookPart | None = None

    @property
    def sleep_seconds(self) -> float:
        """The minimum duration of the preStop hook: its sleep action, or a leading `sleep`
        command."""
        if self.pre_stop is None:
            return 0.0
        if self.pre_stop.sleep is not None:
            return self.pre_stop.sleep.seconds
        command = (self.pre_stop.exec.command if self.pre_stop.exec else None) or ()
        shell = command[2] if len(command) > 2 and command[1] == "-c" else " ".join(command)
        found = _SLEEP.match(shell)
        return float(found[1]) if found else 0.0


class MountPart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    read_only: bool = False
    sub_path: str = ""


class ContainerPart(ContainerResourcesPart, frozen=True, kw_only=True):
    name: str = ""
    image: str = ""
    command: tuple[str, ...] | None = None
    args: tuple[str, ...] | None = None
    env: tuple[EnvPart, ...] | None = None
    env_from: tuple[EnvFromPart, ...] | None = None
    ports: tuple[PortPart, ...] | None = None
    readiness_probe: ProbePart | None = None
    lifecycle: LifecyclePart | None = None
    volume_mounts: tuple[MountPart, ...] | None = None

    @property
    def command_line(self) -> tuple[str, ...]:
        return (*(self.command or ()), *(self.args or ()))


class EmptyDirPart(ApiStruct, frozen=True, kw_only=True):
    medium: str = ""
    size_limit: Quantity | None = None


class HostPathPart(ApiStruct, frozen=True, kw_only=True):
    path: str = ""
    type: str = ""


class ClaimRef(ApiStruct, frozen=True, kw_only=True):
    claim_name: str = ""


class ConfigMapVolumePart(ApiStruct, frozen=True, kw_only=True):
    """A mounted ConfigMap. All keys are mounted if `items` is empty."""

    name: str = ""
    items: tuple[KeyRef, ...] | None = None


class ProjectedSource(ApiStruct, frozen=True, kw_only=True):
    service_account_token: ApiStruct | None = None
    config_map: ConfigMapVolumePart | None = None


class ProjectedPart(ApiStruct, frozen=True, kw_only=True):
    sources: tuple[ProjectedSource, ...] | None = None


class VolumePart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    empty_dir: EmptyDirPart | None = None
    host_path: HostPathPart | None = None
    claim: ClaimRef | None = field(name="persistentVolumeClaim", default=None)
    ephemeral: dict[str, Any] | None = None
    config_map: ConfigMapVolumePart | None = None
    projected: ProjectedPart | None = None


class GatePart(ApiStruct, frozen=True, kw_only=True):
    condition_type: str = ""


class NodeNamePart(ApiStruct, frozen=True, kw_only=True):
    node_name: str = ""
    restart_policy: str = "Always"


class PodResourcesPart(NodeNamePart, frozen=True, kw_only=True):
    """A pod spec, reduced to resource requests, priority, tolerations and the grace period."""

    containers: tuple[ContainerResourcesPart, ...] | None = None
    init_containers: tuple[ContainerResourcesPart, ...] | None = None
    overhead: dict[str, Quantity] | None = None
    resources: ResourcesPart | None = None
    priority: int | None = None
    grace: float | None = field(name="terminationGracePeriodSeconds", default=None)
    tolerations: tuple[Toleration, ...] | None = None


class PodSpecPart(PodResourcesPart, frozen=True, kw_only=True):
    containers: tuple[ContainerPart, ...] | None = None
    init_containers: tuple[ContainerPart, ...] | None = None
    node_selector: dict[str, str] | None = None
    affinity: AffinityPart | None = None
    spread: tuple[SpreadPart, ...] | None = field(name="topologySpreadConstraints", default=None)
    volumes: tuple[VolumePart, ...] | None = None
    host_network: bool = False
    scheduler_name: str = "default-scheduler"
    gates: tuple[GatePart, ...] | None = field(name="readinessGates", default=None)
    service_account: str = field(name="serviceAccountName", default="")
    automount: bool | None = field(name="automountServiceAccountToken", default=None)

    @property
    def token(self) -> bool | None:
        """Whether the pod gets a service account token, or None if the pod spec leaves it unset.

        A projected token counts regardless of `automountServiceAccountToken`. The kube-api-access
        volume that admission adds to each pod does not appear in pod templates.
        """
        for volume in self.volumes or ():
            sources = (volume.projected.sources if volume.projected else None) or ()
            if any(s.service_account_token is not None for s in sources):
                return True
        return self.automount


class WaitingPart(ApiStruct, frozen=True, kw_only=True):
    reason: str = ""


class TerminatedPart(ApiStruct, frozen=True, kw_only=True):
    started_at: str | None = None
    finished_at: str | None = None


class StatePart(ApiStruct, frozen=True, kw_only=True):
    waiting: WaitingPart | None = None
    terminated: TerminatedPart | None = None


class ContainerStatusPart(ApiStruct, frozen=True, kw_only=True):
    state: StatePart | None = None
    last_state: StatePart | None = None
    restart_count: int = 0


class PhasePart(ApiStruct, frozen=True, kw_only=True):
    phase: str = ""

    @property
    def finished(self) -> bool:
        return self.phase in ("Succeeded", "Failed")


class ReadyPart(PhasePart, frozen=True, kw_only=True):
    conditions: tuple[Condition, ...] | None = None
    containers: tuple[ContainerStatusPart, ...] | None = field(
        name="containerStatuses", default=None
    )
    inits: tuple[ContainerStatusPart, ...] | None = field(
        name="initContainerStatuses", default=None
    )

    @property
    def ready(self) -> bool:
        return has_ready_condition(self.conditions)


class PodStatusPart(ReadyPart, frozen=True, kw_only=True):
    conditions: tuple[ConditionPart, ...] | None = None
    start_time: str | None = None


class PlacedPod(ApiStruct, frozen=True, kw_only=True):
    metadata: BriefMeta = BriefMeta()
    spec: NodeNamePart = NodeNamePart()
    status: ReadyPart = ReadyPart()


class MovingPod(ApiObject, frozen=True, kw_only=True):
    spec: PodResourcesPart = PodResourcesPart()
    status: PodStatusPart = PodStatusPart()


class PodPart(ApiObject, frozen=True, kw_only=True):
    spec: PodSpecPart = PodSpecPart()
    status: PodStatusPart = PodStatusPart()


class TemplatePart(ApiObject, frozen=True, kw_only=True):
    spec: PodSpecPart = PodSpecPart()
