"""Converts API pods and nodes to the structs that are used for draining nodes."""

from __future__ import annotations

from pawl.core.drain.inventory.api_objects import NodePart
from pawl.core.drain.inventory.api_pods import MovingPod
from pawl.core.drain.inventory.owners import HASH
from pawl.core.drain.inventory.pod_spec import pod_requests
from pawl.core.drain.inventory.quantity import MILLI, parse
from pawl.core.model.facts.markers import (
    CORDON,
    DELETION_COST_CHANGE,
    DELETION_TAINT,
    DETACHED,
    DETACHED_BY,
    DETACHED_FROM,
    OWNER_PREFIX,
    TEMPORARY_CHANGE,
    TEMPORARY_CHANGE_BY,
    UPGRADE_TAINT,
)
from pawl.core.ports.kube import Pod
from pawl.core.ports.watch import WatchedNode

CORDONED_BY = "pawl.dev/cordoned-by"
MIRROR = "kubernetes.io/config.mirror"


def pod_of(pod: MovingPod) -> Pod:
    owner = pod.metadata.controller
    labels, annotations = pod.metadata.labels or {}, pod.metadata.annotations or {}
    cpu, memory, _, _ = pod_requests(pod.spec)
    return Pod(
        namespace=pod.metadata.namespace,
        name=pod.metadata.name,
        uid=pod.metadata.uid,
        node=pod.spec.node_name,
        owner=f"{owner.kind}/{owner.name}" if owner else "",
        mirror=MIRROR in annotations,
        ready=pod.status.ready,
        pending=pod.status.phase == "Pending",
        terminating=pod.metadata.deleted is not None,
        finished=pod.status.finished,
        grace_seconds=30.0 if pod.spec.grace is None else pod.spec.grace,
        priority=pod.spec.priority or 0,
        released=annotations.get(DETACHED_FROM, "") if DETACHED in labels else "",
        template=labels.get(HASH) or labels.get(DETACHED, ""),
        victim=labels.get(TEMPORARY_CHANGE) == DELETION_COST_CHANGE,
        marked_by=annotations.get(DETACHED_BY)
        or f"{OWNER_PREFIX}{labels.get(TEMPORARY_CHANGE_BY, '')}",
        finalizers=pod.metadata.finalizers or (),
        tolerates_cordon=any(t.tolerates(CORDON) for t in pod.spec.tolerations or ()),
        cpu=cpu,
        memory=memory,
    )


def node_of(node: NodePart) -> WatchedNode:
    allocatable = node.status.allocatable or {}
    return WatchedNode(
        name=node.metadata.name,
        ready=node.status.ready,
        unschedulable=node.spec.unschedulable,
        deleting=any(t.key == DELETION_TAINT.key for t in node.spec.taints or ()),
        closed=any(t.key == UPGRADE_TAINT.key for t in node.spec.taints or ()),
        cpu=parse(allocatable.get("cpu", "0"), MILLI),
        memory=parse(allocatable.get("memory", "0")),
        pods=parse(allocatable.get("pods", "0")),
    )
