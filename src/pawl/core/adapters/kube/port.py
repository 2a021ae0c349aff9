"""Implements the `Kube` interface, which cordons and taints nodes and evicts pods. All operations
are idempotent."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any

from pawl.core.adapters.kube import pod_check, revisions
from pawl.core.adapters.kube.client import WEBHOOK_FAILURE, KubeClient, KubeDenied, KubeRefused
from pawl.core.adapters.kube.destinations import DestinationReader
from pawl.core.adapters.kube.kubeadm_config import (
    RECORDED_ETCD_TAG,
    for_rollback,
    for_version,
    parse_state,
    with_api_server_flags,
    with_etcd_tag,
)
from pawl.core.adapters.kube.objects import (
    Attachment,
    EventPart,
    IgnoredResponse,
    LeaseObject,
    PodMetrics,
)
from pawl.core.adapters.kube.paths import namespaced_path, object_path, segment
from pawl.core.adapters.kube.pods import CORDONED_BY, pod_of
from pawl.core.adapters.kube.replicas import RESTARTED_AT, replica_status
from pawl.core.adapters.kube.watch import LAST_WAIT, OnChange, watch
from pawl.core.formats.kubeadm_objects import CLUSTER_ADMINS
from pawl.core.model.errors import Temporary, Unreachable
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import KubeadmState, Taint
from pawl.core.model.facts.destinations import Destinations
from pawl.core.model.facts.workloads import ForcedRestart
from pawl.core.model.kube.api_objects import ConfigMapPart, ControllerPart, NodePart
from pawl.core.model.kube.api_pods import MovingPod
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.quantity import MILLI, parse
from pawl.core.ports.kube import EvictionResult, PodCheck, ReplicaStatus
from pawl.core.ports.pod import Pod

_CONFIG = object_path("kube-system", "ConfigMap", "kubeadm-config")
CLUSTER_CONFIGURATION_KEY = "ClusterConfiguration"
"""The key in the kubeadm-config ConfigMap that holds the ClusterConfiguration as YAML."""
Patch = dict[str, Any]
MAX_CONCURRENT_REPLICA_READS = 16
"""Keeps the polls of a hundred drains from occupying all connections, which would delay the renewal
of the Lease. The connection pool's CPU time per request also grows with its size."""
OVERLAPPING = "This pod has more than one PodDisruptionBudget"
_ADMISSION_ERRORS = (OVERLAPPING, WEBHOOK_FAILURE, "ValidatingAdmissionPolicy")
_LEASES = "/apis/coordination.k8s.io/v1/leases"
_BUDGET = re.compile(r"disruption budget (\S+) ")


def node_path(node: str) -> str:
    return f"/api/v1/nodes/{segment(node)}"


