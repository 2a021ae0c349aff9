"""Finds the data that is lost when nodes are deleted.

The search starts from the volumes, because data outlives its pods: a StatefulSet can be scaled to
zero, and a hibernated database has only a claim.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.pod_data import deleted_host_paths
from pawl.core.drain.planning.replicated_storage import deletion_obstacles
from pawl.core.formats.workloads.collector import STORAGE_ANNOTATION
from pawl.core.formats.workloads.storage_systems import KNOWN_DRIVERS, OPERATED_DRIVERS
from pawl.core.model.findings import Code, Subject
from pawl.core.model.kube.facts import HOSTNAME, Claim, Node, NodeTerm, Pod, Volume, Workloads
from pawl.core.model.plural import abbreviate


def local_data_obstacles(facts: Workloads, deleted: Collection[str]) -> Iterator[Obstacle]:
    """Yield a blocker for each volume, storage system and workload with data on `deleted` nodes.

    A hostPath volume without a node affinity is stored on the nodes of the pods that mount it. If
    no pod does, it can be on any node.
    """
    if not deleted:
        return
    yield from deletion_obstacles(facts.storage, deleted)
    kept = {n.name: n for n in facts.nodes}
    # A machine can outlive its Node object.
    nodes = [kept.pop(n, Node(name=n, labels={HOSTNAME: n})) for n in deleted]
    yield from deleted_host_paths(facts, nodes)
    for driver, homes in unknown_storage(facts, nodes).items():
        yield Obstacle(
            code=Code.REPLICAS_ON_MACHINE,
            about=Subject("storage system", driver),
            message=f"is unknown to pawl, and may store volumes on {abbreviate(homes)}. Such data "
            "is lost when the machines are deleted.",
            remedy="If it stores no data on nodes, annotate its CSIDriver with "
            f"{STORAGE_ANNOTATION}=external. Otherwise, upgrade the nodes in place.",
        )
    users: dict[str, list[Pod]] = defaultdict(list)
    for pod in facts.pods:
        for name in pod.claims if pod.node else ():
            users[f"{pod.namespace}/{name}"].append(pod)
    for volume, claim in _volumes_with_data(facts):
        pods = users[claim.key] if claim else []
        if volume.is_host_path:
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


def unknown_storage(facts: Workloads, nodes: Sequence[Node]) -> dict[str, list[str]]:
    """Return the drivers that pawl does not know, each with those of `nodes` on which it may keep
    replicas. A volume that names a single node is a local one."""
    placements: dict[tuple[str, tuple[NodeTerm, ...]], Volume] = {}
    systems = {item.system for item in facts.storage}
    known = [*KNOWN_DRIVERS, *(d for d, system in OPERATED_DRIVERS.items() if system in systems)]
    for volume, _ in _volumes_with_data(facts):
        is_known = f".{volume.driver}".endswith(tuple(f".{name}" for name in known))
        if volume.driver and not is_known and volume.driver not in facts.external_drivers:
            placements[volume.driver, volume.node_terms] = volume
    every = [*{node.name: node for node in (*facts.nodes, *nodes)}.values()]
    found: dict[str, set[str]] = defaultdict(set)
    for (driver, terms), volume in placements.items():
        allowed = [n.name for n in nodes if not terms or any(t.matches(n) for t in terms)]
        if allowed and len(_storage_nodes(volume, every)) != 1:
            found[driver].update(allowed)
    return {driver: sorted(names) for driver, names in sorted(found.items())}


def _volumes_with_data(facts: Workloads) -> Iterator[tuple[Volume, Claim | None]]:
    """Yield each bound or retained volume with its claim."""
    claims = {c.volume: c for c in facts.claims}
    for volume in facts.volumes:
        claim = claims.get(volume.name)
        if volume.retained or (claim is not None and not claim.ephemeral):
            yield volume, claim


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
