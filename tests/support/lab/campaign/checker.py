"""Checks the history of a campaign. It uses only the standard library, and performs no I/O.

Availability comes from the campaign's own clients. pawl's output supplies only the times at which
it stopped components, and the reports to check. All times are Unix times.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

ETCD, API, BALANCER = "etcd", "kube-apiserver", "load balancer"
OUTAGE_SECONDS = 8.0
"""The shortest outage. It outlasts an etcd election plus HAProxy's three failed health checks."""
OBSERVABLE_SECONDS = 5.0
"""A fault was observable if it had made requests fail for this long."""
RECOVERY_SECONDS = 90.0
"""The time after a fault in which the kubelet may still be restarting components."""


class Sample(NamedTuple):
    """One request to the component on a host."""

    component: str
    host: str
    start: float
    end: float
    ok: bool


class Span(NamedTuple):
    """A period of time."""

    start: float
    end: float

    def overlaps(self, start: float, end: float) -> bool:
        return self.start <= end and start <= self.end

    def __str__(self) -> str:
        return f"{self.end - self.start:.0f} s from {time.strftime('%X', time.gmtime(self.start))}"


def downtime(samples: Sequence[Sample], component: str, host: str = "") -> list[Span]:
    """Return the periods in which every request failed, to one host or to any."""
    chosen = [s for s in samples if s.component == component and host in ("", s.host)]
    spans: list[Span] = []
    last_success, was_ok = 0.0, True
    for sample in sorted(chosen, key=lambda s: s.end):
        if sample.ok:
            last_success = sample.end
        else:
            start = max(last_success, sample.start) if was_ok else spans.pop().start
            spans.append(Span(start, sample.end))
        was_ok = sample.ok
    return spans


def outages(samples: Sequence[Sample]) -> list[tuple[str, Span]]:
    """Return the periods without etcd quorum, and without an API server behind the balancer."""
    return [
        (component, span)
        for component, host in ((ETCD, ""), (API, BALANCER))
        for span in downtime(samples, component, host)
        if span.end - span.start >= OUTAGE_SECONDS
    ]


def lost_writes(acknowledged: set[str], stored: Mapping[str, set[str]]) -> Iterator[str]:
    """Yield a violation for each etcd member that lacks an acknowledged write."""
    if not acknowledged:
        yield "no write was acknowledged"
    for host, keys in stored.items():
        if lost := acknowledged - keys:
            yield f"{host} lost {len(lost)} acknowledged writes"


def avoidable_outages(
    samples: Sequence[Sample], events: Sequence[Mapping[str, Any]], faults: Sequence[Span]
) -> Iterator[str]:
    """Yield a violation for each outage that no fault explains, or that began when pawl took a
    serving component out of service although another one was observably down."""
    hosts = {s.host for s in samples} - {BALANCER}
    for component, outage in outages(samples):
        if not any(f.start - 2 <= outage.start <= f.end + RECOVERY_SECONDS for f in faults):
            yield f"{component} was down for {outage} without a fault"
        down = {host: downtime(samples, component, host) for host in hosts}
        for stopped, stop in _stops(events, component):
            since = stop.start - OBSERVABLE_SECONDS
            failing = [
                host
                for host in hosts
                if any(d.start <= since and d.end >= stop.start for d in down[host])
            ]
            is_cause = stop.start - 2 <= outage.start <= stop.end + OBSERVABLE_SECONDS
            if is_cause and failing and stopped not in failing:
                yield (
                    f"pawl stopped {component} on {stopped} while {failing[0]} was down, "
                    f"which caused an outage of {outage}"
                )


def _stops(events: Sequence[Mapping[str, Any]], component: str) -> Iterator[tuple[str, Span]]:
    """Yield the host and the duration of each completed stop or drain of a component."""
    began = {}
    for event in events:
        if event.get("effect") in ("stop", "drain-balancer"):
            host, _, name = event["target"].partition("/")
            if (name or API) != component:
                continue
            if event["event"] == "effect-intended":
                began[host] = event["at"]
            elif event["event"] == "effect-done":
                yield host, Span(began[host], event["at"])


def unreported_outages(samples: Sequence[Sample], report: Mapping[str, Any]) -> Iterator[str]:
    """Yield a violation for each outage, of the cluster or of one etcd member, that a run's report
    neither lists nor declares as not measured."""
    unmeasured = [(gap["start"], gap["end"]) for gap in report["measured"]["gaps"]]

    def is_missing(span: Span, listed: Sequence[tuple[float, float]]) -> bool:
        seconds = min(span.end, report["end"]) - max(span.start, report["start"])
        seconds -= sum(max(0, min(span.end, b) - max(span.start, a)) for a, b in unmeasured)
        return seconds >= OUTAGE_SECONDS and not any(span.overlaps(*each) for each in listed)

    subjects = {ETCD: "etcd", API: "Kubernetes API"}
    for component, span in outages(samples):
        listed = [
            (i["at"], i["until"] or report["end"])
            for i in report["incidents"]
            if (i["kind"], i["subject"]) == ("outage", subjects[component])
        ]
        if is_missing(span, listed):
            yield f"the report omits that {component} was down for {span}"
    for host in sorted({s.host for s in samples} - {BALANCER}):
        listed = [
            (o["at"], o["at"] + o["seconds"])
            for o in report["redundancy"]["outages"]
            if (o["component"], o["host"]) == (ETCD, host)
        ]
        listed += [span for component, span in outages(samples) if component == ETCD]
        for span in downtime(samples, ETCD, host):
            if is_missing(span, listed):
                yield f"the report omits that etcd on {host} was down for {span}"
