"""The verbs of a run over a journal on disk: what is over stays over, and what goes on is named."""

from __future__ import annotations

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
from rich.console import Console

from pawl.app.dry_run import DryRunResult
from pawl.app.execution import run_with_prober
from pawl.app.fleet.launch import active_run_notice
from pawl.app.progress import Progress, RunResult
from pawl.app.rollback import RollbackSelection
from pawl.app.rollback_paths import RollbackProcedure
from pawl.app.selection import select_run
from pawl.cli import exit_codes
from pawl.cli.commands.rollback import _print_restore_script
from pawl.cli.commands.run import print_dry_run
from pawl.cli.identity import current_operator, current_user
from pawl.cli.main import exit_code as code_of
from pawl.cli.main import main
from pawl.cli.screen import RunScreen, abort_code, exit_code, stop_on_signals
from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.engine.identity import holder_identity
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Fenced, PawlError, Refused
from pawl.core.model.events import (
    Aborted,
    Approved,
    Paused,
    Resumed,
    RunEnded,
    RunStarted,
    StepDone,
    StepStarted,
    Waiting,
)
from pawl.core.model.plan import Plan, RollbackPath, Step, Target, encode
from pawl.core.model.settings.probes import ProbesConfig
from pawl.core.planning.planner import plan as planned
from pawl.core.planning.rollback.paths import RollbackOption
from pawl.core.ports.lock import Locked, LockRecord
from pawl.output.live import LiveView, PlainLines, screen_for
from pawl.simulator import dry_run
from pawl.simulator.checksums import plan_with_checksums
from support.cluster_states import cluster, config
from support.pki import CONFIG, credentials


class Desk:
    """A pawl.yaml with a journal beside it, and the command as a shell would start it."""

    def __init__(self, at: Path, capsys: pytest.CaptureFixture[str]) -> None:
        credentials(at)
        (at / "pawl.yaml").write_text(CONFIG)
        self.at, self._capsys = at, capsys
        state = cluster()
        self.plan = planned(state, Target(kubernetes="1.37.0"), config(state))
        self.journal = SqliteJournal(at / ".pawl" / "test" / "journal.db")
        self.journal.save_plan(self.plan)

    def had(self, run: str, outcome: str, plan: Plan | None = None) -> None:
        digest = (plan or self.plan).digest
        self.journal.append(RunStarted(at=1e9, run=run, plan=digest, operator="o"))
        if outcome:
            why = "a sentence that is longer than eighty columns of a terminal would ever hold."
            self.journal.append(RunEnded(at=1e9 + 60, run=run, outcome=outcome, why=why))

    def pawl(self, *argv: str) -> tuple[int, str, str]:
        with pytest.raises(SystemExit) as ended:
            main([*argv])
        said = self._capsys.readouterr()
        return int(ended.value.code or 0), said.out, said.err


