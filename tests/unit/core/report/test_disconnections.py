"""A workstation without a network is not reported as an outage, and an outage always is."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model import probe_records as ev
from pawl.core.model.events import AnyEvent, HostStatus, RunStarted, StepDone, StepStarted
from pawl.core.report import html, markdown
from pawl.core.report.disconnections import measure_while_connected
from pawl.core.report.incidents import Incident
from pawl.core.report.report import Report, build
from pawl.core.report.verdict import describe_outcome
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import ETCD
from support.sim.harness import build_plan, virtual

HOSTS = ("etcd-1", "etcd-2", "etcd-3")
LOST = ("lost connection", "workstation")
OUTAGE = ("outage", "Kubernetes API")


def report(
    *extra: ev.AnyRecord,
    hosts: tuple[str, ...] = HOSTS,
    returning: int = 3,
    term: int = 2,
    writes: int = 200,
    status: int = 0,
    api_back: int = 190,
    rebooted: str = "",
) -> Report:
    """Return the report of a run in which nothing responds from second 100 to second 190."""
    plan, records = build_plan(SimCluster(), ETCD), list(extra)
    events: list[AnyEvent] = [
        RunStarted(at=0.0, run="r", plan=plan.digest, operator="ana"),
        StepStarted(at=0.0, run="r", step="preflight", attempt=1),
        StepDone(at=400.0, run="r", step="preflight"),
    ]
    for n, host in enumerate(hosts):
        records.append(ev.MemberSeen(at=0, host=host, up=True))
        records.append(ev.MemberSeen(at=100 + n / 2, host=host, up=False, term=2))
        statuses = {115.0: (False, False)}
        if n < returning:
            records.append(
                ev.MemberSeen(at=190 + n, host=host, up=True, term=term, revision=writes)
            )
            statuses[200.0] = (True, host == rebooted)
        for at, (up, booted) in statuses.items():
            events.append(HostStatus(at=at, run="r", host=host, reachable=up, rebooted=booted))
    for at in range(400):
        error, code = ("failed", status) if 100 <= at < api_back else ("", 200)
        records += [
            ev.Tick(at=at, control_ms=1, loop_ms=1, cpu=0),
            ev.Request(at=at, probe="api new", op="get", ms=5, status=code, error=error),
            ev.EtcdWrite(at=at, writer=0, version=1, ms=5, revision=1, endpoint="", error=error),
        ]
    measured = measure_while_connected(lambda: sorted(records, key=lambda r: r.at), 0, 400)
    return build(plan, sorted(events, key=lambda e: e.at), measured)


def kinds(result: Report) -> list[tuple[str, str]]:
    return [(incident.kind, incident.subject) for incident in result.incidents]


@virtual
async def test_disconnection_is_one_incident_and_an_unmeasured_interval() -> None:
    result = report()
    assert (kinds(result), result.verdict.failed) == ([LOST], ())
    assert "1 min 37 s of 6 min 40 s were not measured" in result.verdict.summary
    assert "the prober could not reach the cluster" in markdown.render(result)


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param({"hosts": HOSTS[:1]}, id="only control plane"),
        pytest.param({"term": 3}, id="quorum was lost"),
        pytest.param({"writes": 5}, id="machines were frozen"),
        pytest.param({"status": 503}, id="load balancer responded"),
        pytest.param({"returning": 0}, id="nothing came back"),
    ],
)
@virtual
async def test_outage_is_not_mistaken_for_a_disconnection(fault: dict[str, Any]) -> None:
    assert {LOST, OUTAGE} & set(kinds(report(**fault))) == {OUTAGE}


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({"api_back": 220}, [OUTAGE]),
        ({"rebooted": "etcd-3"}, [("lost host", "etcd-3")]),
        ({"returning": 2}, [("lost host", "etcd-3"), ("etcd member outage", "etcd-3")]),
    ],
)
@virtual
async def test_disconnection_hides_no_other_fault(fault: dict[str, Any], expected: list) -> None:
    assert kinds(report(**fault)) == [LOST, *expected]


@virtual
async def test_member_without_a_leader_is_an_incident_but_an_election_is_not() -> None:
    statuses = (
        ev.MemberStatus(at=at, host="etcd-3", member_id="c", version="", leader_id=leader, term=2)
        for at, leader in ((0, "a"), (20, "0"), (22, "a"), (300, "0"), (375, "a"))
    )
    _, incident = report(*statuses).incidents
    assert (incident.subject, incident.at, incident.until) == ("etcd-3", 300, 375)
    assert "had no leader" in incident.detail


@virtual
async def test_loss_of_quorum_is_an_incident() -> None:
    (incident,) = (i for i in report(term=3).incidents if i.subject == "etcd")
    assert (incident.kind, incident.at, round(incident.until or 0)) == ("outage", 100, 190)


@virtual
async def test_headline_stays_short() -> None:
    found = [
        Incident(kind=kind, at=0, until=None, subject="", detail="")
        for kind in ("outage", "pause", "reboot", "halt", "halt", "abort")
    ]
    text = describe_outcome(build_plan(SimCluster(), ETCD), "failed", "reason " * 100, found)
    assert "6 incidents (1 outage, 1 pause, 1 reboot, 3 others)" in text
    assert len(text.split()) < 50


@virtual
async def test_timeline_draws_only_unplanned_etcd_outages_in_red() -> None:
    def bar_class(shown: Report) -> str:
        (css,) = re.findall(r'<rect class="(\w+)"[^>]*><title>etcd-3 down', html.svg(shown))
        return css

    status = ev.MemberStatus(at=0, host="etcd-3", member_id="c", version="", leader_id="a", term=2)
    unplanned = report(status, returning=2)
    assert bar_class(unplanned) == "bad"
    assert bar_class(replace(unplanned, incidents=())) == "slow"
