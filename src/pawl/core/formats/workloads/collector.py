"""Builds the workload snapshot from pages of API objects, without retaining the objects.

Kinds must be added in the order of `KIND_SCHEMAS`, so that referenced objects come first:
namespaces before their selectors, Services before the values that refer to them, and controllers
before their pods. This module handles the data that spans several objects: owners, shared pod
shapes and replica counts.
"""

import sys
from collections.abc import Iterable
from typing import Any

import msgspec

from pawl.core.formats.workloads import convert
from pawl.core.formats.workloads.pod_spec import config_map_keys, pod_shape_of, template_values
from pawl.core.formats.workloads.service_references import ServiceIndex
from pawl.core.model.dates import unix_time
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.kube import api_objects as o
from pawl.core.model.kube.api_common import ApiObject, ConditionPart, MetaPart
from pawl.core.model.kube.api_pods import PodPart, PodSpecPart, ReadyPart
from pawl.core.model.kube.facts import (
    AdmissionWebhook,
    Budget,
    Claim,
    ConfigMapReferences,
    Controller,
    FluxUnit,
    NetworkPolicy,
    Node,
    Pod,
    PodShape,
    Quota,
    Service,
    StorageClass,
    Volume,
    Workloads,
)
from pawl.core.model.kube.owners import top_level_owner
from pawl.core.model.kube.quantity import int_or_percent

KIND_SCHEMAS: dict[str, type[Any]] = {
    "Namespace": ApiObject,
    "Node": o.NodePart,
    "CSINode": o.CsiNodePart,
    "CSIDriver": o.CsiDriverPart,
    "StorageClass": o.StorageClassPart,
    "PersistentVolume": o.PersistentVolumePart,
    "PersistentVolumeClaim": o.ClaimPart,
    "Service": o.ServicePart,
    "Deployment": o.ControllerPart,
    "StatefulSet": o.ControllerPart,
    "DaemonSet": o.ControllerPart,
    "ReplicaSet": o.ControllerPart,
    "ReplicationController": o.ControllerPart,
    "Rollout": o.ControllerPart,
    "Job": o.ControllerPart,
    "CronJob": o.CronJobPart,
    "PodDisruptionBudget": o.BudgetPart,
    "NetworkPolicy": o.PolicyPart,
    "ResourceQuota": o.QuotaPart,
    "ValidatingWebhookConfiguration": o.HooksPart,
    "MutatingWebhookConfiguration": o.HooksPart,
    "Kustomization": o.FluxPart,
    "HelmRelease": o.FluxPart,
    "Pod": PodPart,
    "ConfigMap": o.ConfigMapPart,
}
"""The struct into which each collected kind is decoded."""

STATIC = "Static"
"""The placeholder kind for the workload of a static pod, which has no controller in the API."""
BARE = "Pod"
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
STORAGE_ANNOTATION = "pawl.dev/storage"
"""With the value "external" on a CSIDriver, it declares that the driver stores no data on nodes."""
DO_NOT_EVICT_ANNOTATIONS = (
    (SAFE_TO_EVICT, "false"),
    ("karpenter.sh/do-not-disrupt", "true"),
    ("karpenter.sh/do-not-evict", "true"),
)
NEW_NODE_SECONDS, MAX_EARLY_STARTUP_SECONDS = 60.0, 15.0
"""A pod that started within `NEW_NODE_SECONDS` of its node becoming Ready also waited for the
node's network and kube-proxy, so its startup time is capped at `MAX_EARLY_STARTUP_SECONDS`."""
_INT32 = 2**31 - 1
_KEPT_ANNOTATIONS = ("pawl.dev/", "argocd.argoproj.io/", "meta.helm.sh/release-name")


