"""Verification packs: the file format, failures versus errors, and running real commands."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.packs import commands
from pawl.core.adapters.packs.chaos_mesh import load_manifest
from pawl.core.adapters.packs.load import load_pack
from pawl.core.model.errors import ConfigError, PawlError
from pawl.core.model.verification import Outcome
from pawl.core.verify.analysis.pack import (
    Check,
    CommandResult,
    FaultNotRecovered,
    Pack,
    final_outcomes,
    to_outcome,
    worst,
)
from pawl.core.verify.checks.pack_runner import PackRunner
from support.pki import credentials


@pytest.mark.parametrize(
    ("check", "ended", "verdict"),
    [
        ({"run": ("x",)}, {"code": 0}, "pass"),
        ({"run": ("x",)}, {"code": 1}, "fail"),
        ({"run": ("x",)}, {"code": 2}, "error"),
        ({"run": ("x",), "fails": (2, 3)}, {"code": 3}, "fail"),
        ({"run": ("x",), "fails": (2, 3)}, {"code": 1}, "error"),
        ({"run": ("x",)}, {"code": -9}, "error"),
        ({"run": ("x",)}, {"code": None, "error": "late"}, "error"),
    ],
)
def test_exit_code_maps_to_a_verdict(
    check: dict[str, object], ended: dict[str, object], verdict: str
) -> None:
    made = Check(name="c", **check)  # type: ignore[arg-type]
    outcome = to_outcome(made, "before", CommandResult(seconds=1.0, **ended))  # type: ignore[arg-type]
    assert outcome.verdict == verdict
    assert ("could not run" in outcome.why) == (verdict == "error")


THREW = (
    'time="2026-11-28T22:10:47Z" level=error msg="Error: boom\\n\\tat default '
    '(file:///packs/l.js:2:36(3))\\n" scenario=default source=stacktrace\n'
)


@pytest.mark.parametrize(
    ("what", "code", "output", "verdict"),
    [
        ("thresholds hold", 0, "", "pass"),
        ("thresholds have failed", 99, "", "fail"),
        ("a threshold with abortOnFail has failed", 99, "", "fail"),
        ("exec.test.fail()", 110, "", "fail"),
        ("a check() fails and no threshold covers it", 0, "checks_failed......: 100.00%", "pass"),
        ("an iteration throws", 0, THREW, "error"),
        ("the same with K6_LOG_FORMAT=json", 0, '"source":"stacktrace"', "error"),
        ("setup() is too slow", 100, "", "error"),
        ("options that cannot be", 104, "", "error"),
        ("SIGTERM or SIGINT", 105, "", "error"),
        ("the script or its setup() throws, or is no script", 107, "", "error"),
        ("exec.test.abort()", 108, "", "error"),
        ("no such file", 255, "", "error"),
    ],
)
def test_k6_exit_code_maps_to_a_verdict(what: str, code: int, output: str, verdict: str) -> None:
    """Each case was observed with k6 1.8.1 (`k6 run --quiet`)."""
    result = CommandResult(code=code, seconds=1.0, output=output)
    outcome = to_outcome(Check(name="load", k6="l.js"), "during", result)
    assert outcome.verdict == verdict, what
    assert ("could not run" in outcome.why) == (verdict == "error")


def test_long_k6_summary_does_not_hide_an_exception() -> None:
    script = "echo source=stacktrace; for i in $(seq 300); do echo 'checks......: 100.00%'; done"
    result = asyncio.run(commands.run(["/bin/sh", "-c", script], Path("/"), {}, 30.0))
    outcome = to_outcome(Check(name="load", k6="l.js"), "during", result)
    assert outcome.verdict == "error"
    assert len(outcome.output) <= 4000


def test_pack_verdict_is_the_worst_outcome() -> None:
    def of(*verdicts: str) -> str:
        return worst(
            tuple(Outcome(check="c", phase="after", verdict=v, why="") for v in verdicts)  # type: ignore[arg-type]
        )

    assert of() == "none"
    assert of("pass", "pass") == "pass"
    assert of("pass", "error") == "error"
    assert of("error", "fail") == "fail"


GOOD = """
pack: shop
checks:
  - {name: smoke, when: [before, after], run: [./smoke.sh, "a b"], env: {TARGET: here}}
  - {name: load, when: [during], k6: load.js, every: 30}
  - {name: a pod dies, when: [after], chaos: pod-kill, selector: app=web, seconds: 1}
