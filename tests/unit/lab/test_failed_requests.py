"""Lab tests excuse a failed request only while the load balancer had no API server."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from pawl.core.report.evidence import Request
from pawl.core.report.measured import ProbeResults
from pawl.core.report.probe_stats import ProbeAggregator
from support.failed_requests import balancer_outages, failed_requests

LOG = """\
-- Boot 0f3c --
1050.000000 lb haproxy[71]: backend web has no server available!
1060.000000 lb haproxy[71]: Server apiservers/cp-1 is UP, reason: Layer7 check passed, code: 200
1100.000000 lb haproxy[71]: [ALERT]    (71) : backend 'apiservers' has no server available!
1100.001000 lb haproxy[71]: backend apiservers has no server available!
1101.000000 lb haproxy[71]: Server web/worker-1 is UP, reason: Layer7 check passed, code: 200
1104.000000 lb haproxy[71]: Server apiservers/cp-2 is UP, reason: Layer7 check passed, code: 200
1300.000000 lb haproxy[71]: backend apiservers has no server available!
"""
DURING = [1100 + tenth / 10 for tenth in range(40)]


def measured(failures: Iterable[float]) -> ProbeResults:
    requests = ProbeAggregator(1000, 1480)
    for at in failures:
        requests.add(
            Request(probe="api new", at=at, op="get", ms=5, status=0, error="connection reset")
        )
    other = ProbeAggregator(1000, 1480)
    other.add(Request(probe="api reused", at=1001, op="get", ms=5, status=200))
    return ProbeResults(
        start=1000,
        end=1480,
        gaps=(),
        exited_cleanly=True,
        probes=(requests.probe("api new", {}, (), 0), other.probe("api reused", {}, (), 0)),
        etcd=None,
        watch=None,
        control_worst_ms=None,
        control_buckets=(),
        cpu_share=None,
        notes=(),
    )


def test_outage_lasts_until_an_api_server_is_up() -> None:
    assert balancer_outages(LOG) == [(1100.0, 1104.0)]


def test_failures_during_an_outage_are_excused() -> None:
    assert failed_requests(measured(DURING), balancer_outages(LOG)) == []
    assert failed_requests(measured(DURING))


@pytest.mark.parametrize("during", [DURING[:1], DURING], ids=["listed", "unlisted"])
@pytest.mark.parametrize("at", [1055, 1095, 1108, 1400])
def test_failure_outside_an_outage_is_reported(at: float, during: list[float]) -> None:
    assert len(failed_requests(measured([*during, at]), balancer_outages(LOG))) == 1
