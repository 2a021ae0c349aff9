"""Run commands against a journal on disk: finished runs are final, and next commands are shown."""

import io
import json
import os
import signal
import tarfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.dry_run import DryRunResult
from pawl.app.rollback_selection import RollbackSelection
from pawl.app.rollbacks.restore import Restore
from pawl.app.runs.execution import run_with_prober
from pawl.app.runs.launch import active_run_notice
from pawl.app.runs.progress import Progress, RunResult
from pawl.app.runs.selection import select_run
from pawl.cli import exit_codes
from pawl.cli.commands.rollback import _describe_restore
from pawl.cli.commands.run import print_dry_run
from pawl.cli.identity import current_operator, current_user
from pawl.cli.main import exit_code as code_of
from pawl.cli.main import main
from pawl.cli.screen import RunScreen, abort_code, exit_code, stop_on_signals
from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.decision.approvals import approval_request, consequences
from pawl.core.engine.identity import holder_identity
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Fenced, PawlError, Refused
from pawl.core.model.events import (
    Aborted,
    Approved,
    Backup,
    BackupRecord,
    Paused,
    RegressionsFound,
    Resumed,
    RunEnded,
    RunStarted,
    StepStarted,
    Waiting,
)
from pawl.core.model.outages import Regression
from pawl.core.model.plan import Plan, Step, Target, encode
from pawl.core.model.run_state import GATES
from pawl.core.model.settings.probes import ProbesConfig
from pawl.core.planning.planner import plan as planned
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.ports.lock import Locked, LockRecord
from pawl.core.ports.prober import Load
from pawl.output.live import LiveView, PlainLines, screen_for
from pawl.simulator import dry_run
from support.cluster_states import cluster, config
from support.pki import CONFIG, credentials
from support.sim.checksums import plan_with_checksums


class Workspace:
    """A pawl.yaml with its journal, and a helper that invokes the CLI."""

    def __init__(self, at: Path, capsys: pytest.CaptureFixture[str]) -> None:
        credentials(at)
        (at / "pawl.yaml").write_text(CONFIG)
        self.at, self._capsys = at, capsys
        state = cluster()
        self.plan = planned(state, Target(kubernetes="1.37.0"), config(state))
        self.journal = SqliteJournal(at / ".pawl" / "test" / "journal.db")
        self.journal.save_plan(self.plan)

    def add_run(self, run: str, outcome: str, plan: Plan | None = None) -> None:
        digest = (plan or self.plan).digest
        self.journal.append(RunStarted(at=1e9, run=run, plan=digest, operator="o"))
        if outcome:
            why = "a sentence that is longer than eighty columns of a terminal would ever hold."
            self.journal.append(RunEnded(at=1e9 + 60, run=run, outcome=outcome, why=why))

    def pawl(self, *argv: str) -> tuple[int, str, str]:
        with pytest.raises(SystemExit) as exited:
            main([*argv])
        captured = self._capsys.readouterr()
        return int(exited.value.code or 0), captured.out, captured.err


