"""The methods for moving a workload's pods off a node, and the cluster objects that constrain the
choice of method."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from pawl.core.drain.inventory.facts import (
    AdmissionWebhook,
    Autoscaler,
    Budget,
    Claim,
    FrozenStruct,
    NetworkPolicy,
    Quota,
    Service,
    Volume,
)
from pawl.core.drain.inventory.pdb_analysis import PdbIndex

Method = Literal["surge", "surge-restart", "evict", "operator", "wait", "manual", "stay"]
SURGE_METHODS: tuple[Method, ...] = ("surge", "surge-restart")
"""The methods of moving a workload in which a replacement pod is Ready before the old pod
terminates."""
PASSIVE_METHODS: tuple[Method, ...] = ("stay", "wait", "manual")
"""The methods of handling a workload during a drain in which pawl does not move any of its pods."""


class MoveConstraints(FrozenStruct, frozen=True, kw_only=True):
    """The cluster objects and settings that determine how a workload can move."""

    budgets: PdbIndex
    budget_objects: Mapping[str, Budget]
    claims: Mapping[str, Claim]
    volumes: Mapping[str, Volume]
    autoscalers: Mapping[str, Autoscaler]
    services: Mapping[str, Sequence[Service]]
    """The Services in each namespace. `policies` and `quotas` are also keyed by namespace."""
    policies: Mapping[str, Sequence[NetworkPolicy]]
    quotas: Mapping[str, Sequence[Quota]]
    hooks: Sequence[AdmissionWebhook]
    eviction_timeout: float
    """The maximum seconds that a drain waits for one pod to leave the node."""
    in_place: bool = False
    """Whether each drained node returns to the cluster afterward with its local disk intact."""
