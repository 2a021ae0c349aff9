"""The read-only port for a Prometheus-compatible server, used by the health checks.

An unavailable server raises `Unreachable`, which is transient and never counts as a result. A
rejected query raises `MetricsRefused` with the server's message, and needs an operator to fix it.
"""

from __future__ import annotations

from typing import Protocol

from pawl.core.model.errors import PawlError
from pawl.core.verify.analysis.series import Series


class MetricsRefused(PawlError):
    """The server rejected the request, for example because of an invalid query or missing
    permission."""


class Metrics(Protocol):
    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        """Return the instant vector at a time, with one point in each series."""
        ...

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        """Return the query's values from `start` to `end`, one each `step` seconds, without NaN."""
        ...
