"""The methods for moving a workload, and the cluster objects that constrain the choice."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from pawl.workloads.budgets import Budgets
from pawl.workloads.facts import (
    Autoscaler,
    Budget,
    Claim,
    Hook,
    Part,
    Policy,
    Quota,
    Service,
    Volume,
)

Method = Literal["surge", "surge-restart", "evict", "operator", "wait", "decide", "stay"]
SURGES: tuple[Method, ...] = ("surge", "surge-restart")
"""The methods in which a replacement pod is Ready before the old pod terminates."""
UNMOVED: tuple[Method, ...] = ("stay", "wait", "decide")
"""The methods in which pawl does not move any pods."""


class Surroundings(Part, frozen=True, kw_only=True):
    """The cluster objects and settings that determine how a workload can move."""

    budgets: Budgets
    budget_objects: Mapping[str, Budget]
    claims: Mapping[str, Claim]
    volumes: Mapping[str, Volume]
    autoscalers: Mapping[str, Autoscaler]
    services: Mapping[str, Sequence[Service]]
    """The Services in each namespace. `policies` and `quotas` are also keyed by namespace."""
    policies: Mapping[str, Sequence[Policy]]
    quotas: Mapping[str, Sequence[Quota]]
    hooks: Sequence[Hook]
    patience: float
    """Seconds that a drain waits for one pod."""
    in_place: bool = False
    """Whether each node returns with its disk after the drain."""
