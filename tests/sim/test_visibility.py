"""A run reports what it waits for, explains failed starts, and leaves logs for a support bundle."""

import io
import json
import tarfile
from contextlib import AbstractContextManager, redirect_stderr, redirect_stdout
from itertools import pairwise
from pathlib import Path
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.reporting.support_bundle import collect
from pawl.app.run import abort, run
from pawl.app.runs.packs import record_outcomes
from pawl.app.runs.progress import RunResult
from pawl.cli.screen import RunScreen
from pawl.core.decision.activity import current_activity
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import StepFailed
from pawl.core.model.events import EffectIntended, NodesDeleted, Waiting
from pawl.core.model.events import StepFailed as StepFailedEvent
from pawl.core.model.plan import Target
from pawl.core.model.replay import fold
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.verification import Outcome
from pawl.output.live import PlainLines
from pawl.output.logs import log_to_file
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.hosts import SimRuntime
from support.sim.harness import build_plan, virtual

ETCD = Target(etcd="3.6.14")
POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0))
START_TIMEOUT = 90.0
SECRET = "s3cr3tvalue"


class Output(io.StringIO):
    """Records the virtual time of each write."""

    def __init__(self) -> None:
        super().__init__()
        self.times = [anyio.current_time()]

    def write(self, text: str) -> int:
        self.times.append(anyio.current_time())
        return super().write(text)


class SlowPods(SimRuntime):
    """Like a real host, waits silently for a static pod that does not start."""

    async def start(self, host: str, component: str, epoch: int) -> None:
        units = self._process.world.hosts[host].units
        if component == "kubelet" or units["kubelet"].up:
            await super().start(host, component, epoch)
        if component != "kubelet" and not units[component].up:
            await anyio.sleep(START_TIMEOUT)
            raise StepFailed(f"the kubelet on {host} did not start {component}.")


class LoggingSession(SimSession):
    def debug_log(self, run: str) -> AbstractContextManager[Path]:
        return log_to_file(Path(self.config.state), run)


def session_in(cluster: SimCluster, state: Path) -> SimSession:
    config = replace(cluster.config, state=str(state))
    return LoggingSession(cluster.world, config, cluster.journal, cluster.lock, "pawl")


async def run_with_output(
    cluster: SimCluster, session: SimSession, target: Target, output: str = "lines"
) -> tuple[RunResult, Output, Output]:
    out, err = Output(), Output()
    with redirect_stdout(out), redirect_stderr(err):
        result = await run(session, build_plan(cluster, target), progress=RunScreen(output))
    return result, out, err


@pytest.mark.parametrize("output", ["lines", "json"])
@virtual
async def test_run_is_never_silent_for_more_than_15_seconds(output: str) -> None:
    cluster = SimCluster(policy=POLICY, workers=1)
    cluster.world.never_ready.add(("etcd", "3.6.14"))
    _, out, err = await run_with_output(cluster, cluster.session(), ETCD, output)
    times = sorted([*out.times, *err.times, anyio.current_time()])
    assert times[-1] - times[0] > 60
    assert max(later - earlier for earlier, later in pairwise(times)) <= 15
    heartbeats = [
        line for line in (out.getvalue() + err.getvalue()).splitlines() if "still running" in line
    ]
    assert any("does not respond (connection refused) (5" in line for line in heartbeats)
    assert any("still running: etcd upgrade to 3.6.14 on etcd-" in line for line in heartbeats)
    if output == "json":
        assert all(json.loads(line)["event"] for line in out.getvalue().splitlines())
    else:
        assert any("[etcd, about " in line for line in heartbeats)


@pytest.mark.parametrize(
    ("component", "versions"),
    [("kubelet", ["1.37.0"]), ("kubelet", ["1.37.0", "1.36.0"]), ("kube-apiserver", ["1.37.0"])],
)
@virtual
async def test_crash_loop_is_reported_early_with_its_log(
    component: str, versions: list[str]
) -> None:
    cluster = SimCluster(policy=POLICY, workers=1, kubeadm=True, etcd_version="3.6.14")
    cluster.world.crashing |= {(component, version) for version in versions}
    session = cluster.session()
    session.runtime = SlowPods(session.process, session.hosts, packages=True)
    result, out, _ = await run_with_output(cluster, session, Target(kubernetes="1.37.0"))
    excerpt = f'  | "command failed" err="simulated crash of {component} 1.37.0"'
    events = cluster.journal.events(result.run)
    (failed,) = (e for e in events if isinstance(e, StepFailedEvent))
    (notice,) = (e for e in events if isinstance(e, Waiting) and excerpt in e.why)
    before = events[: events.index(notice)]
    started = [e for e in before if isinstance(e, EffectIntended) and e.effect == "start"][-1]
    assert notice.at - started.at < 15
    assert excerpt in failed.why
    assert result.ended
    message = result.ended.why
    assert (message.count(excerpt), message.count("pawl run")) == (1, 1)
    assert len(message.splitlines()) <= 6 + ("\nNot restored: " in message)
    assert message.splitlines()[-1].startswith(f"Next: fix the {component} error on cp-")
    assert out.getvalue().count(excerpt) == 2  # before the rollback, and in the final message


