"""What a terminal shows: the live view, the plan overview, rendered Markdown and help."""

import io
import re

import pytest
from msgspec.structs import replace
from rich.console import Console

from pawl import __version__
from pawl.cli.command_list import SUBCOMMANDS
from pawl.cli.commands.plan import format_plan, print_plan
from pawl.cli.main import main
from pawl.core.model.actions import StageBinaries
from pawl.core.model.events import RunStarted, StepDone, StepFailed, StepStarted
from pawl.core.model.plan import SkippedCheck, Target
from pawl.core.model.run_state import RunState
from pawl.core.model.text import markdown
from pawl.core.model.version import Version
from pawl.core.planning import overview
from pawl.core.release_data.known_problems import KUBERNETES, fixed_release
from pawl.output.live import LiveView
from pawl.output.markdown import print_markdown
from pawl.output.wrapping import wrap, wrap_sentences
from support.cluster_states import cluster, config
from support.sim.checksums import plan_with_checksums

STATE = cluster()
PLAN = plan_with_checksums(STATE, Target(kubernetes="1.37.0", etcd="3.6.14"), config(STATE))
STAGING = [s.id for s in PLAN.steps if isinstance(s.action, StageBinaries)]
COLOR = re.compile(r"\x1b\[(?:\d+;)*[39]\d[;m]")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def use_terminal(monkeypatch: pytest.MonkeyPatch, *, color: bool) -> Terminal:
    terminal = Terminal()
    monkeypatch.setattr("sys.stdout", terminal)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "60")
    monkeypatch.delenv("NO_COLOR", raising=False)
    if not color:
        monkeypatch.setenv("NO_COLOR", "1")
    return terminal


def live_lines(view: LiveView) -> list[str]:
    out = io.StringIO()
    Console(file=out, width=80).print(view.render())
    return out.getvalue().splitlines()


def titles(lines: list[str]) -> list[str]:
    return [line[2:].partition("  ")[0] for line in lines]


def test_live_view_has_one_line_per_active_step_and_truncates_only_its_status() -> None:
    view = LiveView(PLAN, set(), Console(file=io.StringIO()))
    steps = sorted(STAGING, key=len)[-5:]
    for step in steps:
        view.event(StepStarted(at=5.0, run="r", step=step, attempt=1))
        view.progress(step, "waiting " * 30)
    *active, progress_bar = live_lines(view)
    assert titles(active) == [PLAN.title_of(s) for s in steps]
    assert all("waiting" in line for line in active)
    assert f"0/{len(PLAN.steps)} steps" in progress_bar
    view.event(StepDone(at=6.0, run="r", step=steps[0]))
    assert titles(live_lines(view)[:-1]) == titles(active)[1:]


def test_live_view_shows_a_long_status_below_the_only_active_step() -> None:
    view = LiveView(PLAN, set(), Console(file=io.StringIO(), width=80))
    step = max(STAGING, key=len)
    why = "waiting for the load balancer to stop sending new connections to i-e0cacfca612b26432."
    view.event(StepStarted(at=5.0, run="r", step=step, attempt=1))
    view.progress(step, why)
    title, *status, _ = live_lines(view)
    assert PLAN.title_of(step) in title
    assert " ".join(line.strip() for line in status) == why


def test_live_view_fits_the_terminal_when_many_steps_are_active() -> None:
    view = LiveView(PLAN, set(), Console(file=io.StringIO()))
    for step in PLAN.steps[:30]:
        view.event(StepStarted(at=5.0, run="r", step=step.id, attempt=1))
    view.event(StepDone(at=6.0, run="r", step="nodes/1.37.0/upgrade/worker-3"))
    *active, more, progress_bar = live_lines(view)
    assert titles(active) == [PLAN.title_of(s.id) for s in PLAN.steps[:10]]
    assert more.strip() == "and 20 more in progress"
    assert "1/3 nodes" in progress_bar
    assert "Preflight: " in progress_bar