class WorkloadCollector:
    """Builds a snapshot of a cluster's workloads from Kubernetes API objects. Add the objects kind
    by kind in the order of `KIND_SCHEMAS`, then call `facts` to get the snapshot."""

    def __init__(self) -> None:
        self._namespaces: dict[str, dict[str, str]] = {}
        self._nodes: dict[str, Node] = {}
        self._ready_since: dict[str, float] = {}
        self._limits: dict[str, tuple[tuple[str, int], ...]] = {}
        self._unattached: list[str] = []
        self._external_drivers: list[str] = []
        self._classes: list[StorageClass] = []
        self._volumes: list[Volume] = []
        self._claims: list[Claim] = []
        self._services: list[Service] = []
        self._index: ServiceIndex | None = None
        self._controllers: dict[str, Controller] = {}
        self._pod_counts: dict[str, int] = {}
        self._pods: list[Pod] = []
        self._budgets: list[Budget] = []
        self._policies: list[NetworkPolicy] = []
        self._quotas: list[Quota] = []
        self._hooks: list[AdmissionWebhook] = []
        self._flux: list[FluxUnit] = []
        self._configs: list[ConfigMapReferences] = []
        self._used_config_maps: set[str] = set()
        self._unread: list[Unread] = []
        self._unread_in: dict[str, str] = {}
        self._shapes: dict[PodShape, PodShape] = {}
        self._labels: dict[tuple[tuple[str, str], ...], dict[str, str]] = {}

    # -- adding objects ----------------------------------------------------------------------

    def add(self, kind: str, items: Iterable[Any]) -> None:
        """Add objects of one kind, decoded as `KIND_SCHEMAS[kind]`.

        An object with an invalid value, which the schema of a custom resource may allow, is
        recorded as unread.
        """
        for item in items:
            try:
                self._add_object(kind, item)
            except ValueError as error:
                meta = item.metadata
                name = f"{meta.namespace}/{meta.name}" if meta.namespace else meta.name
                self.unread(f"{kind} {name}", str(error), meta.namespace)

    def _add_object(self, kind: str, item: Any) -> None:
        match kind:
            case "Pod":
                self._add_pod(item)
            case "ConfigMap":
                self._add_config_map(item)
            case "Namespace":
                self._add_namespace(item)
            case "Node":
                self._nodes[item.metadata.name] = convert.node(item)
                for c in item.status.conditions or ():
                    if c.type == "Ready" and (since := unix_time(c.changed)):
                        self._ready_since[item.metadata.name] = since
            case "CSINode":
                self._limits[item.metadata.name] = convert.attach_limits(item)
            case "CSIDriver":
                if not item.spec.attach_required:
                    self._unattached.append(item.metadata.name)
                if (item.metadata.annotations or {}).get(STORAGE_ANNOTATION) == "external":
                    self._external_drivers.append(item.metadata.name)
            case "StorageClass":
                self._classes.append(convert.storage_class(item))
            case "PersistentVolume":
                self._volumes.append(convert.volume(item))
            case "PersistentVolumeClaim":
                self._claims.append(convert.claim(item))
            case "Service":
                self._services.append(convert.service(item))
                self._index = None
            case "PodDisruptionBudget":
                self._budgets.append(convert.budget(item))
            case "NetworkPolicy":
                self._policies.append(convert.policy(item))
            case "ResourceQuota":
                if (quota := convert.quota(item)) is not None:
                    self._quotas.append(quota)
            case "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration":
                self._hooks += convert.hooks(item)
            case "Kustomization" | "HelmRelease":
                self._flux.append(convert.flux_unit(kind, item))
            case "CronJob":
                spec, none = item.spec.job_template.spec, o.ControllerStatusPart()
                self._add_controller(kind, item.metadata, spec, none, suspended=item.spec.suspend)
            case _:
                parent = item.metadata.controller
                is_revision = parent is not None and parent.kind in ("Deployment", "Rollout")
                if kind != "ReplicaSet" or not is_revision:
                    self._add_controller(kind, item.metadata, item.spec, item.status)

    def unread(self, source: str, why: str, namespace: str = "") -> None:
        """Record that a Kubernetes resource list or object could not be read. Set `namespace` if it
        is a single namespaced object."""
        self._unread.append(Unread(source=source, why=why))
        if namespace:
            self._unread_in[source] = namespace

    def facts(self) -> Workloads:
        """Return a snapshot of the cluster's workloads, built from all API objects added so far."""
        return Workloads(
            nodes=tuple(
                msgspec.structs.replace(n, attachable=self._limits.get(n.name, ()))
                for n in sorted(self._nodes.values(), key=lambda n: n.name)
            ),
            pods=tuple(self._pods),
            controllers=tuple(
                self._with_counted_replicas(self._controllers[k]) for k in sorted(self._controllers)
            ),
            budgets=tuple(sorted(self._budgets, key=lambda b: b.key)),
            claims=tuple(self._claims),
            volumes=tuple(self._volumes),
            classes=tuple(self._classes),
            services=tuple(self._services),
            policies=tuple(self._policies),
            namespaces=self._namespaces,
            configs=tuple(self._configs),
            flux=tuple(self._flux),
            hooks=tuple(self._hooks),
            quotas=tuple(self._quotas),
            unattached=tuple(self._unattached),
            external_drivers=tuple(self._external_drivers),
            unread=tuple(self._unread),
            unread_in=self._unread_in,
        )

    def _with_counted_replicas(self, controller: Controller) -> Controller:
        """Set the replica count of a workload that has no controller object to its number of
        pods."""
        count = self._pod_counts.get(controller.key)
        return controller if count is None else msgspec.structs.replace(controller, replicas=count)

    @property
    def services(self) -> ServiceIndex:
        if self._index is None:
            self._index = ServiceIndex(self._services)
        return self._index

    # -- data that depends on other objects --------------------------------------------------

    def _shape(self, spec: PodSpecPart, namespace: str) -> PodShape:
        pod_shape = pod_shape_of(spec, namespace, self._namespaces)
        return self._shapes.setdefault(pod_shape, pod_shape)

    def _intern_labels(self, labels: dict[str, str] | None) -> dict[str, str]:
        own = labels or {}
        return self._labels.setdefault(tuple(own.items()), own)

    def _add_namespace(self, item: ApiObject) -> None:
        self._namespaces[item.metadata.name] = {
            "kubernetes.io/metadata.name": item.metadata.name,
            **(item.metadata.labels or {}),
        }

    def _add_controller(
        self,
        kind: str,
        meta: MetaPart,
        spec: o.ControllerSpecPart,
        status: o.ControllerStatusPart,
        *,
        suspended: bool = False,
    ) -> None:
        strategy = spec.strategy or spec.update_strategy or o.StrategyPart()
        rolling = strategy.rolling_update or strategy.canary or o.RollingPart()
        pod, owner = spec.template, meta.controller
        if kind in ("Job", "CronJob"):
            replicas = 1 if spec.parallelism is None else spec.parallelism
        elif kind == "DaemonSet":
            replicas = status.desired_scheduled
        else:
            replicas = 1 if spec.replicas is None else spec.replicas
        if not 0 <= replicas <= _INT32:
            raise ValueError(f"the replica count {replicas} is not between 0 and {_INT32}")
        controller = Controller(
            kind=kind,
            namespace=meta.namespace,
            name=meta.name,
            replicas=replicas,
            labels=meta.labels or {},
            annotations=_annotations(meta, pod.metadata),
            pod_labels=self._intern_labels(pod.metadata.labels),
            shape=self._shape(pod.spec, meta.namespace),
            template_values=tuple(template_values(pod.spec)),
            configs=config_map_keys(pod.spec),
            claims=_claims(pod.spec, ""),
            claim_templates=tuple(t.metadata.name for t in spec.claim_templates or ()),
            pinned=pod.spec.node_name,
            strategy=strategy.type or ("Canary" if strategy.canary else ""),
            max_surge=int_or_percent(rolling.max_surge),
            max_unavailable=int_or_percent(rolling.max_unavailable),
            ordered=spec.pod_management_policy != "Parallel",
            min_ready=spec.min_ready_seconds,
            paused=spec.paused,
            suspended=suspended or spec.suspend or (kind == "Job" and status.is_finished),
            owner=f"{owner.kind}/{owner.name}" if owner else "",
            deadline=spec.active_deadline_seconds,
        )  # fmt: skip
        self._controllers[controller.key] = controller
        self._used_config_maps.update(f"{meta.namespace}/{name}" for name, _ in controller.configs)

    def _add_pod(self, item: PodPart) -> None:
        meta, spec, status = item.metadata, item.spec, item.status
        if meta.is_pawl_test:
            return
        conditions = {c.type: c for c in status.conditions or ()}
        ready = conditions.get("Ready")
        owner = self._owner(item)
        annotations = meta.annotations or {}
        self._pods.append(
            Pod(
                namespace=sys.intern(meta.namespace),
                name=meta.name,
                uid=meta.uid,
                node=sys.intern(spec.node_name),
                labels=self._intern_labels(meta.labels),
                owner=owner,
                shape=self._shape(spec, meta.namespace),
                claims=_claims(spec, meta.name),
                mirror=meta.is_mirror_pod,
                ready=ready is not None and ready.status == "True",
                phase=sys.intern(status.phase or "Pending"),
                terminating=meta.deleted is not None,
                finalizers=meta.finalizers or (),
                waiting=waiting_reason(status),
                startup_seconds=_startup_seconds(
                    unix_time(status.start_time), ready, self._ready_since.get(spec.node_name)
                ),
                kept=next((k for k, v in DO_NOT_EVICT_ANNOTATIONS if annotations.get(k) == v), ""),
                is_safe_to_evict=annotations.get(SAFE_TO_EVICT) == "true",
            )
        )

    def _owner(self, item: PodPart) -> str:
        """Return the key of the pod's workload, which is derived from the pod itself if the API
        server did not return the pod's controller."""
        meta = item.metadata
        owner = meta.controller
        if owner is None:
            kind, name = BARE, meta.name
        elif owner.kind == "Node":
            kind, name = STATIC, meta.name
        else:
            kind, name = top_level_owner(owner.kind, owner.name, meta.labels)
        key = sys.intern(f"{meta.namespace}/{kind}/{name}")
        if key not in self._controllers:
            self._controllers[key] = Controller(
                kind=kind,
                namespace=meta.namespace,
                name=name,
                labels=meta.labels or {},
                annotations=_annotations(meta),
                pod_labels=self._intern_labels(meta.labels),
                shape=self._shape(item.spec, meta.namespace),
                template_values=tuple(template_values(item.spec)),
                configs=config_map_keys(item.spec),
                claims=_claims(item.spec, meta.name),
            )
            self._pod_counts[key] = 0
            self._used_config_maps.update(
                f"{meta.namespace}/{n}" for n, _ in self._controllers[key].configs
            )
        if key in self._pod_counts:
            self._pod_counts[key] += 1
        return key

    def _add_config_map(self, item: o.ConfigMapPart) -> None:
        ns = item.metadata.namespace
        if not item.data or f"{ns}/{item.metadata.name}" not in self._used_config_maps:
            return
        found = tuple(
            (key, mention)
            for key, value in item.data.items()
            for mention in self.services.named(value, ns, key)
        )
        if found:
            self._configs.append(
                ConfigMapReferences(namespace=ns, name=item.metadata.name, mentions=found)
            )


