"""Reads the current availability of the probed services from the prober's output."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from pawl.core.model.errors import PawlError
from pawl.core.model.settings.probes import ProbesConfig
from pawl.core.ports.prober import Prober
from pawl.core.report.evidence import AnyRecord, Request, parse
from pawl.core.verify.availability.applications import Availability

PREFIX = "service "
"""The start of the name of every service probe."""
WINDOW_SECONDS = 10.0
MAX_FAILURE_RATIO = 0.05
"""The fraction of recent requests that may fail, which tolerates one at the default rate."""
TAIL_BYTES = 1 << 18
"""The bytes to read at the end of the prober's output, which cover about 40 seconds."""


def probed_services(
    prober: Prober | None, config: ProbesConfig, unix_time: float
) -> dict[str, Availability]:
    """Return the state of each probed service by probe name, or {} if no prober is running.

    A service without recent results is unavailable.
    """
    if not (config.services and config.service_per_second and prober and prober.runs()):
        return {}
    start = unix_time - max(WINDOW_SECONDS, 3 / config.service_per_second)
    sent, failed = Counter[str](), Counter[str]()
    for record in _tail(prober):
        if isinstance(record, Request) and record.at + record.ms / 1000 >= start:
            sent[record.probe] += 1
            failed[record.probe] += not record.ok
    names = (f"{PREFIX}{service.name}" for service in config.services)
    return {name: _availability(sent[name], failed[name]) for name in names}


def _availability(sent: int, failed: int) -> Availability:
    if sent and failed <= MAX_FAILURE_RATIO * sent:
        return Availability(desired=1, healthy=1, stable=1)
    problem = "is failing the prober's requests" if sent else "has no recent probe results"
    return Availability(desired=1, has_failed=True, problem=problem)


def _tail(prober: Prober) -> Iterable[AnyRecord]:
    try:
        name, size = prober.newest() or ("", 0)
        data = prober.read(name, max(0, size - TAIL_BYTES), TAIL_BYTES) if name else b""
    except (PawlError, OSError):
        return ()
    return parse(data.splitlines())