def test_live_view_leaves_a_line_for_each_ended_step_except_staging() -> None:
    out = io.StringIO()
    view = LiveView(PLAN, set(), Console(file=out, width=80))
    first, last = PLAN.steps[0].id, PLAN.steps[-1].id
    view.event(StepDone(at=4.0, run="r", step=first))  # an earlier process ran it
    for step in (STAGING[0], STAGING[1], last):
        view.event(StepStarted(at=5.0, run="r", step=step, attempt=1))
    view.event(StepDone(at=6.0, run="r", step=STAGING[0]))
    view.event(StepFailed(at=7.0, run="r", step=STAGING[1], why="The disk is full."))
    view.event(StepDone(at=12.0, run="r", step=last))
    assert [line.rstrip() for line in out.getvalue().splitlines()] == [
        "✓ Preflight checks",
        "✗ Staging of etcd 3.6.14 on etcd-2  2 s",
        "  The disk is full.",
        "✓ Final verification  7 s",
    ]


@pytest.mark.parametrize(("aborted", "line"), [("", "Run r resumed"), ("late", "Aborting run r")])
def test_live_view_distinguishes_an_abort_from_a_resumed_run(aborted, line) -> None:
    out = io.StringIO()
    view = LiveView(PLAN, set(), Console(file=out, width=80))
    view.resume_from(RunState(aborted=aborted))
    view.event(RunStarted(at=5.0, run="r", plan=PLAN.digest, operator="ops", resumed=True))
    assert out.getvalue().strip() == line


def test_plan_fits_one_screen_and_details_adds_steps_and_checksums() -> None:
    target = Target(kubernetes=str(fixed_release(KUBERNETES, Version(1, 37, 0))), etcd="3.6.14")
    plan = plan_with_checksums(STATE, target, config(STATE))
    short, detailed = format_plan(plan, "text"), format_plan(plan, "text", details=True)
    assert len(short.splitlines()) <= 24
    for text in (plan.digest[:12], "etcd-last-member", *(f.code for f in plan.findings)):
        assert text in short
    for text in (STAGING[0], "SHA-256", plan.digest, "HTTP/1.1"):
        assert (text in short, text in detailed) == (False, True)


def test_overview_shows_downtime_and_skipped_checks() -> None:
    assert re.search(r"API downtime +none expected", overview.text(PLAN))
    skipped = (SkippedCheck(name="scan", why="--no-scan"),)
    text = overview.text(replace(PLAN, api_outages=2, skipped_checks=skipped))
    assert re.search(r"API downtime +2 outages", text)
    assert "Not checked: scan (--no-scan)" in text


def test_details_show_how_each_binary_was_verified() -> None:
    plan = replace(PLAN, binaries=tuple(replace(b, verified_by="a key") for b in PLAN.binaries))
    assert "(verified by a key)" in format_plan(plan, "text", details=True)


def test_overview_shows_the_impact_of_restarts_without_a_load_balancer() -> None:
    state, settings = replace(STATE, balancer=()), replace(config(STATE), load_balancer=None)
    plan = plan_with_checksums(state, Target(kubernetes="1.37.0"), settings)
    assert re.search(r"Restart impact +clients that connect directly", overview.text(plan))


def test_details_announce_restarts_of_components_that_keep_their_version() -> None:
    plan = replace(PLAN, restarts={"etcd": 1})
    assert re.search("restarts .* etcd 1×", format_plan(plan, "text", details=True))


def test_last_cell_of_a_phase_wraps_within_its_column() -> None:
    line = "  Control plane  9      4 min 10 s  previous binaries, until control-plane-finalize"
    first, second = wrap(line, 80).splitlines()
    assert second.index("control-plane-finalize") == first.index("previous")


def test_narrow_markdown_table_keeps_names_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch, color=False)
    names = ("pawl-lab/StatefulSet/redis", "nodes/1.31.4/web/replace/i-d954abf5ee7c6408d")
    print_markdown(f"| application | step |\n| --- | --- |\n| {' | '.join(names)} |\n")
    assert [name for name in names if name not in terminal.getvalue()] == []


