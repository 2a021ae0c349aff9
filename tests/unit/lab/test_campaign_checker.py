"""The fault campaign's checker finds each kind of violation, and only those."""

import ast
import sys
from pathlib import Path
from typing import Any

import pytest

from support.lab.campaign import checker, clients
from support.lab.campaign.checker import API, BALANCER, ETCD, Sample, Span
from support.lab.campaign.schedule import HOSTS, KINDS, schedule

FAULT = Span(10, 60)


def history(component: str, first_failure: int) -> list[Sample]:
    """Return requests in which cp-2 fails first, and everything is down from 30 to 60."""
    hosts = (*HOSTS, BALANCER) if component == API else HOSTS
    return [
        Sample(component, host, t, t + 0.1, not (first_failure if host == "cp-2" else 30) <= t < 60)
        for t in range(100)
        for host in hosts
    ]


def stop(target: str) -> list[dict[str, Any]]:
    times = {"effect-intended": 29, "effect-done": 31}
    return [{"event": e, "effect": "stop", "target": target, "at": at} for e, at in times.items()]


@pytest.mark.parametrize("component", [ETCD, API])
@pytest.mark.parametrize(
    ("first_failure", "stopped", "violations"), [(10, "cp-1", 1), (28, "cp-1", 0), (10, "cp-2", 0)]
)
def test_stop_is_a_violation_only_if_another_host_was_observably_down(
    component: str, first_failure: int, stopped: str, violations: int
) -> None:
    samples, events = history(component, first_failure), stop(f"{stopped}/{component}")
    assert len([*checker.avoidable_outages(samples, events, [FAULT])]) == violations


def test_outage_without_a_fault_is_a_violation() -> None:
    (violation,) = checker.avoidable_outages(history(ETCD, 30), [], [])
    assert violation == "etcd was down for 29 s from 00:00:30 without a fault"


def test_write_that_one_member_lacks_is_lost() -> None:
    stored = {"cp-1": {"a", "b", "unacknowledged"}, "cp-2": {"a"}}
    assert [*checker.lost_writes({"a", "b"}, stored)] == ["cp-2 lost 1 acknowledged writes"]


@pytest.mark.parametrize(
    ("incidents", "gaps", "violations"),
    [
        ([], [], 1),
        ([{"kind": "outage", "subject": "etcd", "at": 30, "until": 60}], [], 0),
        ([{"kind": "outage", "subject": "etcd", "at": 70, "until": 80}], [], 1),
        ([], [{"start": 28, "end": 58}], 0),
        ([], [{"start": 28, "end": 35}], 1),
    ],
)
def test_report_must_list_every_measured_outage(incidents: Any, gaps: Any, violations: int) -> None:
    report = {
        "start": 0,
        "end": 100,
        "incidents": incidents,
        "measured": {"gaps": gaps},
        "redundancy": {"outages": []},
    }
    assert len([*checker.unreported_outages(history(ETCD, 30), report)]) == violations


def test_seed_determines_the_schedule() -> None:
    assert schedule(1) == schedule(1) != schedule(4)
    assert sorted(fault.kind for fault in schedule(1)[1]) == sorted(KINDS)


def test_checker_shares_no_code_with_pawl() -> None:
    for module in (checker, clients):
        for node in ast.walk(ast.parse(Path(str(module.__file__)).read_text())):
            if isinstance(node, ast.Import | ast.ImportFrom):
                name = getattr(node, "module", node.names[0].name)
                assert name == checker.__name__ or name.split(".")[0] in sys.stdlib_module_names
