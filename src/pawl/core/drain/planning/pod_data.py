"""Finds the data that pods keep on their nodes, in emptyDir and hostPath volumes.

A plan, an eviction and the deletion of a machine all use these rules.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.inventory.classify import is_data_store
from pawl.core.drain.inventory.constraints import MoveConstraints
from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.formats.workloads.collector import BARE, SAFE_TO_EVICT
from pawl.core.model.findings import Code, Subject
from pawl.core.model.kube.facts import Node, Pod, PodShape, Volume, Workloads
from pawl.core.model.kube.owners import is_task, kind_of
from pawl.core.model.kube.quantity import format_bytes
from pawl.core.model.plural import abbreviate

STATEFUL_BYTES = 1 << 20
"""The size from which an emptyDir counts as data, if it is a stateful pod's only storage."""
SCRATCH_BYTES = 256 << 20
"""That size for other pods, which keep caches, plugins and copied binaries there."""
LARGE_LIMIT_BYTES = 10 << 30
"""The `sizeLimit` from which an emptyDir that has not been measured counts as data."""
EPHEMERAL_OWNERS = ("Prometheus/", "PrometheusAgent/", "Alertmanager/", "ThanosRuler/")
"""The resources of the Prometheus Operator. They have an emptyDir only if their owner has
requested no persistent storage."""
SYSTEM_PATHS = (
    "/boot/", "/dev/", "/etc/", "/lib/", "/opt/cni/", "/proc/", "/run/", "/sys/", "/var/log/",
    "/var/run/", "/var/lib/containerd/", "/var/lib/docker/containers/", "/var/lib/kubelet/",
    "/bin/", "/sbin/", "/lib64/", "/usr/bin/", "/usr/sbin/", "/usr/lib/", "/usr/lib64/",
    "/usr/libexec/", "/usr/src/", "/usr/local/bin/", "/usr/share/zoneinfo/",
    "/usr/share/ca-certificates/", "/usr/local/share/ca-certificates/",
    # `replicated_storage` covers these.
    "/var/lib/longhorn/", "/var/lib/rook/",
)  # fmt: skip
"""Directories that belong to the node itself, and not to an application."""
DATA_DISKS = ("/data", "/media/", "/mnt/", "/srv/")
"""The prefixes of paths that contain an application's data, and not the state of a node's agent."""


def pods_with_empty_dirs(facts: Workloads, nodes: Collection[str]) -> list[Pod]:
    """Return the pods on `nodes` whose move deletes an emptyDir that may contain data."""
    ephemeral = {c.key for c in facts.controllers if c.owner.startswith(EPHEMERAL_OWNERS)}
    return [
        pod
        for pod in facts.pods
        if pod.node in nodes and pod.shape.has_empty_dir and pod.phase != "Pending"
        if _is_moved(pod) and not (pod.is_safe_to_evict or pod.owner in ephemeral)
    ]


def moved_data_obstacles(scope: MoveScope, constraints: MoveConstraints) -> Iterator[Obstacle]:
    """Yield a blocker for each workload or volume whose data the drains delete or leave behind."""
    if not scope.wave_of:
        return
    yield from _empty_dir_obstacles(scope.facts, scope.wave_of)
    for key, pods in scope.moving.items():
        for pod in filter(_is_moved, pods):
            claims = (constraints.claims.get(f"{pod.namespace}/{name}") for name in pod.claims)
            volumes = [v for c in claims if c and (v := constraints.volumes.get(c.volume))]
            paths, local = _data_paths(pod.shape), [v for v in volumes if v.local]
            if not (paths or local) or pod.node in scope.scenario.deleted:
                continue
            if scope.controllers[key].pinned or not _can_leave(pod, volumes, scope.facts.nodes):
                continue
            effect = "After the drain, the pod can start on a node without that data."
            remedy = "Bind the pod to its node with a nodeSelector, or move the data."
            if paths:
                yield Obstacle(
                    code=Code.LOCAL_DATA,
                    workload=key,
                    message=f"can write to the hostPath {abbreviate(paths)}. {effect}",
                    remedy=remedy,
                )
            for volume in local:
                yield Obstacle(
                    code=Code.LOCAL_DATA,
                    about=Subject("PersistentVolume", volume.name),
                    uid=volume.uid,
                    workload=key,
                    message=f"is on {pod.node}, but does not bind pod {pod.key} to that "
                    f"node. {effect}",
                    remedy=remedy,
                )


