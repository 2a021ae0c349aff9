"""Finds the PersistentVolumes whose data is lost when nodes are deleted.

The search starts from the volumes, because data outlives its pods: a StatefulSet can be scaled to
zero, and a hibernated database has only a claim.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.replicated_storage import deletion_obstacles
from pawl.core.model.findings import Code, Subject
from pawl.core.model.kube.facts import HOSTNAME, Node, Pod, Volume, Workloads
from pawl.core.model.plural import abbreviate


def local_data_obstacles(facts: Workloads, deleted: Collection[str]) -> Iterator[Obstacle]:
    """Yield a blocker for each bound or retained volume that is stored on the `deleted` nodes.

    A hostPath volume without a node affinity is stored on the nodes of the pods that mount it. If
    no pod does, it can be on any node.
    """
    if not deleted:
        return
    yield from deletion_obstacles(facts.storage, deleted)
    kept = {n.name: n for n in facts.nodes}
    # A machine can outlive its Node object.
    nodes = [kept.pop(n, Node(name=n, labels={HOSTNAME: n})) for n in deleted]
    claims = {c.volume: c for c in facts.claims}
    users: dict[str, list[Pod]] = defaultdict(list)
    for pod in facts.pods:
        for name in pod.claims if pod.node else ():
            users[f"{pod.namespace}/{name}"].append(pod)
    for volume in facts.volumes:
        claim = claims.get(volume.name)
        if not volume.retained and (claim is None or claim.ephemeral):
            continue
        pods = users[claim.key] if claim else []
        if volume.local and not volume.node_terms:
            homes = [n for n in deleted if not pods or any(p.node == n for p in pods)]
        else:
            homes = _storage_nodes(volume, nodes)
        # A CSI volume that also names a remaining node has a replica there.
        if homes and (volume.local or not _storage_nodes(volume, [*kept.values()])):
            data = f"the data of claim {claim.key}" if claim else "the data of a deleted claim"
            yield Obstacle(
                code=Code.LOCAL_DATA,
                about=Subject("PersistentVolume", volume.name),
                uid=volume.uid,
                workload=pods[0].owner if pods else "",
                blocks_forever=bool(pods),
                message=f"{'stores' if volume.node_terms or pods else 'may store'} {data} on "
                f"{abbreviate(homes)}. The data is lost when the machine is deleted.",
                remedy="Move the data and delete the volume, or upgrade the node in place.",
            )


def _storage_nodes(volume: Volume, nodes: Sequence[Node]) -> list[str]:
    """Return those of `nodes` that store the volume, according to its node affinity.

    CSI drivers for local disks, such as TopoLVM, select a node by its name under their own topology
    key. Network volumes select a zone or a region instead.
    """
    terms = volume.node_terms
    named = {
        v
        for t in terms
        for r in (*t.expressions, *t.fields)
        if r.operator == "In"
        for v in r.values
    }
    return [
        n.name
        for n in nodes
        if n.name in named
        or n.labels.get(HOSTNAME) in named
        or (volume.local and any(t.matches(n) for t in terms))
    ]
