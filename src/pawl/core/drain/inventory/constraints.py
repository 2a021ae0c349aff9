"""The methods for moving a workload's pods off a node, and the cluster objects that constrain the
choice of method."""

from collections.abc import Mapping, Sequence
from typing import Literal

from pawl.core.drain.inventory.pdb_analysis import PdbIndex
from pawl.core.model.kube.facts import (
    AdmissionWebhook,
    Budget,
    Claim,
    FrozenStruct,
    Quota,
    Service,
    Volume,
)

Method = Literal["evict", "restart", "operator", "wait", "manual", "stay"]
MOVE_ANNOTATION = "pawl.dev/move"
"""The annotation with which a workload chooses its method: "restart" or "evict"."""
PASSIVE_METHODS: tuple[Method, ...] = ("stay", "wait", "manual")
"""The methods of handling a workload during a drain in which pawl does not move any of its pods."""


class MoveConstraints(FrozenStruct, frozen=True, kw_only=True):
    """The cluster objects and settings that determine how a workload can move."""

    budgets: PdbIndex
    budget_objects: Mapping[str, Budget]
    claims: Mapping[str, Claim]
    volumes: Mapping[str, Volume]
    hash_selectors: Sequence[Service]
    """The Services that select pods by their template hash."""
    quotas: Mapping[str, Sequence[Quota]]
    hooks: Sequence[AdmissionWebhook]
    eviction_timeout: float
    """The maximum seconds that a drain waits for one pod to leave the node."""
