"""The methods for moving a workload, and the cluster objects that constrain the choice."""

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
"""The methods in which a replacement pod is Ready before the old pod terminates."""
PASSIVE_METHODS: tuple[Method, ...] = ("stay", "wait", "manual")
"""The methods in which pawl does not move any pods."""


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
    """Seconds that a drain waits for one pod."""
    in_place: bool = False
    """Whether each node returns with its disk after the drain."""
