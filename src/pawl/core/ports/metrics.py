"""The read-only interface to a Prometheus-compatible server, used by the health checks.

An unavailable server raises `Unreachable`, which is transient and never counts as a result. A
rejected query raises `MetricsRefused` with the server's message, and needs an operator to fix it.
"""

from typing import Protocol

from pawl.core.model.errors import PawlError
from pawl.core.verify.analysis.series import Series


class MetricsRefused(PawlError):
    """The Prometheus server rejected the request, for example because of an invalid query or
    missing permission."""


class Metrics(Protocol):
    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        """Evaluate a PromQL instant query at the time `at`, and return series that have one sample
        each."""
        ...

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        """Evaluate a PromQL range query from `start` to `end`, with one sample every `step`
        seconds. NaN samples are omitted."""
        ...
