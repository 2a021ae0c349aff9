"""Reads the state of a workload's pods. The pods are listed, because the workload's own status can
be out of date."""

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.pods import workload_of
from pawl.core.formats.workloads.collector import waiting_reason
from pawl.core.model.kube.api_objects import ControllerPart
from pawl.core.model.kube.api_pods import MovingPod
from pawl.core.ports.kube import ReplicaStatus

RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
"""The annotation that `kubectl rollout restart` sets, so other tools recognize pawl's restarts."""
_SCALED = ("Deployment", "ReplicaSet", "ReplicationController", "Rollout", "StatefulSet")


async def replica_status(client: KubeClient, workload: str) -> ReplicaStatus:
    """Return the state of the pods that a workload ("namespace/Kind/name") owns."""
    namespace, kind, name = workload.split("/", 2)
    found = None
    if kind in _SCALED:
        found = await client.find(object_path(namespace, kind, name), ControllerPart, 403)
    controller = found or ControllerPart()
    spec, status = controller.spec, controller.status
    labels = (spec.selector or {}).get("matchLabels")
    labels = labels if isinstance(labels, dict) else {}
    selector = {"labelSelector": ",".join(f"{k}={v}" for k, v in labels.items())}
    pods = [
        p
        async for page in client.pages(namespaced_path(namespace, "Pod"), MovingPod, selector)
        for p in page
        if workload_of(p.metadata) == workload and not p.status.finished
    ]
    live = [p for p in pods if p.metadata.deleted is None]
    unready = [p for p in live if not p.status.ready]
    failures = [
        c.message
        for c in status.conditions or ()
        if (c.type, c.status) == ("ReplicaFailure", "True")
    ]
    failures += [
        f"pod {p.metadata.name}: {why}" for p in unready if (why := waiting_reason(p.status))
    ]
    return ReplicaStatus(
        ready_uids=frozenset(p.metadata.uid for p in live if p.status.ready),
        desired=(1 if spec.replicas is None else spec.replicas) if found else len(pods),
        has_scale=found is not None,
        pending=next(filter(None, map(_unschedulable_reason, unready)), ""),
        starting=tuple(p.metadata.name for p in unready if not _unschedulable_reason(p)),
        initializing=not failures
        and any(p.spec.node_name and p.status.phase == "Pending" for p in unready),
        failure=failures[0] if failures else "",
        rolling=status.observed_generation != controller.metadata.generation
        or status.replicas > status.updated_replicas,
        restarted_at=(spec.template.metadata.annotations or {}).get(RESTARTED_AT, ""),
    )


def _unschedulable_reason(pod: MovingPod) -> str | None:
    """Return the scheduler's message, or None if it has not tried and failed to place the pod."""
    for c in pod.status.conditions or ():
        if (c.type, c.reason) == ("PodScheduled", "Unschedulable") and not pod.spec.node_name:
            return f"{pod.metadata.name} is Pending: {c.message}"
    return None
