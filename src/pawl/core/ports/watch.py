"""The events from Kubernetes watches, which a node drain uses to follow the cluster instead of
polling.

A watch starts with a full list of each kind and continues with individual changes. If it cannot
resume (410 Gone), it sends a new list that replaces all previous objects of that kind.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from pawl.core.ports.kube import Pod

WatchKind = Literal["pods", "nodes", "budgets", "volumes"]


class WatchedNode(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a node that a drain needs.

    `closed` is true if the node has pawl's taint. `cpu` (millicores), `memory` (bytes) and `pods`
    are the allocatable resources, or 0 if the node does not report them.
    """

    name: str
    ready: bool = True
    unschedulable: bool = False
    closed: bool = False
    deleting: bool = False
    """Whether the node has the taint that removes it from Service load balancers."""
    cpu: int = 0
    memory: int = 0
    pods: int = 0


class WatchedBudget(msgspec.Struct, frozen=True, kw_only=True):
    """The number of disruptions that a PodDisruptionBudget currently allows."""

    namespace: str
    name: str
    allowed: int


class WatchedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A VolumeAttachment and its node."""

    name: str
    node: str


WatchedObject = Pod | WatchedNode | WatchedBudget | WatchedVolume


class Listed(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event with the complete list of Kubernetes objects of one kind, which replaces all
    previously known objects of that kind."""

    what: WatchKind
    items: tuple[WatchedObject, ...]


class Upserted(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event that reports that a Kubernetes object was created or updated."""

    what: WatchKind
    item: WatchedObject


class Deleted(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event that reports that a Kubernetes object was deleted. `item` is its last known
    state."""

    what: WatchKind
    item: WatchedObject


class WatchLost(msgspec.Struct, frozen=True, kw_only=True):
    """An event that reports that the watch of one Kubernetes resource kind was interrupted. The
    watch reconnects automatically."""

    what: WatchKind
    why: str


WatchEvent = Listed | Upserted | Deleted | WatchLost