"""


def write_pack(directory: Path, text: str) -> Path:
    (directory / "load.js").touch()
    path = directory / "pack.yaml"
    path.write_text(text)
    return path


def test_last_outcome_of_a_retried_check_counts() -> None:
    made = [
        Outcome(check="may begin", phase="before", verdict="fail", why="no"),
        Outcome(check="may begin", phase="before", verdict="pass", why="yes"),
        Outcome(check="holds", phase="during", verdict="fail", why="it broke"),
        Outcome(check="holds", phase="during", verdict="pass", why="it holds again"),
        Outcome(check="is liked", phase="after", verdict="error", why="killed"),
        Outcome(check="is liked", phase="after", verdict="pass", why="yes"),
    ]
    assert final_outcomes(made) == (made[1], made[2], made[3], made[5])


def test_pack_is_loaded_from_a_file(tmp_path: Path) -> None:
    pack = load_pack(write_pack(tmp_path, GOOD))
    assert [c.name for c in pack.checks_for("before")] == ["smoke"]
    assert [c.name for c in pack.checks_for("after")] == ["smoke", "a pod dies"]
    assert pack.checks_for("during")[0].command() == ("k6", "run", "--quiet", "load.js")


def test_all_pack_errors_are_reported_together(tmp_path: Path) -> None:
    text = (
        "pack: shop\nchecks:\n"
        "  - {name: a, run: [x], k6: load.js}\n"
        "  - {name: a, fails: [0, 1]}\n"
        "  - {name: b, chaos: network-loss, percent: 3}\n"
        "  - {name: c, chaos: pod-kill}\n"
        "  - {name: d, k6: missing.js}\n"
        "  - {name: e, chaos: api-latency, chaos_mesh: fault.yaml}\n"
        "  - {name: f, chaos_mesh: fault.yaml, selector: app=web}\n"
    )
    with pytest.raises(ConfigError) as caught:
        load_pack(write_pack(tmp_path, text))
    assert len(caught.value.problems) == 9
    with pytest.raises(ConfigError, match="did you mean `run`"):
        load_pack(write_pack(tmp_path, "pack: x\nchecks: [{name: a, rum: [x]}]\n"))


# -- real commands -----------------------------------------------------------------------------


def script(directory: Path, text: str) -> None:
    path = directory / "check.sh"
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def run_script(directory: Path, text: str, timeout: float = 10.0) -> CommandResult:
    script(directory, text)
    command = ("./check.sh", "a b")
    return asyncio.run(commands.run(command, directory, {"WORD": "w"}, timeout, grace=1.0))


def test_command_gets_its_arguments_directory_and_environment(tmp_path: Path) -> None:
    result = run_script(tmp_path, 'echo "$1 $WORD $(pwd)"; exit 7')
    assert result.code == 7
    assert result.output == f"a b w {tmp_path}"


def test_only_the_last_output_is_kept(tmp_path: Path) -> None:
    result = run_script(tmp_path, "i=0; while [ $i -lt 3000 ]; do echo line $i; i=$((i+1)); done")
    assert result.code == 0
    assert len(result.output) <= commands.MAX_OUTPUT_BYTES
    assert result.output.endswith("line 2999")


@pytest.mark.parametrize("starts", ["sleep 60", "(trap '' TERM; exec sleep 60) >/dev/null 2>&1"])
def test_timeout_kills_the_command_and_its_children(tmp_path: Path, starts: str) -> None:
    started = time.monotonic()
    result = run_script(tmp_path, f"{starts} & echo $! > {tmp_path}/child; wait", timeout=0.5)
    assert result.code is None
    assert "0.5 s" in result.error
    assert time.monotonic() - started < 20
    child = int((tmp_path / "child").read_text())
    for _ in range(100):
        status = Path(f"/proc/{child}/stat")
        if not status.exists() or status.read_text().rpartition(") ")[2][0] in "ZX":
            return
        time.sleep(0.05)
    raise AssertionError("its child lives on")


def test_signal_and_missing_executable_are_errors(tmp_path: Path) -> None:
    assert run_script(tmp_path, "kill -9 $$").code == -9
    missing = asyncio.run(commands.run(("./nowhere",), tmp_path, {}, 1.0))
    assert "cannot start" in missing.error


def test_pack_command_runs_the_checks_of_one_phase(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    from pawl.cli.commands.verify import pack

    credentials(tmp_path)
    config = tmp_path / "pawl.yaml"
    config.write_text(
        "cluster: shop\n"
        "hosts: [{name: cp-1, address: 198.18.0.1, roles: [control-plane, etcd]}]\n"
        "ssh: {key: key, known_hosts: known_hosts}\n"
        "etcd: {ca: ca.crt, cert: etcd.crt, key: etcd.key}\n"
        "api: {endpoint: 'https://198.18.0.1:6443', kubeconfig: kubeconfig}\n"
    )
    script(tmp_path, 'echo "it was $1"; exit "$1"')
    path = write_pack(
        tmp_path,
        "pack: shop\nchecks:\n"
        '  - {name: good, when: [before], run: [./check.sh, "0"]}\n'
        '  - {name: bad, when: [after], run: [./check.sh, "1"]}\n'
        '  - {name: broken, when: [during], run: [./check.sh, "7"]}\n',
    )
    codes = [
        asyncio.run(pack(path, phase=phase, config=config))
        for phase in ("before", "after", "during")
    ]
    assert codes == [0, 1, 3]
    output = capsys.readouterr().out
    assert "failed (exit code 1)" in output
    assert "it was 7" in output


# -- experiments -------------------------------------------------------------------------------


def experiment(fails: bool = False, ends: int = 0) -> tuple[Outcome, list[str]]:
    calls: list[str] = []

    @asynccontextmanager
    async def chaos(check: Check) -> AsyncIterator[str]:
        if fails:
            raise PawlError("no such machine")
        calls.append("begun")
        try:
            yield "100 ms of delay"
        finally:
            calls.append("taken back")

    async def command(check: Check) -> CommandResult:
        calls.append("command")
        return CommandResult(code=ends, seconds=0.0)

    check = Check(name="slow", chaos="network-delay", machine="w", run=("x",), seconds=1.0)
    runner = PackRunner(pack=Pack(pack="p", checks=(check,)), commands=command, experiments=chaos)
    (outcome,) = asyncio.run(runner.make("before"))
    return outcome, calls


def test_experiment_is_reverted_regardless_of_the_result() -> None:
    for code, verdict in ((0, "pass"), (1, "fail"), (5, "error")):
        outcome, calls = experiment(ends=code)
        assert outcome.verdict == verdict
        assert calls == ["begun", "command", "taken back"]
        assert "100 ms of delay" in outcome.why


def test_experiment_that_cannot_start_is_an_error() -> None:
    outcome, calls = experiment(fails=True)
    assert (outcome.verdict, calls) == ("error", [])
    assert "no such machine" in outcome.why


@pytest.mark.parametrize(
    "fields",
    [
        "apiVersion: v1, kind: PodChaos",
        "apiVersion: chaos-mesh.org/v1alpha1, kind: Schedule",
        "apiVersion: chaos-mesh.org/v1alpha1, kind: ../PodChaos",
    ],
)
def test_chaos_mesh_manifest_must_be_an_experiment(tmp_path: Path, fields: str) -> None:
    with pytest.raises(ConfigError, match="experiment"):
        load_manifest(write_pack(tmp_path, f"{{{fields}, spec: {{}}}}"))


@pytest.mark.anyio
@pytest.mark.parametrize("interruption", ["Ctrl-C", "end of the run"])
async def test_failed_recovery_is_reported_after_an_interruption(interruption: str) -> None:
    scope = anyio.CancelScope()

    @asynccontextmanager
    async def stuck(check: Check) -> AsyncIterator[str]:
        try:
            (task if interruption == "Ctrl-C" else scope).cancel()
            yield "a fault"
        finally:
            raise FaultNotRecovered("still active")

    async def never(check: Check) -> CommandResult:
        raise AssertionError

    async def run() -> None:
        pack = Pack(pack="p", checks=(Check(name="x", chaos_mesh="fault.yaml"),))
        runner = PackRunner(pack=pack, commands=never, chaos_mesh=stuck)
        with scope:
            outcomes.extend(await runner.make("after"))

    outcomes: list[Outcome] = []
    task: asyncio.Task[None] = asyncio.create_task(run())
    if interruption == "Ctrl-C":
        with pytest.raises(FaultNotRecovered):
            await task
    else:
        await task
        assert [(o.verdict, o.why) for o in outcomes] == [("error", "x: still active")]


def test_experiments_are_rejected_outside_a_lab() -> None:
    async def never(check: Check) -> CommandResult:
        raise AssertionError

    check = Check(name="x", chaos="pod-kill", selector="app=web")
    runner = PackRunner(pack=Pack(pack="p", checks=(check,)), commands=never)
    (outcome,) = asyncio.run(runner.make("after"))
    assert outcome.verdict == "error"
    assert "need a chaos_provider that can inject faults" in outcome.why


def test_checks_of_the_during_phase_are_repeated() -> None:
    verdicts: list[str] = []

    async def command(check: Check) -> CommandResult:
        return CommandResult(code=0, seconds=0.0)

    async def scenario() -> None:
        check = Check(name="again", when=("during",), run=("x",))
        runner = PackRunner(pack=Pack(pack="p", checks=(check,)), commands=command)

        async def no_sleep(seconds: float) -> None:
            assert seconds == 60.0
            await anyio.sleep(0)

        async with anyio.create_task_group() as group:

            def on_outcome(outcome: Outcome) -> None:
                verdicts.append(outcome.verdict)
                if len(verdicts) == 3:
                    group.cancel_scope.cancel()

            group.start_soon(runner.repeat, on_outcome, no_sleep)

    asyncio.run(scenario())
    assert verdicts == ["pass"] * 3