@virtual
async def test_full_disk_is_not_reported_as_a_kubelet_error() -> None:
    class FullDisk(SimRuntime):
        async def start(self, host: str, component: str, epoch: int) -> None:
            raise StepFailed(f"`start-pod` failed on {host}: cp: No space left on device")

    cluster = SimCluster(policy=POLICY, workers=1, kubeadm=True, etcd_version="3.6.14")
    session = cluster.session()
    session.runtime = FullDisk(session.process, session.hosts, packages=True)
    result, _, _ = await run_with_output(cluster, session, Target(kubernetes="1.37.0"))
    assert result.ended
    assert result.ended.why.endswith("Next: free disk space on cp-1, then run `pawl run`.")


@virtual
async def test_journal_shows_the_current_wait_or_change() -> None:
    cluster = SimCluster(policy=POLICY, workers=1)
    cluster.world.never_ready.add(("etcd", "3.6.14"))
    result = await run(cluster.session(), build_plan(cluster, ETCD))
    events = cluster.journal.events(result.run)
    activities = [current_activity(fold(events[: i + 1]), e.at + 70) for i, e in enumerate(events)]
    text = "\n".join(filter(None, activities))
    assert "finished staging etcd 3.6.14 on etcd-1" in text
    assert ":  (" not in text, "an activity has no description"
    assert ": staging etcd 3.6.14 on etcd-1 (1 min 10 s)" in text
    assert "does not respond (connection refused) (1 min 10 s)" in text
    assert current_activity(read_run_state(cluster.journal, result.run), 0.0) is None


@virtual
async def test_log_shows_a_wait_once_and_not_its_progress() -> None:
    out = io.StringIO()
    lines = PlainLines(build_plan(SimCluster(), ETCD), set(), out)
    for i in range(50):
        why = f"{60 - i} pods are left on worker-1; shop/web-{'x' * i} is terminating"
        lines.event(Waiting(at=i / 2, run="run", step="drain", why=why))
    lines.event(Waiting(at=25.0, run="run", step="drain", why="node worker-1 is not Ready."))
    assert len(out.getvalue().splitlines()) == 2


@virtual
async def test_failed_run_prints_its_debug_log_and_abort_appends_to_it(tmp_path: Path) -> None:
    cluster = SimCluster(policy=POLICY, workers=1)
    cluster.world.crashing.add(("etcd", "3.6.14"))
    session = session_in(cluster, tmp_path)
    result, _, err = await run_with_output(cluster, session, ETCD)
    path = tmp_path / "logs" / f"{result.run}.log"
    assert err.getvalue().endswith(f"debug log: {path}\n")
    await abort(session, by="ana")
    assert 0 < path.read_text().index("simulated crash") < path.read_text().index('"aborted"')


@virtual
async def test_run_continues_when_its_debug_log_cannot_be_written(tmp_path: Path) -> None:
    cluster = SimCluster(policy=POLICY, workers=1)
    (tmp_path / "logs").touch()
    result, _, err = await run_with_output(cluster, session_in(cluster, tmp_path), ETCD)
    assert result.done
    assert "cannot write the debug log" in err.getvalue()


@virtual
async def test_support_bundle_names_the_empty_log_of_a_crashing_component(tmp_path: Path) -> None:
    class WithoutLogs:
        async def component_log(self, host: str, component: str) -> str:
            return ""

    cluster = SimCluster(policy=POLICY, workers=1)
    cluster.world.crash_loop(cluster.world.hosts["cp-1"], "kube-apiserver")
    session: Any = session_in(cluster, tmp_path)
    session.hosts = WithoutLogs()
    bundle = await collect(session)
    assert bundle.errors == ["log of kube-apiserver on cp-1: it is empty or missing"]


@virtual
async def test_support_bundle_has_diagnostics_and_no_secrets(tmp_path: Path) -> None:
    cluster = SimCluster(policy=POLICY, workers=1)
    cluster.world.crashing.add(("etcd", "3.6.14"))
    session = session_in(cluster, tmp_path)
    result = await run(session, build_plan(cluster, ETCD))
    at, name = session.clock.now(), result.run
    cluster.journal.append(NodesDeleted(at=at, run=name, nodes=("--token", SECRET)))
    step = build_plan(cluster, ETCD).steps[0].id
    cluster.journal.append(Waiting(at=at, run=name, step=step, why=f"_password_={SECRET}"))
    cluster.world.hosts["cp-1"].flags["kube-apiserver"] = (f"--oidc-client-secret={SECRET}",)
    cluster.world.hosts["worker-1"].up = False
    failed = Outcome(check="../smoke", phase="after", verdict="fail", why="", output=SECRET)
    record_outcomes(session, name, [failed])
    assert [file.read_text() for file in (tmp_path / "output").iterdir()] == [SECRET]
    (tmp_path / "snapshot.db").write_text(SECRET)
    (tmp_path / "logs" / "link.log").symlink_to(tmp_path / "snapshot.db")

    bundle = await collect(session)

    with tarfile.open(fileobj=io.BytesIO(bundle.archive(at))) as tar:
        files = {
            str(Path(member.name).relative_to("pawl-support")): file.read().decode()
            for member in tar
            if (file := tar.extractfile(member))
        }
    assert {n for n in files if not n.startswith("hosts/")} == {
        "version.txt", "config.json", "plan.json", "events.jsonl", "report.md", "status.json",
        f"logs/{name}.log", "errors.txt",
    }  # fmt: skip
    assert "starting etcd" in files["hosts/etcd-1.etcd.log"]
    assert "--oidc-client-secret=[redacted]" in files["status.json"]
    assert files["errors.txt"].startswith("logs of worker-1: ")
    assert [n for n, text in files.items() if SECRET in text] == []
