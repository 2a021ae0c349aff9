"""Finds the replicas of storage systems that are unhealthy, or are lost when nodes are deleted."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.findings import Code, Subject
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.plural import abbreviate


def last_replicas(storage: Sequence[StorageItem], nodes: Collection[str]) -> list[StorageItem]:
    """Return the replica of each volume that is up to date on only one node, among `nodes`."""
    copies: dict[tuple[str, str], set[StorageItem]] = defaultdict(set)
    for item in storage:
        if item.node and not item.is_stale and item.name.startswith("volume "):
            copies[item.system, item.name].add(item)
    return [i for found in copies.values() if len(found) == 1 for i in found if i.node in nodes]


def deletion_obstacles(
    storage: Sequence[StorageItem], deleted: Collection[str]
) -> Iterator[Obstacle]:
    """Yield a blocker for each storage system that has data on the `deleted` nodes, and for each
    volume that has no other replica."""
    affected = [i for i in storage if i.node in deleted]
    for system in sorted({i.system for i in affected}):
        items = [i for i in affected if i.system == system]
        yield Obstacle(
            code=Code.REPLICAS_ON_MACHINE,
            about=Subject("storage system", system),
            message=f"stores data on {abbreviate(sorted({i.node for i in items}))} "
            f"({abbreviate(sorted({i.name for i in items}))}). These replicas are lost when the "
            "machines are deleted.",
        )
    for item in last_replicas(storage, deleted):
        yield Obstacle(
            code=Code.LOCAL_DATA,
            about=Subject(item.system, item.name),
            message=f"has its only healthy replica on {item.node}. The data is lost when the "
            "machine is deleted.",
            remedy="Add a replica on another node, or upgrade the node in place.",
        )


def health_obstacles(storage: Sequence[StorageItem]) -> Iterator[Obstacle]:
    """Yield a blocker for each unhealthy object and each unreadable resource."""
    for item in (i for i in storage if i.state):
        yield Obstacle(
            code=Code.STORAGE_UNHEALTHY,
            about=Subject(name=item.subject),
            message=f"could not be read: {item.error}"
            if item.error
            else "lacks healthy replicas, so a drain could stop the remaining ones.",
            remedy="Fix the cause, or waive this finding to ignore the data of this system."
            if item.error
            else "Wait until it has recovered, or repair it.",
        )