class ApiKube:
    """Makes changes to nodes and pods through the Kubernetes API. Implements the `Kube`
    interface."""

    def __init__(self, client: KubeClient, longest_wait: float = LAST_WAIT) -> None:
        """Initialize with `longest_wait`, the maximum backoff in seconds for a failed watch."""
        self._client = client
        self._longest_wait = longest_wait
        self._destinations = DestinationReader(client)
        self._replica_reads = asyncio.Semaphore(MAX_CONCURRENT_REPLICA_READS)

    async def pods_on(self, node: str) -> tuple[Pod, ...]:
        selector = {"fieldSelector": f"spec.nodeName={node}"}
        return tuple(
            pod_of(p) for p in await self._client.list_all(PATHS["Pod"], MovingPod, selector)
        )

    async def cordon(self, node: str, owner: str) -> bool:
        """Cordon a node and annotate it with `owner`. Return False if someone else cordoned it.

        The cordon and the annotation are one patch with a resource version precondition, so pawl
        never mistakes a concurrent cordon for its own.
        """

        def change(current: NodePart) -> Patch | None:
            if current.spec.unschedulable:
                return None
            annotations = {CORDONED_BY: owner, **_scale_down_patch(current, disabled=True)}
            return {"metadata": {"annotations": annotations}, "spec": {"unschedulable": True}}

        before = await self._client.update(node_path(node), NodePart, change, f"cordon node {node}")
        assert before is not None
        return not before.spec.unschedulable or _cordoned_by(before) == owner

    async def uncordon(self, node: str, owner: str) -> None:
        def change(current: NodePart) -> Patch | None:
            if _cordoned_by(current) != owner:
                return None
            annotations = {CORDONED_BY: None, **_scale_down_patch(current, disabled=False)}
            return {"metadata": {"annotations": annotations}, "spec": {"unschedulable": None}}

        await self._update_if_exists(node, change, "uncordon")

    async def set_scale_down(self, node: str, *, disabled: bool) -> None:
        def change(current: NodePart) -> Patch:
            return {"metadata": {"annotations": _scale_down_patch(current, disabled=disabled)}}

        await self._update_if_exists(node, change, "annotate")

    async def set_load_balancer_exclusion(self, node: str, *, excluded: bool) -> None:
        key = markers.LOAD_BALANCER_EXCLUSION
        before, after = (None, "pawl") if excluded else ("pawl", None)

        def change(current: NodePart) -> Patch | None:
            if (current.metadata.labels or {}).get(key) != before:
                return None
            return {"metadata": {"labels": {key: after}}}

        await self._update_if_exists(node, change, "label")

    async def _update_if_exists(
        self, node: str, change: Callable[[NodePart], Patch | None], verb: str
    ) -> None:
        action = f"{verb} node {node}"
        await self._client.update(node_path(node), NodePart, change, action, missing_ok=True)

    async def check_pod(
        self, pod: str, node: str, seconds: float, on_poll: Callable[[], None]
    ) -> PodCheck:
        return await pod_check.check_pod(self._client, pod, node, seconds, on_poll)

    async def delete_pod_copies(self) -> None:
        await pod_check.delete_pod_copies(self._client)

    async def taint(self, node: str, taint: Taint) -> None:
        await self._set_taint(node, taint, present=True)

    async def untaint(self, node: str, taint: Taint) -> None:
        await self._set_taint(node, taint, present=False)

    async def _set_taint(self, node: str, taint: Taint, *, present: bool) -> None:
        """Add or remove a taint on a node.

        A taint with the same key and effect but a different value belongs to someone else, such as
        the cluster autoscaler. It is never removed, and pawl does not add its own taint next to it.
        """

        def change(current: dict[str, Any]) -> Patch | None:
            taints: list[dict[str, str]] = current["spec"].get("taints") or []
            same = [t for t in taints if (t["key"], t["effect"]) == (taint.key, taint.effect)]
            exact_matches = [t for t in same if t.get("value", "") == taint.value]
            if (present and same) or (not present and not exact_matches):
                return None
            new = {"key": taint.key, "value": taint.value, "effect": taint.effect}
            after = [*taints, new] if present else [t for t in taints if t not in exact_matches]
            return {"spec": {"taints": after or None}}

        path, action = node_path(node), f"change the taints of node {node}"
        await self._client.update(path, dict[str, Any], change, action, missing_ok=not present)

    async def evict(self, pod: Pod) -> EvictionResult:
        path = object_path(pod.namespace, "Pod", pod.name)
        # The eviction also has a UID precondition, but the API server retries a mismatch for 10 s.
        try:
            live_pod = await self._client.get(path, MovingPod)
        except KubeRefused as error:
            return _eviction_result(error)
        if live_pod.metadata.uid != pod.uid:
            return EvictionResult(ok=True, why="already gone: another pod has its name")
        body = _eviction(pod.namespace, pod.name, {"preconditions": {"uid": pod.uid}})
        try:
            await self._client.send("POST", f"{path}/eviction", body, IgnoredResponse)
        except KubeRefused as error:
            return _eviction_result(error)
        return EvictionResult(ok=True)

    async def eviction_denial(self, pod: str) -> str | None:
        namespace, _, name = pod.partition("/")
        # Webhooks with side effects read the dry run from either the request or its body.
        body = _eviction(namespace, name, {"dryRun": ["All"]})
        path = f"{object_path(namespace, 'Pod', name)}/eviction"
        try:
            await self._client.send("POST", path, body, IgnoredResponse, dry_run=True)
        except KubeRefused as error:
            result = _eviction_result(error)
            if result.ok or _has_cause(error, "NamespaceTerminating"):
                return None
            is_denied = isinstance(error, KubeDenied) or _has_cause(error, "DisruptionBudget")
            if is_denied or any(text in result.why for text in _ADMISSION_ERRORS):
                return result.why
            raise
        return None

    async def restart(self, workload: str, at: str, *, dry_run: bool = False) -> str | None:
        body = {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: at}}}}}
        path = object_path(*workload.split("/", 2))
        try:
            patched = await self._client.send(
                "PATCH", path, body, ControllerPart, patch=True, dry_run=dry_run
            )
        except KubeRefused as error:
            is_webhook_down = dry_run and WEBHOOK_FAILURE in error.failure.message
            if isinstance(error, Unreachable) and not is_webhook_down:
                raise
            return None if error.code == 404 else error.failure.message or str(error)
        if RESTARTED_AT not in (patched.spec.template.metadata.annotations or {}):
            return f"admission control removes the annotation {RESTARTED_AT}"
        return None

    async def restart_denial(self, workload: str) -> str | None:
        return await self.restart(workload, "1970-01-01T00:00:00Z", dry_run=True)

    async def forced_restarts(self) -> list[ForcedRestart]:
        return await revisions.forced_restarts(self._client)

    async def latest_warning(self, pod: Pod) -> str:
        path = f"/api/v1/namespaces/{segment(pod.namespace)}/events"
        selector = {"fieldSelector": f"involvedObject.uid={pod.uid},type=Warning"}
        events = await self._client.list_all(path, EventPart, selector)
        last = max(events, key=lambda e: e.last_timestamp or e.event_time or "", default=None)
        return f"{last.reason}: {last.message}" if last else ""

    async def lease_holders(self) -> list[str]:
        selector = {"fieldSelector": "metadata.namespace!=kube-node-lease"}
        leases = await self._client.list_all(_LEASES, LeaseObject, selector)
        return [lease.spec.holder for lease in leases if lease.spec.holder]

    async def replica_status(self, workload: str) -> ReplicaStatus:
        async with self._replica_reads:
            return await replica_status(self._client, workload)

    async def write_record(self, name: str, data: dict[str, str]) -> None:
        path = object_path("kube-system", "ConfigMap", name)
        body = {"metadata": {"name": name}, "data": data}
        if not await self._client.done("PATCH", path, body, 404, patch=True):
            await self._client.done("POST", path.rpartition("/")[0], body)

    async def read_record(self, name: str) -> dict[str, str]:
        path = object_path("kube-system", "ConfigMap", name)
        return (await self._client.find(path, ConfigMapPart) or ConfigMapPart()).data or {}

    async def destinations(self, names: Collection[str], *, has_api: bool) -> Destinations:
        return await self._destinations.read(names, has_api=has_api)

    async def kubeadm_config(self) -> str:
        current = await self._client.find(_CONFIG, ConfigMapPart) or ConfigMapPart()
        return (current.data or {}).get(CLUSTER_CONFIGURATION_KEY, "")

    async def kubeadm_state(self) -> KubeadmState:
        current = await self._client.find(_CONFIG, ConfigMapPart) or ConfigMapPart()
        text = (current.data or {}).get(CLUSTER_CONFIGURATION_KEY, "")
        return parse_state(text, (current.metadata.annotations or {}).get(RECORDED_ETCD_TAG, ""))

    async def set_etcd_tag(self, tag: str, *, is_recorded: bool) -> None:
        current = await self._client.find(_CONFIG, ConfigMapPart) or ConfigMapPart()
        text = with_etcd_tag((current.data or {}).get(CLUSTER_CONFIGURATION_KEY, ""), tag)
        annotations = {RECORDED_ETCD_TAG: tag if is_recorded else None}
        await self._write_kubeadm_config(current, text, annotations=annotations)

    async def set_kubeadm_version(self, version: str, *, lower: bool = False) -> None:
        current = await self._client.find(_CONFIG, ConfigMapPart) or ConfigMapPart()
        text = (current.data or {}).get(CLUSTER_CONFIGURATION_KEY, "")
        if text and (changed := (for_rollback if lower else for_version)(text, version)) != text:
            await self._write_kubeadm_config(current, changed)

    async def bind_cluster_admins(self) -> None:
        await self._client.done("POST", PATHS["ClusterRoleBinding"], CLUSTER_ADMINS, 409)

    async def add_kubeadm_flags(self, flags: Sequence[str]) -> None:
        current = await self._client.find(_CONFIG, ConfigMapPart) or ConfigMapPart()
        text = (current.data or {}).get(CLUSTER_CONFIGURATION_KEY, "")
        if (changed := with_api_server_flags(text, flags)) != text:
            await self._write_kubeadm_config(current, changed)

    async def _write_kubeadm_config(
        self, current: ConfigMapPart, text: str, **metadata: object
    ) -> None:
        """Replace the ClusterConfiguration, unless the ConfigMap has changed since it was read."""
        metadata["resourceVersion"] = current.metadata.resource_version
        body = {"metadata": metadata, "data": {CLUSTER_CONFIGURATION_KEY: text}}
        if not await self._client.done("PATCH", _CONFIG, body, 409, patch=True):
            raise Temporary("the kubeadm-config ConfigMap was modified concurrently", delay=1.0)

    async def watch(
        self, on_change: OnChange, first_drain: Callable[[], Awaitable[object]] | None = None
    ) -> None:
        await watch(self._client, on_change, self._longest_wait, first_drain)

    async def cpu_utilization(self, namespace: str) -> dict[str, float]:
        try:
            used = await self._client.list_all(
                f"/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods", PodMetrics
            )
        except KubeRefused, Unreachable:  # the metrics server is missing or being moved
            return {}
        pods = await self._client.list_all(namespaced_path(namespace, "Pod"), MovingPod)
        limits = {p.metadata.name: cpu for p in pods if (cpu := _cpu_limit_millicores(p))}
        return {
            m.metadata.name: m.cpu / limits[m.metadata.name]
            for m in used
            if m.metadata.name in limits
        }

    async def delete_node(self, node: str) -> None:
        await self._client.done("DELETE", node_path(node), None, 404)

    async def volumes_attached(self, node: str) -> int:
        attached = await self._client.list_all(PATHS["VolumeAttachment"], Attachment, followed=True)
        return sum(a.spec.node_name == node for a in attached)


