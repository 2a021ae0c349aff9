"""Converts API pods and nodes to the structs that are used for draining nodes."""

import sys

from pawl.core.formats.workloads.collector import DO_NOT_EVICT_ANNOTATIONS
from pawl.core.formats.workloads.pod_spec import pod_requests
from pawl.core.model.dates import unix_time
from pawl.core.model.facts.markers import (
    CORDON,
    DELETION_TAINT,
)
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.api_common import MetaPart
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.api_pods import ContainerStatusPart, MovingPod
from pawl.core.model.kube.facts import has_primary_label
from pawl.core.model.kube.owners import top_level_owner
from pawl.core.model.kube.quantity import MILLI, parse
from pawl.core.ports.pod import CRASH_LOOP_SECONDS, Pod
from pawl.core.ports.watch import WatchedNode

CORDONED_BY = "pawl.dev/cordoned-by"


def workload_of(meta: MetaPart) -> str:
    """Return a pod's top-level owner as "namespace/Kind/name", or the pod itself if it has none."""
    by = meta.controller
    kind, name = top_level_owner(by.kind, by.name, meta.labels) if by else ("Pod", meta.name)
    return sys.intern(f"{meta.namespace}/{kind}/{name}")


def pod_of(pod: MovingPod) -> Pod:
    annotated = (pod.metadata.annotations or {}).items()
    owner = pod.metadata.controller
    labels = pod.metadata.labels or {}
    cpu, memory, _, _ = pod_requests(pod.spec)
    containers = (*(pod.status.containers or ()), *(pod.status.inits or ()))
    waiting = (c.state.waiting.reason for c in containers if c.state and c.state.waiting)
    conditions = pod.status.conditions or ()
    ready_times = (c.changed for c in conditions if (c.type, c.status) == ("Ready", "True"))
    return Pod(
        namespace=pod.metadata.namespace,
        name=pod.metadata.name,
        uid=pod.metadata.uid,
        node=pod.spec.node_name,
        owner=f"{owner.kind}/{owner.name}" if owner else "",
        mirror=pod.metadata.is_mirror_pod,
        ready=pod.status.ready,
        ready_since=unix_time(next(ready_times, None)),
        pending=pod.status.phase == "Pending",
        terminating=pod.metadata.deleted is not None,
        finished=pod.status.finished or pod.metadata.is_pawl_test,
        grace_seconds=30.0 if pod.spec.grace is None else pod.spec.grace,
        priority=pod.spec.priority or 0,
        workload=workload_of(pod.metadata),
        primary=has_primary_label(labels),
        finalizers=pod.metadata.finalizers or (),
        kept=next((k for k, v in DO_NOT_EVICT_ANNOTATIONS if (k, v) in annotated), ""),
        tolerates_cordon=any(t.tolerates(CORDON) for t in pod.spec.tolerations or ()),
        cpu=cpu,
        memory=memory,
        runs_to_completion=pod.spec.restart_policy != "Always",
        restarts=sum(c.restart_count for c in containers),
        crashing="CrashLoopBackOff" in waiting,
        crashed_at=max(filter(None, map(_repeated_crash_time, containers)), default=None),
    )


def _repeated_crash_time(container: ContainerStatusPart) -> float | None:
    """Return the Unix time of a container's last exit, if it came soon after a restart."""
    last = container.last_state.terminated if container.last_state else None
    if last is None or container.restart_count < 2:
        return None
    started, finished = unix_time(last.started_at), unix_time(last.finished_at)
    if started is None or finished is None:
        return None
    return finished if finished - started < CRASH_LOOP_SECONDS else None


def node_of(node: NodePart) -> WatchedNode:
    allocatable = node.status.allocatable or {}
    return WatchedNode(
        name=node.metadata.name,
        ready=node.status.ready,
        unschedulable=node.spec.unschedulable,
        deleting=any(t.key == DELETION_TAINT.key for t in node.spec.taints or ()),
        exclusion=external_traffic.exclusion_of(node.metadata.labels or {}, node.spec.taints or ()),
        cpu=parse(allocatable.get("cpu", "0"), MILLI),
        memory=parse(allocatable.get("memory", "0")),
        pods=parse(allocatable.get("pods", "0")),
    )