def _annotations(*metas: MetaPart) -> dict[str, str]:
    return {
        k: v
        for meta in metas
        for k, v in (meta.annotations or {}).items()
        if k.startswith(_KEPT_ANNOTATIONS)
    }


def _claims(spec: PodSpecPart, pod: str) -> tuple[str, ...]:
    """Return the names of the PersistentVolumeClaims that a pod spec uses. The claim of a generic
    ephemeral volume is named "POD-VOLUME"."""
    return tuple(
        v.claim.claim_name if v.claim else f"{pod}-{v.name}"
        for v in spec.volumes or ()
        if v.claim or (v.ephemeral is not None and pod)
    )


def waiting_reason(status: ReadyPart) -> str:
    """Return why a container cannot run, such as "CrashLoopBackOff", or "" if there is no error."""
    for c in (*(status.inits or ()), *(status.containers or ())):
        if c.state and c.state.waiting and c.state.waiting.reason not in (
            "", "ContainerCreating", "PodInitializing",
        ):  # fmt: skip
            return sys.intern(c.state.waiting.reason)
    return ""


def _startup_seconds(
    start: float | None, ready: ConditionPart | None, node_since: float | None
) -> float | None:
    """Return the seconds from a pod's start until it became Ready, or None if that is unknown."""
    end = unix_time(ready.changed) if ready and ready.status == "True" else None
    if start is None or end is None:
        return None
    took = max(0.0, end - start)
    early = node_since is not None and 0 <= start - node_since < NEW_NODE_SECONDS
    return min(took, MAX_EARLY_STARTUP_SECONDS) if early else took