def _cordoned_by(node: NodePart) -> str | None:
    return (node.metadata.annotations or {}).get(CORDONED_BY)


def _scale_down_patch(node: NodePart, *, disabled: bool) -> dict[str, str | None]:
    """Return the annotations that disable the Cluster Autoscaler's scale-down of a node, or that
    restore the previous setting. A value that someone has changed in the meantime is kept."""
    annotations = node.metadata.annotations or {}
    value = annotations.get(markers.SCALE_DOWN_DISABLED, "")
    previous = annotations.get(markers.SCALE_DOWN_PREVIOUS, value) if value == "true" else value
    if disabled:
        return {markers.SCALE_DOWN_DISABLED: "true", markers.SCALE_DOWN_PREVIOUS: previous}
    return {markers.SCALE_DOWN_DISABLED: previous or None, markers.SCALE_DOWN_PREVIOUS: None}


def _cpu_limit_millicores(pod: MovingPod) -> int:
    """Return a pod's total CPU limit in millicores, or 0 if any container has no limit."""
    limits = [
        (c.resources.limits or {}).get("cpu") if c.resources else None
        for c in pod.spec.containers or ()
    ]
    return sum(parse(x, MILLI) for x in limits if x) if all(limits) else 0


def _eviction(namespace: str, name: str, options: Patch) -> Patch:
    return {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": name, "namespace": namespace},
        "deleteOptions": options,
    }