@pytest.fixture
def desk(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Desk:
    monkeypatch.setenv("PAWL_CONFIG", str(tmp_path / "pawl.yaml"))
    return Desk(tmp_path, capsys)


def test_an_order_under_sudo_is_that_of_who_called_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else who plans as root could approve that plan as another person on the page."""
    monkeypatch.setenv("LOGNAME", "root")
    assert current_operator().startswith("root@")
    monkeypatch.setenv("SUDO_USER", "lea")
    assert current_operator().startswith("lea@")


@pytest.mark.parametrize("error", [KeyError("uid not found"), OSError("No username")])
def test_who_has_no_name_here_gives_orders_by_number(
    monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """As in a CI job's container, where no user of that number is known."""

    def nobody(_: int) -> None:
        raise error

    monkeypatch.setattr("pwd.getpwuid", nobody)
    for name in ("SUDO_USER", "LOGNAME", "USER", "LNAME", "USERNAME"):
        monkeypatch.delenv(name, raising=False)
    assert current_operator().startswith(f"uid-{os.getuid()}@")
    assert current_user() == "", "so `pawl init` logs in as root"


@pytest.mark.parametrize("words", [("pause", "--why"), ("approve", "abcdef", "--by")])
def test_a_reason_in_another_encoding_is_refused(desk: Desk, words: tuple[str, ...]) -> None:
    """A terminal in Latin-1 sends bytes that no journal can hold as text."""
    desk.had("run-1", "paused")
    before = desk.journal.events("run-1")
    code, _, err = desk.pawl(*words, os.fsdecode("Störung".encode("latin-1")))
    assert (code, f"{words[-1]}:\n  - 'St\\udcf6rung' is not UTF-8" in err) == (4, True)
    assert desk.journal.events("run-1") == before


@pytest.mark.parametrize("verb", ["pause", "resume", "abort"])
@pytest.mark.parametrize("outcome", ["done", "aborted"])
def test_a_run_that_is_over_takes_no_more_orders(desk: Desk, verb: str, outcome: str) -> None:
    desk.had("run-1", outcome)
    before = desk.journal.events("run-1")
    code, _, err = desk.pawl(verb)
    assert (code, f"run-1 has already ended ({outcome})" in err) == (2, True)
    assert desk.journal.events("run-1") == before


def test_a_run_that_stopped_may_still_be_paused(desk: Desk) -> None:
    desk.had("run-1", "failed")
    code, out, _ = desk.pawl("pause", "--why", "lunch")
    assert (code, "pawl resume run-1" in out) == (0, True)
    assert isinstance(desk.journal.events("run-1")[-1], Paused)


@pytest.mark.parametrize(
    ("ended", "code"), [("aborted", 0), ("failed", 4), ("interrupted", 130), ("", 130)]
)
def test_an_abort_that_could_not_give_back_says_so_by_its_exit_code(ended: str, code: int) -> None:
    assert abort_code(_ended(ended)) == code


def _ended(outcome: str) -> RunResult:
    """A run with this outcome; "" for one that was stopped at once."""
    ended = RunEnded(at=0, run="run-1", outcome=outcome, why="so.") if outcome else None
    return RunResult(run="run-1", ended=ended)


@pytest.fixture
def busy(desk: Desk) -> Iterator[FileLock]:
    """Another pawl runs something here."""
    desk.had("run-1", "")
    lock = FileLock(desk.at / ".pawl" / "test" / "lock")
    with lock:
        yield lock


@pytest.mark.parametrize(
    ("order", "told"),
    [
        ("abort", "will be aborted by the pawl process"),
        ("resume", "will be resumed by the pawl process"),
    ],
)
def test_an_order_to_a_run_that_is_under_way_is_left_to_who_runs_it(
    desk: Desk, busy: FileLock, order: str, told: str
) -> None:
    busy.note(LockRecord(holder="here", run="run-1"))
    code, out, _ = desk.pawl(order, *(["--no-probe"] if order == "resume" else []))
    assert (code, told in out) == (0, True)
    event = desk.journal.events("run-1")[-1]
    assert isinstance(event, Aborted | Resumed)


@pytest.mark.parametrize("order", ["abort", "resume"])
def test_an_order_that_nobody_carries_out_is_not_told_as_done(
    desk: Desk, busy: FileLock, order: str
) -> None:
    """The pawl that runs here runs something else, and reads no other run's journal."""
    busy.note(LockRecord(holder="here", run="run-0"))
    code, out, err = desk.pawl(order, *(["--no-probe"] if order == "resume" else []))
    assert (code, out, "another pawl (here, run run-0) is running" in err) == (
        exit_codes.BUSY,
        "",
        True,
    )


@pytest.mark.parametrize(
    ("outcome", "order", "code"),
    [("paused", "resume", 1), ("failed", "resume", 4), ("interrupted", "run", 130)],
)
def test_a_run_that_stopped_names_the_command_that_does_go_on(
    desk: Desk, outcome: str, order: str, code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    """`pawl run` of a paused run would stop at once again."""
    result = _ended(outcome)
    assert exit_code(result) == code
    screen = RunScreen("lines")
    screen.on_start(desk.plan, frozenset())
    screen.on_end(result)
    said = capsys.readouterr()
    assert said.err == f"continue with: pawl {order} run-1\n"
    assert said.out == ""  # the lines of the run have told it
    screen = RunScreen("live")
    screen.on_start(desk.plan, frozenset())
    screen.on_end(result)
    assert capsys.readouterr().out.endswith(f"{outcome}: so.\n")


def test_a_plan_of_another_cluster_is_neither_approved_nor_run(desk: Desk) -> None:
    foreign = replace(desk.plan, cluster="production").with_digest()
    path = desk.at / "plan.json"
    path.write_bytes(encode(foreign))
    for order in (["approve", str(path)], ["run", str(path), "--no-probe"]):
        code, _, err = desk.pawl(*order)
        assert (code, "was made for the cluster production" in err) == (2, True)
    assert desk.journal.events("") == ()


def test_of_several_approvals_none_is_given_when_one_does_not_exist(desk: Desk) -> None:
    code, _, err = desk.pawl("approve", desk.plan.digest, "plan", "coffee")
    assert code == 4
    assert "choose from: plan, control-plane-finalize" in err
    assert desk.journal.events("") == ()


def _way_back(plan: Plan) -> Plan:
    step = Step(id="rollback/verify", phase="verify", action=plan.steps[-1].action)
    return replace(plan, steps=(step,)).with_digest()


@pytest.mark.parametrize("outcome", ["done", "failed"])
def test_a_second_rollback_does_not_go_forward_again(desk: Desk, outcome: str) -> None:
    back = _way_back(desk.plan)
    desk.journal.save_plan(back)
    desk.had("run-1", "failed")
    desk.had("run-1-rollback", outcome, back)
    code, _, err = desk.pawl("rollback", "--yes")
    assert (code, "run-1-rollback, is already a rollback" in err) == (2, True)
    assert ("pawl resume run-1-rollback" in err) == (outcome == "failed")


def test_commands_for_a_person_are_not_given_to_a_program(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """`-o json` of a way that only a snapshot leads had printed a shell script."""
    way = RollbackOption(exit=RollbackPath(name="snapshot", how="Put it back."), kept="etcd/backup")
    found = RollbackSelection(
        run="run-1", taken=RollbackProcedure(way=way, commands="#!/bin/sh\nreboot"), alternatives=()
    )
    assert _print_restore_script(found, "table", yes=False) == 0
    assert capsys.readouterr().out == "#!/bin/sh\nreboot\n"
    with pytest.raises(Refused, match=r"pawl rollback run-1 --to-step etcd/backup > restore\.sh"):
        _print_restore_script(found, "json", yes=False)
    assert capsys.readouterr().out == ""


def test_a_run_that_was_taken_over_is_not_told_as_refused() -> None:
    """That would say that nothing was touched."""
    assert code_of(Fenced("another has taken this cluster over")) == exit_codes.BUSY


def test_a_run_that_is_under_way_is_not_rolled_back(desk: Desk) -> None:
    desk.had("run-1", "")
    before = desk.journal.events("run-1")
    with FileLock(desk.at / ".pawl" / "test" / "lock"):
        code, _, err = desk.pawl("rollback", "--yes")
    assert (code, "another pawl" in err) == (exit_codes.BUSY, True)
    assert desk.journal.events("run-1") == before
    assert desk.journal.events("") == ()


def test_runs_are_one_line_each_and_nothing_is_cut_where_there_is_no_terminal(desk: Desk) -> None:
    desk.had("20260101-000000-aaaaaa", "done")
    desk.had("20260102-000000-bbbbbb", "")
    code, out, _ = desk.pawl("runs")
    head, newest, oldest = out.splitlines()
    assert (code, head.split()[:2]) == (0, ["RUN", "PLAN"])
    assert newest.startswith("20260102-000000-bbbbbb")
    assert oldest.endswith("would ever hold.")
    assert [v["run"] for v in yaml.safe_load(desk.pawl("runs", "-o", "yaml")[1])] == [
        "20260102-000000-bbbbbb",
        "20260101-000000-aaaaaa",
    ]


@pytest.mark.parametrize(
    ("order", "verb"),
    [(None, "run"), (Paused(at=2e9, run="run-1", why="w", by="b"), "resume"),
     (Aborted(at=2e9, run="run-1", why="w", by="b"), "abort")],
)  # fmt: skip
def test_of_a_run_that_nobody_drives_the_command_is_told_that_does_go_on(
    desk: Desk, order: Paused | Aborted | None, verb: str
) -> None:
    desk.had("run-1", "")
    if order is not None:
        desk.journal.append(order)
    assert f"pawl {verb} run-1." in desk.pawl("runs")[1]


def test_a_plan_of_another_pawl_is_told_in_a_sentence(desk: Desk) -> None:
    desk.had("run-1", "failed", replace(desk.plan, digest="ab" * 32))
    desk.journal._db.execute(
        "INSERT INTO plans (digest, body) VALUES (?, ?)", ("ab" * 32, '{"schema": 1}')
    )
    code, _, err = desk.pawl("report")
    assert (code, "the version of pawl that created it" in err) == (4, True)


def test_a_terminal_that_cannot_redraw_gets_lines(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    monkeypatch.setattr("sys.stdout", Terminal())
    monkeypatch.setenv("TERM", "dumb")
    assert isinstance(screen_for("table", desk.plan, set()), PlainLines)
    monkeypatch.setenv("TERM", "xterm")
    assert isinstance(screen_for("table", desk.plan, set()), LiveView)


def test_what_an_earlier_process_did_took_no_time_that_this_one_knows(desk: Desk) -> None:
    first, second = (s.id for s in desk.plan.steps[:2])
    view = LiveView(desk.plan, {first}, Console(file=io.StringIO()))
    view.event(StepStarted(at=5.0, run="r", step=second, attempt=1))
    view.event(StepDone(at=12.0, run="r", step=second))
    assert [view._row(step, 1.0, 12.0)[2] for step in (first, second)] == ["", "7 s"]


def test_the_live_view_cuts_no_name_and_no_reason_on_a_usual_terminal(desk: Desk) -> None:
    """The host stands at the end of a step's name."""
    step = max((s.id for s in desk.plan.steps[:6]), key=len)
    view = LiveView(desk.plan, set(), Console(file=(said := io.StringIO()), width=80))
    view.event(StepStarted(at=5.0, run="r", step=step, attempt=1))
    view.progress(step, "waits for worker-1")
    view._live.console.print(view._render())
    assert f"  {step}" in said.getvalue()
    assert "\n  waits for worker-1" in said.getvalue()


def _approved(desk: Desk, name: str) -> Plan:
    """Another plan, told apart by what it was computed from, and approved."""
    source = replace(desk.plan.source, fingerprint=name)
    other = replace(desk.plan, source=source).with_digest()
    desk.journal.save_plan(other)
    desk.journal.append(Approved(at=0, run="", digest=other.digest, name="plan", by="t"))
    return other


def test_what_was_approved_before_an_earlier_upgrade_is_not_meant_any_more(desk: Desk) -> None:
    _approved(desk, "stale")
    newer = _approved(desk, "newer")
    assert select_run(desk.journal, "", 0.0)[0] == newer
    desk.had("run-1", "done", newer)
    code, _, err = desk.pawl("run", "--no-probe")
    assert (code, "nothing to run" in err) == (4, True)


def test_a_plan_that_nobody_has_approved_yet_is_named(desk: Desk) -> None:
    code, _, err = desk.pawl("run", "--no-probe")
    assert (code, f"`pawl approve {desk.plan.digest[:12]}`" in err) == (4, True)
    desk.had("run-1", "done")
    desk.journal.save_plan(_way_back(desk.plan))  # shown by `pawl rollback`, and not meant
    assert "`pawl plan --to VERSION`" in desk.pawl("run", "--no-probe")[2]


def test_of_an_unfinished_run_and_a_newer_plan_a_person_chooses(desk: Desk) -> None:
    """Who makes a new plan because the run halted does not want the same halt again."""
    desk.had("run-1", "failed")
    newer = _approved(desk, "newer")
    code, _, err = desk.pawl("run", "--no-probe")
    told = f"pawl run --no-probe run-1 or pawl run --no-probe {newer.digest[:12]}"
    assert (code, told in err) == (2, True)
    assert select_run(desk.journal, newer.digest, 0.0)[0] == newer
    assert select_run(desk.journal, "run-1", 0.0)[1] == "run-1"


def test_what_is_unfinished_is_gone_on_with(desk: Desk) -> None:
    desk.had("run-1", "failed")
    assert select_run(desk.journal, "", 0.0)[1] == "run-1"


@pytest.mark.parametrize("nohup", [False, True])
def test_a_session_that_drops_stops_the_run_at_a_safe_point_but_not_under_nohup(
    nohup: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    stop = StopRequest()

    async def go() -> None:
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
        anyio.run(go)
        assert [signal.getsignal(n) for n in (signal.SIGTERM, signal.SIGHUP)] == handlers
    finally:
        signal.signal(signal.SIGHUP, before)
    assert stop.reason().startswith("SIGTERM" if nohup else "SIGHUP")
    assert "stopping at the next safe point" in capsys.readouterr().err


class Prober:
    """Stands in for the process that measures; `broken` says why it does not start."""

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

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return self._runs


class Told(Progress):
    def __init__(self) -> None:
        self.lines: list[str] = []

    def on_message(self, line: str) -> None:
        self.lines.append(line)


def _measures(
    desk: Desk,
    plan: Plan,
    outcome: str,
    prober: Prober,
    *,
    changed: bool = True,
    error: Exception | None = None,
) -> list[str]:
    """Run this plan to that outcome, or error, with the prober beside it; return what was told."""
    told = Told()

    async def go() -> RunResult:
        if error is not None:
            raise error
        for step in [s for s in plan.steps if s.action.NON_DISRUPTIVE is not changed][:1]:
            desk.journal.append(StepStarted(at=1e9, run="run-1", step=step.id, attempt=1))
        desk.had("run-1", outcome, plan)
        return _ended(outcome)

    settings = SimpleNamespace(probes=ProbesConfig(baseline=0.0), cluster=plan.cluster)
    lock = FileLock(desk.at / ".pawl" / "test" / "lock")
    there = SimpleNamespace(prober=prober, journal=desk.journal, config=settings, lock=lock)
    anyio.run(run_with_prober, there, plan, "run-1", told, go)
    return told.lines


@pytest.mark.parametrize(
    ("outcome", "orders"),
    [("done", ["start", "stop"]), ("failed", ["start"]), ("paused", ["start"])],
)
def test_traffic_ends_with_the_run_and_is_told_where_it_stays(
    desk: Desk, outcome: str, orders: list[str]
) -> None:
    """etcd is not written to for the rest of the night."""
    prober = Prober()
    told = _measures(desk, desk.plan, outcome, prober)
    assert prober.orders == orders
    assert any("pawl probe stop" in line for line in told) == prober.runs()


def test_a_run_that_is_refused_before_it_changes_anything_leaves_no_traffic(desk: Desk) -> None:
    prober = Prober()
    assert _measures(desk, desk.plan, "failed", prober, changed=False) == []
    assert prober.orders == ["start", "stop"]


def test_who_comes_second_leaves_the_prober_to_the_run_that_has_the_cluster(desk: Desk) -> None:
    """One waited for the approval, and whoever gave it typed the command that comes next."""
    prober, first = Prober(), Locked(LockRecord(holder="host/boot/1/1/1", epoch=1, run="run-1"))
    with pytest.raises(Locked):
        _measures(desk, desk.plan, "", prober, error=first)
    assert prober.orders == ["start"]
    with pytest.raises(Refused):
        _measures(desk, desk.plan, "", refused := Prober(), error=Refused(["The clock is wrong."]))
    assert refused.orders == ["start", "stop"]


def test_a_prober_that_cannot_start_names_the_way_without(desk: Desk) -> None:
    with pytest.raises(
        PawlError, match=r"did not start\.\nTo run without the prober, pass --no-probe"
    ):
        _measures(desk, desk.plan, "done", Prober("the prober did not start."))
    assert desk.journal.runs() == ()


def test_a_prober_that_cannot_start_holds_up_no_way_back(desk: Desk) -> None:
    back = _way_back(desk.plan)
    desk.journal.save_plan(back)
    told = _measures(desk, back, "done", Prober("the prober did not start."))
    assert told == ["continuing without the prober: the prober did not start."]
    assert desk.journal.runs() == ("run-1",)


def test_a_dry_run_as_json_is_one_effect_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    state = cluster()
    etcd = plan_with_checksums(state, Target(etcd="3.6.14", only=("etcd",)), config(state))

    ended, changes, broken = dry_run.simulate_run(etcd, state, config(state))
    tried = DryRunResult(ended=ended, changes=changes, broken=broken)
    assert print_dry_run(tried, "json") == 0
    *effects, end = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert {"seconds", "effect", "target"} == set(effects[0])
    assert (end["outcome"], end["would_break"]) == ("done", [])


def test_no_runs_are_a_sentence(desk: Desk) -> None:
    assert desk.pawl("runs") == (0, "", "no run yet; `pawl run` starts one\n")
    assert desk.pawl("runs", "-o", "json")[1].strip() == "[]"
    (desk.at / "pawl.yaml").write_text(CONFIG.replace("cluster: test", "cluster: renamed"))
    assert "no run yet for renamed (there are journals for test)" in desk.pawl("runs")[2]


def test_an_approval_names_what_is_typed_next(desk: Desk) -> None:
    digest = desk.plan.digest[:12]
    *_, line = desk.pawl("approve", digest, "control-plane-finalize")[1].splitlines()
    assert line == f"The plan needs an approval: pawl approve {digest}."
    *_, line = desk.pawl("approve", digest)[1].splitlines()
    assert line == f"next: pawl run {digest}"
    other = _approved(desk, "other").digest[:12]
    *_, line = desk.pawl("approve", other)[1].splitlines()
    assert line.endswith(f"it will wait for: pawl approve {other} control-plane-finalize")


@pytest.mark.parametrize(
    ("outcome", "told"),
    [
        ("failed", "continue with: pawl resume run-1\n"),
        ("interrupted", "continue with: pawl run run-1\n"),
        ("done", ""),
    ],
)
def test_the_list_of_runs_names_the_command_that_goes_on(
    desk: Desk, outcome: str, told: str
) -> None:
    desk.had("run-1", outcome)
    assert desk.pawl("runs")[2] == told


def test_a_run_at_work_is_told_from_one_whose_process_has_died(desk: Desk, busy: FileLock) -> None:
    assert "To continue, run: pawl run run-1." in desk.pawl("runs")[1]
    busy.note(LockRecord(holder=holder_identity(), run="run-1"))
    assert "running: between two steps" in desk.pawl("runs")[1]
    code, _, err = desk.pawl("rollback")
    assert (code, f"(process {os.getpid()} on " in err) == (exit_codes.BUSY, True)
    where = SimpleNamespace(store="", state=str(desk.at / ".pawl" / "test"))
    cluster = SimpleNamespace(config=where, journal=desk.journal, lock=busy)
    assert active_run_notice(cluster).startswith("a pawl run is in progress (between two steps)")  # type: ignore[arg-type]
    desk.had("run-1", "waiting")
    assert active_run_notice(cluster) is None, "it stops nothing until its next window"  # type: ignore[arg-type]


def test_runs_shows_the_current_wait(desk: Desk, busy: FileLock) -> None:
    busy.note(LockRecord(holder=holder_identity(), run="run-1"))
    desk.journal.append(StepStarted(at=1e9, run="run-1", step="node/a", attempt=1))
    desk.journal.append(Waiting(at=1e9, run="run-1", step="node/a", why="a is not Ready."))
    assert "running: node/a: a is not Ready (" in desk.pawl("runs")[1]


def test_support_bundle_is_written_when_the_cluster_is_down(desk: Desk) -> None:
    desk.had("run-1", "failed")
    archive = desk.at / "bundle.tar.gz"
    code, _, err = desk.pawl("support-bundle", "--out", str(archive))
    assert (code, "warning: not collected: " in err) == (0, True)
    assert archive.stat().st_mode & 0o777 == 0o600
    with tarfile.open(archive) as tar:
        names = {Path(name).name for name in tar.getnames()}
    assert names >= {"config.json", "plan.json", "events.jsonl", "report.md", "errors.txt"}
