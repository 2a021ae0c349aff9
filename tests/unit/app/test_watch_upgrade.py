"""The report of an upgrade that another tool performs, for any outcome of its command."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from pathlib import Path

import anyio
import msgspec
import pytest
from msgspec.structs import replace

from pawl.app.watch_upgrade import WatchedCluster, _reuse_unchanged_nodes, watch
from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.foreground import Foreground
from pawl.core.model import probe_records as ev
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Node
from pawl.core.model.settings.pace import Pace
from pawl.core.ports.observer import ALL_PARTS, StatePart
from pawl.core.ports.watch import APPLICATION_KINDS, Listed, WatchEvent
from pawl.core.report import html, markdown
from pawl.core.report.external_upgrade import ExternalCommand, build_external_report
from pawl.core.report.measured import measure
from pawl.core.report.report import Report
from pawl.core.verify.checks.external_upgrade import upgraded_nodes
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.clusters import with_deployments
from support.sim.harness import virtual


def state(at: float, **kubelets: str) -> ClusterState:
    """Return a state with the given kubelet version per node. A "!" suffix marks a cordoned
    node."""
    nodes = tuple(
        Node(name=name, kubelet=v.strip("!"), ready=True, unschedulable=v.endswith("!"))
        for name, v in kubelets.items()
    )
    server = ApiServer(host="a", url="", version=max(kubelets.values()).strip("!"), ready=True)
    return ClusterState(cluster="shop", taken_at=at, nodes=nodes, api_servers=(server,))


ROLLED = [
    state(90.0, a="1.36.0", b="1.36.0"),
    state(110.0, a="1.36.0!", b="1.36.0"),
    state(120.0, a="1.37.0!", b="1.36.0"),
    state(130.0, a="1.37.0", b="1.36.0"),
    state(140.0, a="1.37.0", b="1.36.0!"),
    state(150.0, a="1.37.0", c="1.37.0"),
    state(160.0, a="1.37.0", c="1.37.0!"),
]


def records(start: float, end: float, failed: float = 0.0) -> list[ev.AnyRecord]:
    """Two requests a second on each probe; the one at `failed` fails."""
    found: list[ev.AnyRecord] = []
    for half in range(int(2 * start), int(2 * end) + 1):
        at = half / 2
        found.append(ev.Tick(at=at, control_ms=1, loop_ms=1, cpu=at / 10))
        for probe in ("api new", "api reused"):
            error = "status 503" if at == failed else ""
            found.append(ev.Request(at=at, probe=probe, op="get", ms=9.0, status=200, error=error))
    return found


def finished_command(code: int = 0) -> ExternalCommand:
    words = ("kops", "rolling-update", "cluster", "--name", "a b")
    return ExternalCommand(
        argv=words, start=100.0, end=165.0, until=170.0, code=code, by="ada@host"
    )


def report(code: int = 0, failed: float = 0.0) -> Report:
    seen = measure(
        records(60, 171, failed), 100.0, 170.0, baseline=finished_command().baseline_interval
    )
    return build_external_report("r", finished_command(code), ROLLED, seen)


def test_report_shows_node_and_version_changes() -> None:
    made = report()
    rows = {s.id: (s.start, s.end, s.state) for s in made.steps}
    assert rows == {
        "command": (100.0, 165.0, "done"),
        "a cordoned": (110.0, 130.0, "done"),
        "b cordoned": (140.0, 150.0, "done"),
        "c cordoned": (160.0, 170.0, "running"),
    }
    kubelets = {
        t.host: [c.version for c in t.changes]
        for t in made.tracks
        if t.component != "kube-apiserver"
    }
    assert kubelets == {"a": ["1.36.0", "1.37.0"], "b": ["1.36.0", "gone"], "c": ["1.37.0"]}
    assert made.goal == "kops rolling-update cluster --name 'a b'"
    assert upgraded_nodes(ROLLED) == {"a": 120.0, "c": 150.0}


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("kubeadm join --token abc.def --certificate-key 99 h:6443", "--token '[redacted]' --c"),
        ("deploy -e db_password=hunter2 up.yml", "deploy -e 'db_password=[redacted]' up.yml"),
        ("deploy --api-token=hunter2", "--api-token=[redacted]"),
        ("deploy https://ana:hunter2@example.com/x", "https://[redacted]@example.com/x"),
        ("kops rolling-update cluster -y --name a=b:c", "cluster -y --name a=b:c"),
    ],
)
def test_report_shows_the_command_without_its_secrets(words: str, expected: str) -> None:
    line = replace(finished_command(), argv=tuple(words.split())).redacted_command_line
    assert expected in line
    assert not {"hunter2", "abc.def", "99"} & {*re.split(r"[ =:@]", line)}


def test_verdict_reflects_user_impact_as_well_as_the_exit_code() -> None:
    assert re.search(r"exit code 0\. .* Targets were missed", report(failed=130.0).verdict.summary)
    assert report(failed=130.0).verdict.ok is False
    assert report(failed=80.0).verdict.ok is None, (
        "the failure predates the command, and etcd was not measured"
    )
    assert report(code=3).verdict.ok is False


def test_all_formats_describe_a_command_rather_than_a_plan() -> None:
    made = report()
    assert "Run `r`, by ada@host; 1 min 10 s, started 1970-01-01 00:01 UTC." in markdown.render(
        made
    )
    assert "plan" not in html.render(made).partition("<body>")[2].partition("verdict")[0]
    assert msgspec.json.decode(msgspec.json.encode(made), type=Report) == made


class FakeProber:
    def __init__(self, broken: str = "") -> None:
        self.calls: list[str] = []
        self._broken = broken

    async def start(self) -> None:
        if self._broken:
            raise PawlError(self._broken)
        self.calls.append("start")

    async def stop(self) -> None:
        if self.runs():
            self.calls.append("stop")

    def runs(self) -> bool:
        return self.calls.count("start") > self.calls.count("stop")

    def records(self, start: float, end: float) -> list[ev.AnyRecord]:
        return records(start, end + 1)


class Api:
    """A fake observer that responds a given number of times and then fails."""

    def __init__(self, answers: int) -> None:
        self._left = answers

    async def observe(self, known: ClusterState | None = None) -> ClusterState:
        self._left -= 1
        if self._left < 0:
            raise Unreachable("nothing answers")
        return state(time.time(), a="1.36.0")

    async def refresh(
        self, state: ClusterState, *hosts: str, parts: frozenset[StatePart] = ALL_PARTS
    ) -> ClusterState:
        return await self.observe()


class EmptyCluster:
    async def watch(self, on_change: Callable[[WatchEvent], None], first_drain: object) -> None:
        for kind in APPLICATION_KINDS:
            on_change(Listed(what=kind, items=()))


def _watch(words: Sequence[str], prober: FakeProber, api: Api) -> tuple[int, Report, list[str]]:
    messages: list[str] = []
    cluster = WatchedCluster(
        clock=SystemClock(), prober=prober, observer=api, kube=EmptyCluster(), before=0.0
    )

    async def scenario() -> tuple[int, Report]:
        command = Foreground(words)
        return await watch(cluster, command, run="r", by="ada", after=0.0, notify=messages.append)

    return (*anyio.run(scenario), messages)


def test_command_exit_code_is_returned_even_if_the_api_is_down() -> None:
    prober = FakeProber()
    code, made, messages = _watch((sys.executable, "-c", "raise SystemExit(9)"), prober, Api(1))
    assert (code, made.outcome, prober.calls) == (9, "failed", ["start", "stop"])
    assert "could not read the cluster state: nothing answers" in messages


def test_command_does_not_start_if_measurement_fails(tmp_path: Path) -> None:
    words = (sys.executable, "-c", f"open({str(tmp_path / 'ran')!r}, 'w')")
    with pytest.raises(PawlError, match="no certificate"):
        _watch(words, FakeProber(broken="no certificate"), Api(1))
    prober = FakeProber()
    with pytest.raises(Unreachable):
        _watch(words, prober, Api(0))
    assert not (tmp_path / "ran").exists()
    assert prober.calls == []


def test_unchanged_nodes_are_shared_between_observations() -> None:
    """Regression test: polling a thousand nodes every 10 s used gigabytes of memory."""
    first, then = state(1.0, a="1.36.0", b="1.36.0"), state(2.0, a="1.36.0", b="1.37.0")
    kept = _reuse_unchanged_nodes(first, then)
    assert kept == then
    assert [n is old for n, old in zip(kept.nodes, first.nodes, strict=True)] == [True, False]


@virtual
async def test_report_lists_the_applications_that_the_command_took_down() -> None:
    app = Deployment("shop", "app", 1, starts=20.0, service=True)
    cluster = with_deployments(app, pace=Pace())
    session, pods = cluster.session(), cluster.world.pods

    class Drain(nullcontext[None]):
        argv, wait_for_interrupt = ("kubectl", "drain"), staticmethod(anyio.sleep_forever)

        async def run(self) -> int:
            pods.end(pods.pods_of(app)[0].uid)
            return 0

    watched = WatchedCluster(
        clock=session.clock,
        prober=FakeProber(),
        observer=session.observer,
        kube=session.kube,
        before=0.0,
    )
    _, made = await watch(watched, Drain(), run="r", by="ada", after=40.0, notify=print)
    (row,) = made.applications
    assert (row.application, row.observed) == (app.key, pytest.approx(20.0, abs=2.0))
    assert "Affected applications" in markdown.render(made)
    assert made.verdict.ok is False