def _has_cause(error: KubeRefused, reason: str) -> bool:
    causes = error.failure.details.causes if error.failure.details else None
    return any(cause.reason == reason for cause in causes or ())


def _is_uid_mismatch(error: KubeRefused) -> bool:
    """Return whether a request failed because the object was recreated with a different UID."""
    return error.code == 409 and "UID" in error.failure.message


def _eviction_result(error: KubeRefused) -> EvictionResult:
    """Convert the API error of an eviction request to an eviction result.

    404 and a UID mismatch (409) mean that the pod is already gone. 429 means that a PDB currently
    blocks the eviction. Webhook denials and server errors are retried. A forbidden request is
    retried only if the namespace is being deleted, which also deletes the pod.
    """
    message = error.failure.message or str(error)
    causes = (error.failure.details.causes if error.failure.details else None) or ()
    if isinstance(error, KubeDenied):
        return EvictionResult(ok=False, why=message)
    if error.code == 404 or _is_uid_mismatch(error):
        return EvictionResult(ok=True, why="already gone")
    if error.code == 429:
        for cause in causes:
            if cause.reason == "DisruptionBudget":
                named = _BUDGET.search(cause.message)
                return EvictionResult(ok=False, why=cause.message, budget=named[1] if named else "")
        return EvictionResult(ok=False, why=message, busy=True)
    if error.code == 500 and message.startswith(OVERLAPPING):
        return EvictionResult(ok=False, why=message, retry=False)
    is_terminating = _has_cause(error, "NamespaceTerminating")
    retryable = is_terminating or error.code in (408, 409) or error.code >= 500
    return EvictionResult(ok=False, why=message, retry=retryable)
