"""What a workload's method is decided from, beside itself."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, get_args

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
"""Methods by which a new pod is Ready before the old one goes."""
UNMOVED: tuple[Method, ...] = ("stay", "wait", "decide")
"""Methods by which pawl itself moves nothing."""
METHODS: tuple[Method, ...] = get_args(Method)


class Surroundings(Part, frozen=True, kw_only=True):
    """Everything around a workload that its method depends on."""

    budgets: Budgets
    budget_objects: Mapping[str, Budget]
    claims: Mapping[str, Claim]
    volumes: Mapping[str, Volume]
    autoscalers: Mapping[str, Autoscaler]
    services: Mapping[str, Sequence[Service]]
    """By namespace."""
    policies: Mapping[str, Sequence[Policy]]
    quotas: Mapping[str, Sequence[Quota]]
    hooks: Sequence[Hook]
    patience: float
    """Seconds that a drain waits for one pod."""
    in_place: bool = False
    """Whether each node returns with its disk after the drain."""