def deleted_host_paths(facts: Workloads, deleted: Sequence[Node]) -> Iterator[Obstacle]:
    """Yield a blocker for each workload that may have hostPath data on the `deleted` nodes."""
    names = {node.name for node in deleted}
    homes: dict[str, set[str]] = defaultdict(set)
    paths: dict[str, set[str]] = defaultdict(set)
    for pod in (p for p in facts.pods if p.node in names and _data_paths(p.shape)):
        if not (_is_agent(pod) or is_task(pod.owner, pod.shape.runs_to_completion)):
            homes[pod.owner].add(pod.node)
            paths[pod.owner].update(_data_paths(pod.shape))
    # The data of a workload without pods can be on any node that its template allows.
    running = {pod.owner for pod in facts.pods if pod.node}
    for c in facts.controllers:
        is_idle = c.kind in ("Deployment", "StatefulSet", "CronJob") and c.key not in running
        if is_idle and _data_paths(c.shape):
            allowed = {n.name for n in deleted if not node_mismatch(_in_service(n), c.shape)}
            homes[c.key] = names & {c.pinned} if c.pinned else allowed
            paths[c.key].update(_data_paths(c.shape))
    for key in (key for key in homes if homes[key]):
        yield Obstacle(
            code=Code.LOCAL_DATA,
            workload=key,
            message=f"can write to the hostPath {abbreviate(sorted(paths[key]))} on "
            f"{abbreviate(sorted(homes[key]))}. That data is lost when the machine is deleted.",
            remedy="Move the data to a persistent volume, or mount the path read-only.",
        )


def _empty_dir_obstacles(facts: Workloads, nodes: Collection[str]) -> Iterator[Obstacle]:
    """Yield a blocker for each workload with data in an emptyDir.

    A plan may lack the sizes, because reading them needs more than read access. Only the pod's
    specification then counts, and the drain measures it (`unmeasured_empty_dirs`).
    """
    found: dict[str, str] = {}
    for pod in pods_with_empty_dirs(facts, nodes):
        is_stateful = kind_of(pod.owner) == "StatefulSet" or is_data_store(pod.shape)
        is_only_storage = is_stateful and not pod.claims
        size = facts.empty_dir_bytes.get(pod.uid)
        if size is None:
            if is_only_storage or pod.shape.empty_dir_limit >= LARGE_LIMIT_BYTES:
                why = facts.statistics_errors.get(pod.node, "the kubelet has not reported it")
                found.setdefault(pod.owner, f"The size in pod {pod.name} is unknown: {why}.")
        elif size >= (STATEFUL_BYTES if is_only_storage else SCRATCH_BYTES):
            found.setdefault(pod.owner, f"Pod {pod.name} has {format_bytes(size)} there.")
    for key, evidence in found.items():
        yield Obstacle(
            code=Code.LOCAL_DATA,
            workload=key,
            message=f"stores data in an emptyDir, which is lost when its pod moves. {evidence}",
            remedy="Use a persistent volume. If the data is disposable, annotate the pods with "
            f"{SAFE_TO_EVICT}=true.",
        )


def _data_paths(shape: PodShape) -> list[str]:
    return [p for p in shape.host_paths if p != "/" and not f"{p}/".startswith(SYSTEM_PATHS)]


def _stays(pod: Pod) -> bool:
    return pod.mirror or kind_of(pod.owner) == "DaemonSet"


def _is_agent(pod: Pod) -> bool:
    """Return whether the pod's files only describe its node."""
    if pod.namespace == "kube-system":  # pawl replaces etcd's member before its machine.
        return _stays(pod)
    has_disk = any(f"{path}/".startswith(DATA_DISKS) for path in pod.shape.host_paths)
    return _stays(pod) and not (has_disk or is_data_store(pod.shape))


def _is_moved(pod: Pod) -> bool:
    """Return whether a drain replaces the pod. PAWL-W105 covers a pod without a controller."""
    is_ending = pod.finished or pod.terminating or is_task(pod.owner, pod.shape.runs_to_completion)
    return not (is_ending or _stays(pod) or kind_of(pod.owner) == BARE)


def _in_service(node: Node) -> Node:
    return replacement_node(node, node.name)


def _can_leave(pod: Pod, volumes: Sequence[Volume], nodes: Sequence[Node]) -> bool:
    """Return whether the pod's labels, tolerations and volumes allow another node."""
    return any(
        node.name != pod.node
        and all(any(t.matches(node) for t in v.node_terms) for v in volumes if v.node_terms)
        and not node_mismatch(_in_service(node), pod.shape)
        for node in nodes
    )