@pytest.fixture
def workspace(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Workspace:
    monkeypatch.setenv("PAWL_CONFIG", str(tmp_path / "pawl.yaml"))
    return Workspace(tmp_path, capsys)


def test_command_under_sudo_is_attributed_to_the_invoking_user(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise an operator could plan as root and approve the plan as a different web UI user."""
    monkeypatch.setenv("LOGNAME", "root")
    assert current_operator().startswith("root@")
    monkeypatch.setenv("SUDO_USER", "lea")
    assert current_operator().startswith("lea@")


@pytest.mark.parametrize("error", [KeyError("uid not found"), OSError("No username")])
def test_user_without_a_name_is_identified_by_uid(
    monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """This happens in CI containers where the UID has no passwd entry."""

    def raise_error(_: int) -> None:
        raise error

    monkeypatch.setattr("pwd.getpwuid", raise_error)
    for name in ("SUDO_USER", "LOGNAME", "USER", "LNAME", "USERNAME"):
        monkeypatch.delenv(name, raising=False)
    assert current_operator().startswith(f"uid-{os.getuid()}@")
    assert current_user() == "", "so `pawl init` logs in as root"


def test_approving_a_paused_run_accepts_its_regressions(workspace: Workspace) -> None:
    workspace.add_run("r1", "paused")
    found = (Regression(subject="shop/Deployment/web", problem="It is down."),)
    workspace.journal.append(RegressionsFound(at=1e9, run="r1", regressions=found))
    code, out, _ = workspace.pawl("approve", "r1", "--reason", "INC-1234")
    assert (code, out.splitlines()[-1]) == (0, "next: pawl run r1")
    accepted = read_run_state(workspace.journal, "r1").accepted_regressions
    assert accepted == {"shop/Deployment/web": 0}


@pytest.mark.parametrize("words", [("runs", "pause", "--reason"), ("approve", "abcdef", "--by")])
def test_non_utf_8_argument_is_rejected(workspace: Workspace, words: tuple[str, ...]) -> None:
    """A Latin-1 terminal sends bytes that the journal cannot store as text."""
    workspace.add_run("run-1", "paused")
    before = workspace.journal.events("run-1")
    code, _, err = workspace.pawl(*words, os.fsdecode("Störung".encode("latin-1")))
    assert (code, f"{words[-1]}:\n  - 'St\\udcf6rung' is not UTF-8" in err) == (4, True)
    assert workspace.journal.events("run-1") == before


@pytest.mark.parametrize("verb", ["pause", "abort"])
@pytest.mark.parametrize("outcome", ["done", "aborted"])
def test_finished_run_rejects_further_commands(
    workspace: Workspace, verb: str, outcome: str
) -> None:
    workspace.add_run("run-1", outcome)
    before = workspace.journal.events("run-1")
    code, _, err = workspace.pawl("runs", verb)
    assert (code, f"run-1 has already ended ({outcome})" in err) == (2, True)
    assert workspace.journal.events("run-1") == before


def test_run_that_stopped_may_still_be_paused(workspace: Workspace) -> None:
    workspace.add_run("run-1", "failed")
    code, out, _ = workspace.pawl("runs", "pause", "--reason", "lunch")
    assert (code, "pawl run run-1" in out) == (0, True)
    assert isinstance(workspace.journal.events("run-1")[-1], Paused)


@pytest.mark.parametrize(("outcome", "status"), [("", "will pause"), ("paused", "is paused")])
def test_repeated_pause_is_recorded_once(workspace: Workspace, outcome: str, status: str) -> None:
    workspace.add_run("run-1", outcome)
    assert f"run-1 {status}" in workspace.pawl("runs", "pause", "--reason", "lunch")[1]
    code, out, _ = workspace.pawl("runs", "pause")
    assert (code, "was already paused by" in out, "(lunch)" in out) == (0, True, True)
    assert [e.why for e in workspace.journal.events("run-1") if isinstance(e, Paused)] == ["lunch"]


def test_pause_overrides_a_failed_metric_check_before_its_rollback(workspace: Workspace) -> None:
    workspace.add_run("run-1", "")
    workspace.journal.append(Paused(at=1e9 + 1, run="run-1", why="Errors.", by=GATES))
    workspace.pawl("runs", "pause")
    pauses = [e.by for e in workspace.journal.events("run-1") if isinstance(e, Paused)]
    assert pauses == [GATES, current_operator()]


@pytest.mark.parametrize(
    ("ended", "code"), [("aborted", 0), ("failed", 4), ("interrupted", 130), ("", 130)]
)
def test_abort_exit_code_reflects_a_failed_revert(ended: str, code: int) -> None:
    assert abort_code(_ended(ended)) == code


def _ended(outcome: str) -> RunResult:
    """Return a result with this outcome. An empty outcome means that the run was force-stopped."""
    event = RunEnded(at=0, run="run-1", outcome=outcome, why="so.") if outcome else None
    return RunResult(run="run-1", ended=event)


@pytest.fixture
def busy(workspace: Workspace) -> Iterator[FileLock]:
    """Hold the lock as if another pawl process were running."""
    approval = Approved(at=1e9, run="", digest=workspace.plan.digest, name="plan", by="ana")
    workspace.journal.append(approval)
    workspace.add_run("run-1", "")
    lock = FileLock(workspace.at / ".pawl" / "test" / "lock")
    with lock:
        yield lock


@pytest.mark.parametrize(
    ("order", "message"),
    [
        ("runs abort", "will be aborted by the pawl process"),
        ("run --no-probe", "will be resumed by the pawl process"),
    ],
)
def test_command_for_an_active_run_is_left_to_its_process(
    workspace: Workspace, busy: FileLock, order: str, message: str
) -> None:
    busy.note(LockRecord(holder="here", run="run-1"))
    workspace.pawl("runs", "pause")
    code, out, _ = workspace.pawl(*order.split())
    assert (code, message in out) == (0, True)
    event = workspace.journal.events("run-1")[-1]
    assert isinstance(event, Aborted | Resumed)


@pytest.mark.parametrize("order", ["runs abort", "run --no-probe"])
def test_command_fails_if_no_process_will_execute_it(
    workspace: Workspace, busy: FileLock, order: str
) -> None:
    """The active pawl process is executing another run and does not read this run's journal."""
    busy.note(LockRecord(holder="here", run="run-0"))
    code, out, err = workspace.pawl(*order.split())
    assert (code, out, "another pawl process (here, run run-0) is running" in err) == (
        exit_codes.BUSY,
        "",
        True,
    )


@pytest.mark.parametrize(
    ("outcome", "order", "code"),
    [("paused", "run", 1), ("failed", "run", 4), ("interrupted", "run", 130)],
)
def test_stopped_run_suggests_the_right_command_to_continue(
    workspace: Workspace, outcome: str, order: str, code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    result = _ended(outcome)
    assert exit_code(result) == code
    screen = RunScreen("lines")
    screen.on_start(workspace.plan, frozenset())
    screen.on_end(result)
    captured = capsys.readouterr()
    assert captured.err == f"continue with: pawl {order} run-1\n"
    assert captured.out == ""  # the run's progress lines already reported it
    screen = RunScreen("live")
    screen.on_start(workspace.plan, frozenset())
    screen.on_end(result)
    assert capsys.readouterr().out.endswith(f"{outcome}: so.\n")


def test_plan_of_another_cluster_is_neither_approved_nor_run(workspace: Workspace) -> None:
    foreign = replace(workspace.plan, cluster="production").with_digest()
    path = workspace.at / "plan.json"
    path.write_bytes(encode(foreign))
    for order in (["approve", str(path)], ["run", str(path), "--no-probe"]):
        code, _, err = workspace.pawl(*order)
        assert (code, "was made for the cluster production" in err) == (2, True)
    assert workspace.journal.events("") == ()


def test_no_approval_is_recorded_if_any_name_is_invalid(workspace: Workspace) -> None:
    code, _, err = workspace.pawl("approve", workspace.plan.digest, "plan", "coffee")
    assert code == 4
    assert "choose from: plan, control-plane-finalize" in err
    assert workspace.journal.events("") == ()


def _rollback_plan(plan: Plan) -> Plan:
    step = Step(id="rollback/verify", phase="verify", action=plan.steps[-1].action)
    return replace(plan, kind="rollback", steps=(step,)).with_digest()


def test_snapshot_restore_is_described_and_needs_its_own_consent(
    capsys: pytest.CaptureFixture[str],
) -> None:
    backup = Backup(step="", path="/b", sha256="0", size=1, revision=1, etcd="", verification="")
    restore = Restore(snapshot=BackupRecord(run="run-1", at=0.0, backup=backup))
    request = RollbackRequest(run="run-1", snapshot="etcd/backup")
    found = RollbackSelection(run="run-1", request=request, state=cluster(), restore=restore)
    command = "pawl rollback run-1 --restore etcd/backup --yes --allow-data-loss"
    assert _describe_restore(found, restore, "table", yes=False) == 0
    assert command in capsys.readouterr().out
    with pytest.raises(Refused, match=command):
        _describe_restore(found, restore, "json", yes=False)
    with pytest.raises(Refused, match=command):
        _describe_restore(found, restore, "table", yes=True)
    assert capsys.readouterr().out == ""


def test_fenced_run_exits_as_busy_rather_than_refused() -> None:
    """The refused exit code would imply that nothing was changed."""
    assert code_of(Fenced("another has taken this cluster over")) == exit_codes.BUSY


def test_active_run_is_not_rolled_back(workspace: Workspace) -> None:
    workspace.add_run("run-1", "")
    before = workspace.journal.events("run-1")
    with FileLock(workspace.at / ".pawl" / "test" / "lock"):
        code, _, err = workspace.pawl("rollback", "--yes")
    assert (code, "another pawl" in err) == (exit_codes.BUSY, True)
    assert workspace.journal.events("run-1") == before
    assert workspace.journal.events("") == ()


def test_runs_are_listed_one_per_line_without_truncation_in_a_pipe(workspace: Workspace) -> None:
    workspace.add_run("20260101-000000-aaaaaa", "done")
    workspace.add_run("20260102-000000-bbbbbb", "")
    code, out, _ = workspace.pawl("runs")
    head, newest, oldest = out.splitlines()
    assert (code, head.split()[:2]) == (0, ["RUN", "PLAN"])
    assert newest.startswith("20260102-000000-bbbbbb")
    assert oldest.endswith("would ever hold.")
    assert [v["run"] for v in yaml.safe_load(workspace.pawl("runs", "-o", "yaml")[1])] == [
        "20260102-000000-bbbbbb",
        "20260101-000000-aaaaaa",
    ]


@pytest.mark.parametrize(
    ("order", "verb"),
    [(None, "run"), (Paused(at=2e9, run="run-1", why="w", by="b"), "run"),
     (Aborted(at=2e9, run="run-1", why="w", by="b"), "runs abort")],
)  # fmt: skip
def test_run_without_a_process_suggests_the_right_command(
    workspace: Workspace, order: Paused | Aborted | None, verb: str
) -> None:
    workspace.add_run("run-1", "")
    if order is not None:
        workspace.journal.append(order)
    assert f"pawl {verb} run-1\n" in workspace.pawl("runs")[2]


def test_damaged_plan_gives_a_clear_error(workspace: Workspace) -> None:
    workspace.add_run("run-1", "failed", replace(workspace.plan, digest="ab" * 32))
    workspace.journal._db.execute(
        "INSERT INTO plans (digest, body) VALUES (?, ?)", ("ab" * 32, '{"schema": 1}')
    )
    code, _, err = workspace.pawl("report")
    assert (code, "missing required field `cluster`" in err) == (4, True)


def test_terminal_that_cannot_redraw_gets_lines(
    workspace: Workspace, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    monkeypatch.setattr("sys.stdout", Terminal())
    monkeypatch.setenv("TERM", "dumb")
    assert isinstance(screen_for("table", workspace.plan, set()), PlainLines)
    monkeypatch.setenv("TERM", "xterm")
    assert isinstance(screen_for("table", workspace.plan, set()), LiveView)


def _approved(workspace: Workspace, name: str) -> Plan:
    """Save and approve another plan that has a different source fingerprint."""
    source = replace(workspace.plan.source, fingerprint=name)
    other = replace(workspace.plan, source=source).with_digest()
    workspace.journal.save_plan(other)
    workspace.journal.append(Approved(at=0, run="", digest=other.digest, name="plan", by="t"))
    return other


def test_plan_approved_before_the_last_upgrade_is_not_selected(workspace: Workspace) -> None:
    _approved(workspace, "stale")
    newer = _approved(workspace, "newer")
    assert select_run(workspace.journal, "", 0.0)[0] == newer
    workspace.add_run("run-1", "done", newer)
    code, _, err = workspace.pawl("run", "--no-probe")
    assert (code, "nothing to run" in err) == (4, True)


def test_unapproved_plan_suggests_the_approve_command(workspace: Workspace) -> None:
    code, _, err = workspace.pawl("run", "--no-probe")
    assert (code, f"`pawl approve {workspace.plan.digest[:12]}`" in err) == (4, True)
    workspace.add_run("run-1", "done")
    workspace.journal.save_plan(_rollback_plan(workspace.plan))  # only previewed by `pawl rollback`
    assert "`pawl plan --to VERSION`" in workspace.pawl("run", "--no-probe")[2]


def test_unfinished_run_and_newer_plan_require_an_explicit_choice(workspace: Workspace) -> None:
    """An operator who replans after a halt does not want to resume the halted run."""
    workspace.add_run("run-1", "failed")
    newer = _approved(workspace, "newer")
    code, _, err = workspace.pawl("run", "--no-probe")
    reported = f"pawl run --no-probe run-1` or `pawl run --no-probe {newer.digest[:12]}"
    assert (code, reported in err) == (2, True)
    assert select_run(workspace.journal, newer.digest, 0.0)[0] == newer
    assert select_run(workspace.journal, "run-1", 0.0)[1] == "run-1"


def test_unfinished_run_is_resumed_by_default(workspace: Workspace) -> None:
    workspace.add_run("run-1", "failed")
    assert select_run(workspace.journal, "", 0.0)[1] == "run-1"


@pytest.mark.parametrize("nohup", [False, True])
def test_sighup_stops_the_run_at_a_safe_point_unless_under_nohup(
    nohup: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    stop = StopRequest()

    async def scenario() -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(stop_on_signals, stop, group.cancel_scope)
            await anyio.wait_all_tasks_blocked()
            os.kill(os.getpid(), signal.SIGHUP)
            if nohup:
                os.kill(os.getpid(), signal.SIGTERM)
            with anyio.fail_after(30):
                while not stop.reason():
                    await anyio.sleep(0)
            group.cancel_scope.cancel()

    before = signal.signal(signal.SIGHUP, signal.SIG_IGN if nohup else lambda *_: None)
    handlers = [signal.getsignal(n) for n in (signal.SIGTERM, signal.SIGHUP)]
    try:
        anyio.run(scenario)
        assert [signal.getsignal(n) for n in (signal.SIGTERM, signal.SIGHUP)] == handlers
    finally:
        signal.signal(signal.SIGHUP, before)
    assert stop.reason().startswith("SIGTERM" if nohup else "SIGHUP")
    assert "stopping at the next safe point" in capsys.readouterr().err


class Prober:
    """A fake prober. If `broken` is set, starting it fails with that message."""

    def __init__(self, broken: str = "") -> None:
        self._broken, self._runs, self.orders = broken, False, list[str]()

    async def start(self) -> None:
        if self._broken:
            raise PawlError(self._broken)
        self.orders.append("start")
        self._runs = True

    async def stop(self) -> None:
        self.orders.append("stop")
        self._runs = False

    def set_load(self, load: Load) -> None:
        self.load = load

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return self._runs


class RecordingProgress(Progress):
    def __init__(self) -> None:
        self.lines: list[str] = []

    def on_message(self, line: str) -> None:
        self.lines.append(line)


def _run_with_prober(
    workspace: Workspace,
    plan: Plan,
    outcome: str,
    prober: Prober,
    *,
    changed: bool = True,
    error: Exception | None = None,
) -> list[str]:
    """Run the plan with the prober to the given outcome or error, and return the messages."""
    progress = RecordingProgress()

    async def scenario() -> RunResult:
        if error is not None:
            raise error
        for step in [s for s in plan.steps if s.action.NON_DISRUPTIVE is not changed][:1]:
            workspace.journal.append(StepStarted(at=1e9, run="run-1", step=step.id, attempt=1))
        workspace.add_run("run-1", outcome, plan)
        return _ended(outcome)

    settings = SimpleNamespace(probes=ProbesConfig(baseline=0.0), cluster=plan.cluster)
    lock = FileLock(workspace.at / ".pawl" / "test" / "lock")
    session = SimpleNamespace(prober=prober, journal=workspace.journal, config=settings, lock=lock)
    anyio.run(run_with_prober, session, plan, "run-1", progress, scenario)
    return progress.lines


@pytest.mark.parametrize(
    ("outcome", "orders"),
    [("done", ["start", "stop"]), ("failed", ["start"]), ("paused", ["start"])],
)
def test_prober_stops_with_a_completed_run_and_is_reported_otherwise(
    workspace: Workspace, outcome: str, orders: list[str]
) -> None:
    """The operator must be warned if the prober keeps running, and it must stop writing."""
    prober = Prober()
    reported = _run_with_prober(workspace, workspace.plan, outcome, prober)
    assert prober.orders == orders
    assert any("pawl verify probe stop" in line for line in reported) == prober.runs()
    assert (prober.load is Load.PAUSED) == prober.runs()


def test_run_refused_before_any_change_stops_the_prober(workspace: Workspace) -> None:
    prober = Prober()
    assert _run_with_prober(workspace, workspace.plan, "failed", prober, changed=False) == []
    assert prober.orders == ["start", "stop"]


def test_second_process_leaves_the_prober_to_the_active_run(workspace: Workspace) -> None:
    """The first process was waiting for an approval, and the approver then also ran `pawl run`."""
    prober, first = Prober(), Locked(LockRecord(holder="host/boot/1/1/1", epoch=1, run="run-1"))
    with pytest.raises(Locked):
        _run_with_prober(workspace, workspace.plan, "", prober, error=first)
    assert prober.orders == ["start"]
    with pytest.raises(Refused):
        _run_with_prober(
            workspace,
            workspace.plan,
            "",
            refused := Prober(),
            error=Refused(["The clock is wrong."]),
        )
    assert refused.orders == ["start", "stop"]


def test_prober_startup_failure_suggests_no_probe(workspace: Workspace) -> None:
    with pytest.raises(
        PawlError, match=r"did not start\.\nTo run without the prober, pass --no-probe"
    ):
        _run_with_prober(workspace, workspace.plan, "done", Prober("the prober did not start."))
    assert workspace.journal.runs() == ()


def test_prober_startup_failure_does_not_block_a_rollback(workspace: Workspace) -> None:
    rollback = _rollback_plan(workspace.plan)
    workspace.journal.save_plan(rollback)
    reported = _run_with_prober(workspace, rollback, "done", Prober("the prober did not start."))
    assert reported == ["continuing without the prober: the prober did not start."]
    assert workspace.journal.runs() == ("run-1",)


def test_json_dry_run_prints_one_effect_per_line(capsys: pytest.CaptureFixture[str]) -> None:
    state = cluster()
    etcd = plan_with_checksums(state, Target(etcd="3.6.14", only=("etcd",)), config(state))

    exited, changes, broken = dry_run.simulate_run(etcd, state, config(state))
    result = DryRunResult(ended=exited, changes=changes, violations=broken)
    assert print_dry_run(result, "json") == 0
    *effects, end = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert {"seconds", "effect", "target"} == set(effects[0])
    assert (end["outcome"], end["violations"]) == ("done", [])


def test_empty_run_list_prints_a_hint(workspace: Workspace) -> None:
    assert workspace.pawl("runs") == (0, "", "no run yet; `pawl run` starts one\n")
    assert workspace.pawl("runs", "-o", "json")[1].strip() == "[]"
    (workspace.at / "pawl.yaml").write_text(CONFIG.replace("cluster: test", "cluster: renamed"))
    assert "no run yet for renamed (there are journals for test)" in workspace.pawl("runs")[2]


def test_approval_prints_the_next_command(workspace: Workspace) -> None:
    digest = workspace.plan.digest[:12]
    *_, line = workspace.pawl("approve", digest, "control-plane-finalize")[1].splitlines()
    assert line == f"The plan needs an approval: pawl approve {digest}"
    *_, line = workspace.pawl("approve", digest)[1].splitlines()
    assert line == f"next: pawl run {digest}"
    other = _approved(workspace, "other").digest[:12]
    *_, line, _ = workspace.pawl("approve", other)[1].splitlines()
    assert line.endswith(f"To approve it: pawl approve {other} control-plane-finalize")


@pytest.mark.parametrize(
    ("outcome", "message"),
    [
        ("failed", "continue with: pawl run run-1\n"),
        ("interrupted", "continue with: pawl run run-1\n"),
        ("done", ""),
    ],
)
def test_run_list_suggests_the_command_to_continue(
    workspace: Workspace, outcome: str, message: str
) -> None:
    workspace.add_run("run-1", outcome)
    assert workspace.pawl("runs")[2] == message


def test_active_run_is_distinguished_from_one_whose_process_died(
    workspace: Workspace, busy: FileLock
) -> None:
    assert "stopped: No local pawl process" in workspace.pawl("runs")[1]
    busy.note(LockRecord(holder=holder_identity(), run="run-1"))
    assert "running: Reading the cluster state" in workspace.pawl("runs")[1]
    code, _, err = workspace.pawl("rollback")
    assert (code, f"(process {os.getpid()} on " in err) == (exit_codes.BUSY, True)
    where = SimpleNamespace(store="", state=str(workspace.at / ".pawl" / "test"))
    cluster = SimpleNamespace(config=where, journal=workspace.journal, lock=busy)
    assert active_run_notice(cluster).startswith("a run is in progress (between two steps)")  # type: ignore[arg-type]
    workspace.add_run("run-1", "waiting")
    assert active_run_notice(cluster) is None, "a waiting run changes nothing until its next window"  # type: ignore[arg-type]


def test_runs_shows_the_current_wait(workspace: Workspace, busy: FileLock) -> None:
    busy.note(LockRecord(holder=holder_identity(), run="run-1"))
    workspace.journal.append(StepStarted(at=1e9, run="run-1", step="node/a", attempt=1))
    workspace.journal.append(Waiting(at=1e9, run="run-1", step="node/a", why="a is not Ready."))
    assert "running: node/a: a is not Ready (" in workspace.pawl("runs")[1]


def test_support_bundle_is_written_when_the_cluster_is_down(workspace: Workspace) -> None:
    workspace.add_run("run-1", "failed")
    archive = workspace.at / "bundle.tar.gz"
    code, _, err = workspace.pawl("runs", "support-bundle", "--out", str(archive))
    assert (code, "warning: not collected: " in err) == (0, True)
    assert archive.stat().st_mode & 0o777 == 0o600
    with tarfile.open(archive) as tar:
        names = {Path(name).name for name in tar.getnames()}
    assert names >= {"config.json", "plan.json", "events.jsonl", "report.md", "errors.txt"}


@pytest.mark.parametrize(
    ("outcome", "paused_by", "option", "resumes"),
    [
        ("failed", "", "--resume", 1),
        ("paused", "", "--resume", 1),
        ("paused", GATES, "--resume", 1),
        ("", "ana", "--resume", 1),
        ("paused", "ana", "--no-resume", 0),
        ("", GATES, "--resume", 0),
        ("interrupted", "", "--resume", 0),
        ("approval", "", "--resume", 0),
    ],
)
def test_run_records_a_resume_only_if_the_run_needs_one(
    workspace: Workspace, busy: FileLock, outcome: str, paused_by: str, option: str, resumes: int
) -> None:
    """A resume waives inconclusive metric checks."""
    plan, journal, why = workspace.plan, workspace.journal, "Stopped."
    if outcome == "approval":
        outcome, why = "paused", approval_request(plan, next(s for s in plan.steps if s.approval))
    if paused_by:
        journal.append(Paused(at=2e9, run="run-1", why=why, by=paused_by))
    if outcome:
        journal.append(RunEnded(at=2e9, run="run-1", outcome=outcome, why=why))
    assert workspace.pawl("run", "--no-probe", option)[0] == exit_codes.BUSY
    assert read_run_state(journal, "run-1").resumes == resumes


@pytest.mark.parametrize("name", ["plan", "control-plane-finalize"])
def test_approve_states_the_consequence_of_the_point_of_no_return(
    workspace: Workspace, name: str
) -> None:
    (consequence,) = consequences(workspace.plan).values()
    assert consequence in workspace.pawl("approve", workspace.plan.digest, name)[1]
