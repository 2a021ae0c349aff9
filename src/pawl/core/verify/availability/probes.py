"""Reads the availability of the API, etcd and the probed services from the prober's output."""

from collections import Counter
from collections.abc import Iterable

from pawl.core.model.errors import PawlError
from pawl.core.model.outages import API
from pawl.core.model.probe_records import AnyRecord, EtcdWrite, NotMeasured, Request, Stopped, parse
from pawl.core.model.settings.probes import ProbesConfig
from pawl.core.ports.prober import Prober
from pawl.core.report.applications import API_PROBES
from pawl.core.verify.availability.applications import Availability

PREFIX = "service "
"""The start of the name of every service probe."""
ETCD, PROBER = "etcd", "the prober"
NOT_MEASURED = Availability(desired=1, healthy=1)
"""A state that is no regression, and neither creates nor removes a baseline."""
HEALTHY = Availability(desired=1, healthy=1, stable=1)
NO_RESULTS = Availability(desired=1, has_failed=True, problem="has no recent probe results")
WINDOW_SECONDS, MIN_REQUESTS = 10.0, 10
"""The results of this many seconds are evaluated, or of this many requests if that takes longer."""
MAX_FAILURE_RATIO = 0.05
"""The fraction of recent requests that may fail. A single failure is also tolerated."""
TAIL_BYTES = 1 << 18
"""The bytes to read at the end of the prober's output, which hold about 3,000 records."""


def is_probe(subject: str) -> bool:
    """Return whether a subject's state comes from the prober instead of the API."""
    return subject in (API, ETCD, PROBER) or subject.startswith(PREFIX)


class ProbeHealth:
    """Evaluates the latest results of the prober. `has_stopped` is set if it ran and has exited."""

    def __init__(self, prober: Prober | None, config: ProbesConfig) -> None:
        self._prober, self._has_run, self.has_stopped = prober, False, False
        rates = {f"{PREFIX}{s.name}": config.service_per_second for s in config.services}
        rates |= {API: config.api_per_second, ETCD: config.etcd_writes_per_second}
        self._windows = {n: max(WINDOW_SECONDS, MIN_REQUESTS / r) for n, r in rates.items() if r}

    def states(self, unix_time: float, *, is_api_outage_announced: bool) -> dict[str, Availability]:
        """Return the state of each probe, and of the prober itself.

        A probe without recent results is unavailable. The exception is etcd, because the prober
        suspends its writes. A prober that has crashed is unavailable, unlike one that was stopped.
        """
        is_running = self._prober is not None and self._prober.runs()
        self._has_run |= is_running
        self.has_stopped = self._has_run and not is_running
        if self._prober is None or not self._has_run:
            return {}
        records = list(_tail(self._prober))
        if not is_running:
            problem = "has exited unexpectedly. `pawl run` starts it again"
            crashed = Availability(desired=1, has_failed=True, problem=problem)
            return {} if any(isinstance(r, Stopped) for r in records) else {PROBER: crashed}
        sent, failed = Counter[str](), Counter[str]()
        for r in (r for r in records if isinstance(r, Request | EtcdWrite)):
            name = ETCD if isinstance(r, EtcdWrite) else API if r.probe in API_PROBES else r.probe
            if r.at + r.ms / 1000 >= unix_time - self._windows.get(name, 0.0):
                sent[name] += 1
                failed[name] += not r.ok
        states = {name: _availability(sent[name], failed[name]) for name in self._windows}
        for gap in (r for r in records if isinstance(r, NotMeasured)):
            name = API if gap.probe in API_PROBES else gap.probe
            if states.get(name) == NO_RESULTS and gap.at >= unix_time - self._windows[name]:
                states[name] = NOT_MEASURED
        unmeasured = (API, ETCD) if is_api_outage_announced else () if sent[ETCD] else (ETCD,)
        return states | dict.fromkeys(unmeasured, NOT_MEASURED) | {PROBER: HEALTHY}


def _availability(sent: int, failed: int) -> Availability:
    if failed < sent and failed <= max(1, MAX_FAILURE_RATIO * sent):
        return HEALTHY
    if not sent:
        return NO_RESULTS
    return Availability(desired=1, has_failed=True, problem="is failing the prober's requests")


def _tail(prober: Prober) -> Iterable[AnyRecord]:
    try:
        name, size = prober.newest() or ("", 0)
        data = prober.read(name, max(0, size - TAIL_BYTES), TAIL_BYTES) if name else b""
    except PawlError, OSError:
        return ()
    return parse(data.splitlines())