def test_refusal_wraps_its_sentences_but_not_its_commands() -> None:
    command = "    pawl check waive PAWL-B006 'objects of Kubernetes 1.34' --reason TEXT"
    message = f"  - To accept the risks of PAWL-B006:\n{command}"
    expected = ["  - To accept the risks of", "    PAWL-B006:", command]
    assert wrap_sentences(message, 30).splitlines() == expected


def test_refusal_does_not_split_a_command_at_the_end_of_a_sentence() -> None:
    lines = wrap_sentences("  - To continue, run: pawl runs abort run-1.", 30).splitlines()
    assert lines == ["  - To continue, run:", "    pawl runs abort run-1."]


def test_wrapping_keeps_commands_on_one_line() -> None:
    line = "  warning  Upgrade etcd first with `pawl plan --etcd 3.6`, then plan again."
    assert wrap(line, 45).splitlines() == [
        "  warning  Upgrade etcd first with",
        "           `pawl plan --etcd 3.6`, then plan",
        "           again.",
    ]


@pytest.mark.parametrize("color", [True, False])
def test_no_color_disables_colors(monkeypatch: pytest.MonkeyPatch, color: bool) -> None:
    terminal = use_terminal(monkeypatch, color=color)
    print_plan(PLAN, "text", details=True)
    print_markdown("## Heading\n\n`code`\n")
    assert bool(COLOR.search(terminal.getvalue())) == color


def test_markdown_is_unchanged_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    print_markdown(text := "# Title\n\n- [ ] **task**\n  <br>detail\n")
    assert capsys.readouterr().out == text


def test_markdown_is_rendered_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = use_terminal(monkeypatch, color=False)
    name = "x" * 100
    print_markdown(f"# Title\n\n- [ ] **task**\n  <br>detail\n\n| a |\n| --- |\n| {name} |\n")
    shown = re.sub(r"\x1b\[[\d;]*m", "", terminal.getvalue())
    assert [markup for markup in ("#", "**", "<br>", "[ ]", "|") if markup in shown] == []
    assert re.search(r"task *\n +detail", shown)
    assert shown.count("x") == len(name)


def test_rendered_markdown_emits_no_escape_sequence_of_its_input(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    terminal = use_terminal(monkeypatch, color=False)
    print_markdown(markdown("\x1b]0;title\x07") + " &#27;]52;c;x [link](https://example.test)")
    assert "\x1b]" not in terminal.getvalue()


def run(capsys: pytest.CaptureFixture[str], *argv: str) -> tuple[object, str]:
    with pytest.raises(SystemExit) as ended:
        main(argv)
    return ended.value.code, "".join(capsys.readouterr())


@pytest.mark.parametrize("group", SUBCOMMANDS)
def test_help_describes_every_subcommand(capsys: pytest.CaptureFixture[str], group: str) -> None:
    _, text = run(capsys, group, "--help")
    assert [name for name in SUBCOMMANDS[group] if not re.search(rf" {name} +[A-Z]", text)] == []


def test_help_lists_commands_in_order_of_use(capsys: pytest.CaptureFixture[str]) -> None:
    listed = re.findall(r"(?m)^  ([a-z-]+)  ", run(capsys, "--help")[1])
    assert len(listed) <= 20
    expected = ["demo", "init", "status", "upgrade", "plan", "approve", "run", "report"]
    assert [name for name in listed if name in expected] == expected


def test_version_option_prints_the_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(capsys, "--version") == (0, f"{__version__}\n")


def test_context_option_of_a_cluster_command_points_to_init(
    capsys: pytest.CaptureFixture[str],
) -> None:
    code, text = run(capsys, "status", "--context", "prod")
    assert (code, "pawl init --kubeconfig FILE --context NAME" in text) == (4, True)
