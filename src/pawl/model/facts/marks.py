"""The marks that pawl leaves in a cluster, so that everybody can see whose they are.

Each is given back when the work is done, failed or was aborted. A mark of somebody else is never
touched.
"""

from __future__ import annotations

import re

from pawl.model.facts.cluster import ClusterState, Node, Taint
from pawl.model.version import Version

OWNER_PREFIX = "pawl:"
"""`Node.cordoned_by` of a cordon that pawl set is this and the run's id."""

CORDON = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
"""What Kubernetes itself puts on a node that is cordoned."""

CLOSED = Taint(key="pawl/closed", value="upgrade", effect="NoSchedule")
"""On every old node of a pool that is being replaced: no pod shall land there twice."""

LEAVING = Taint(key="ToBeDeletedByClusterAutoscaler", value="pawl", effect="NoSchedule")
"""On a node whose machine is about to go. kube-proxy's health port answers 503 while a node has a
taint of this key (KEP-3836), so load balancers stop sending there before the machine is gone; the
value tells it from the autoscaler's own, which is a time."""

RELEASED = "pawl.dev/released"
"""Label on a pod that was taken out of its ReplicaSet so that its successor is Ready before it
goes; its value is the pod's template hash, which gives it back."""
RELEASED_BY = "pawl.dev/released-by"
RELEASED_FROM = "pawl.dev/released-from"
"""Annotations beside it: whose release it is, and the ReplicaSet's "Kind/name"."""

TEMPORARY_CHANGE = "pawl.dev/temporary-change"
"""Label on what is loosened for the time of a move: a Deployment or StatefulSet with one replica
more ("scale") or in a restart that pawl has begun ("restart"), a budget that lets sick pods go
("always-allow"), and the pod that is to go when the replica is taken back ("victim")."""
TEMPORARY_CHANGE_BY = "pawl.dev/temporary-change-by"
TEMPORARY_CHANGE_WAS = "pawl.dev/temporary-change-was"
"""Labels beside it: the run whose it is, and what stood there before."""
VICTIM = "victim"

_GENERATION = re.compile(r"-v1\d{3,}$")
"""The suffix for a Kubernetes 1.x release. It does not match names such as gpu-v100."""


def ours(node: Node) -> bool:
    """Return whether the node was cordoned by pawl."""
    return node.unschedulable and node.cordoned_by.startswith(OWNER_PREFIX)


def closed(node: Node) -> bool:
    return any(t.key == CLOSED.key for t in node.taints)


def leaving(node: Node) -> bool:
    """Return whether pawl has told load balancers that the node will be removed."""
    return any(t.key == LEAVING.key and t.value == LEAVING.value for t in node.taints)


def marked(node: Node) -> bool:
    """Return whether the node carries any taint by pawl."""
    return closed(node) or leaving(node)


def touched(node: Node) -> bool:
    """Return whether pawl keeps pods off the node, by a taint or a cordon."""
    return marked(node) or ours(node)


def taken_off(node: Node) -> dict[str, object]:
    """Return what changes in the node's facts when pawl's taints and cordon are taken off."""
    given_back: dict[str, object] = {"unschedulable": False, "cordoned_by": ""}
    rest = tuple(t for t in node.taints if t.key != CLOSED.key and t != LEAVING)
    return {"taints": rest, **(given_back if ours(node) else {})}


def successor(name: str, version: str) -> str:
    """Return the name of the machine that replaces `name` at `version`.

    worker-1 becomes worker-1-v1370, and that becomes worker-1-v1380. The name is the same each time
    the plan is made, so a crash never leads to a second machine for the same work.
    """
    v = Version.parse(version)
    return f"{_GENERATION.sub('', name)}-v{v.major}{v.minor}{v.patch}"


def base(name: str) -> str:
    """Return the name without the suffix that `successor` appends. It proves no ownership."""
    return _GENERATION.sub("", name)


def identity(state: ClusterState, host: str) -> str:
    """Return the provider's ID of a host, or the host's name if the provider has none."""
    machine = state.machine(host)
    return (machine.identity if machine else "") or host


def predecessors(state: ClusterState) -> dict[str, str]:
    """Map each machine that pawl created to the host that it replaces, if that host still exists.

    These are the unfinished replacements. They come from the provider's record
    (`Machine.replaces`), never from the names.
    """
    names = (*(a.host for a in state.api_servers), *(n.host or n.name for n in state.nodes))
    existing = {m.identity: m.name for m in state.machines if m.identity}
    existing |= {name: name for name in names}
    found = ((m.name, existing.get(m.replaces, m.name)) for m in state.machines)
    return {new: old for new, old in found if old != new}
