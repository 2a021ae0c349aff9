"""The CLI as run from a shell: exit codes, standard streams and the "-" argument."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import get_args, get_type_hints

import pytest
import yaml
from cyclopts import App

from pawl.cli.application import app
from pawl.cli.main import main
from pawl.cli.tabular import print_table

OLD = "apiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {name: c}\n"
HOSTS = "cp-1,198.18.0.1,control-plane+etcd\nw-1,198.18.0.2,worker\n"
KUBECONFIG = """\
current-context: c
contexts: [{name: c, context: {cluster: c, user: c}}]
clusters: [{name: c, cluster: {server: "https://198.18.0.9:6443"}}]
users: [{name: c, user: {}}]
"""


def pawl(*argv: str, given: str = "", at: Path | None = None) -> tuple[int, str, str]:
    completed = subprocess.run(
        [sys.executable, "-m", "pawl", *argv],
        input=given, capture_output=True, text=True, check=False, cwd=at,
    )  # fmt: skip
    return completed.returncode, completed.stdout, completed.stderr


def test_dash_is_standard_input_and_output(tmp_path: Path) -> None:
    code, out, _ = pawl("lint", "--kube-version", "1.37", "-", given=OLD)
    assert code == 2
    assert out.startswith("-:1: blocker: CronJob c")
    (tmp_path / "k").write_text(KUBECONFIG)
    code, out, err = pawl("init", "-", "-o", "-", "-k", "k", given=HOSTS, at=tmp_path)
    assert (code, err) == (0, "")
    assert "name: cp-1" in out


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["lint", "."], "--kube-version"),
        (["lint", "--kube-version", "1.37", "--fiks", "."], "no option --fiks"),
        (["lint", "--kube-version", "1.99", "."], "no release data for Kubernetes 1.99"),
        (["lint", "--kube-version", "soon", "."], "not a Kubernetes minor"),
        (["lint", "--kube-version", "1.37", "."  , "-o", "xml"], "xml"),
        (["nonsense"], "nonsense"),
        (["plan", "1.37"], "`pawl plan` got the unexpected argument `1.37`"),
        (["plan", "--too", "1.37"], "`pawl plan --help` lists the options"),
        (["artifact", "prune", "--max-gb", "-1"], "-1 is not a valid size"),
        (["version"], "Did you mean `pawl --version`?"),
        (["resume"], "Did you mean `pawl run`?"),
        (["runs", "list"], "Did you mean `pawl runs`?"),
        (["abort"], "Did you mean `pawl runs abort`?"),
        (["verify", "probe", "start", "--max-hours", "0"], "0 is not greater than 0"),
        (["check", "workloads", "--to", "1.x"], "1.x is neither a release"),
        (["check", "workloads", "--to", "1.99"], "nor a known minor version"),
        (["verify", "--days", "nan"], "--days nan: must be greater than 0"),
        (["verify", "--windows", "0", "--minutes", "-3"], "--minutes -3: must be greater than 0"),
        (["check", "scan", "--to", "1.37", "--audit-days", "nan"], "--audit-days nan"),
        (["check", "inventory", "--audit-days", "nan"], "--audit-days nan"),
    ],
)  # fmt: skip
def test_usage_error_exits_4(
    argv: list[str], error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Exit code 2 means blockers and 1 means warnings, so a usage error must use 4."""
    with pytest.raises(SystemExit) as exited:
        main(argv)
    assert exited.value.code == 4
    assert error in " ".join(capsys.readouterr().err.split())


def test_missing_output_directory_gives_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "k").write_text(KUBECONFIG)
    code, _, err = pawl("init", "-", "-o", "no/such/x", "-k", "k", given=HOSTS, at=tmp_path)
    output = "pawl: no/such/x:\n  - there is no directory no/such; create it first\n"
    assert (code, err) == (4, output)


def test_bash_completion_offers_choices_and_falls_back_to_files() -> None:
    _, script, _ = pawl("config", "completion", "bash")
    request = (
        'COMP_WORDS=(pawl lint -o "s"); COMP_CWORD=3; _pawl; echo ${COMPREPLY[*]}; complete -p pawl'
    )
    result = subprocess.run(["bash"], input=f"{script}\n{request}", capture_output=True, text=True)
    assert result.stdout == "sarif\ncomplete -o default -F _pawl pawl\n"


@pytest.mark.parametrize("text", ["", "hello", "- a", "a: [", "{}"])
def test_invalid_kubeconfig_gives_a_clear_error(text: str, tmp_path: Path) -> None:
    (tmp_path / "k").write_text(text)
    code, _, err = pawl("init", "-", "-o", "-", "-k", "k", given=HOSTS, at=tmp_path)
    cause = "see `kubectl config view`"
    if text == "a: [":
        cause = "line 2: did not find expected node content"
    assert (code, err) == (4, f"pawl: k:\n  - is not a valid kubeconfig: {cause}\n")


def test_duplicate_kubeconfig_path_counts_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sourcing a shell profile twice appends the same path twice."""
    (file := tmp_path / "a").write_text(KUBECONFIG)
    (hosts := tmp_path / "hosts.csv").write_text(HOSTS)
    monkeypatch.setenv("KUBECONFIG", f"{file}:{file}")
    with pytest.raises(SystemExit) as exited:
        main(["init", str(hosts), "-o", "-"])
    assert (exited.value.code, str(file) in capsys.readouterr().out) == (0, True)


def test_kubeconfig_passed_as_host_list_suggests_the_option(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (file := tmp_path / "admin.conf").write_text(KUBECONFIG)
    with pytest.raises(SystemExit):
        main(["init", str(file), "-k", str(file), "-o", "-"])
    assert f"pawl init --kubeconfig {file}\n" in capsys.readouterr().err


def test_host_list_may_start_with_a_byte_order_mark(tmp_path: Path) -> None:
    (tmp_path / "k").write_text(KUBECONFIG)
    text = HOSTS.replace("\n", "\r\n")
    for encoding in ("utf-8-sig", "utf-16"):
        (tmp_path / "hosts.csv").write_text(text, encoding=encoding)
        _, out, _ = pawl("init", "hosts.csv", "-o", "-", "-k", "k", at=tmp_path)
        assert "- {name: cp-1, " in out
    _, out, _ = pawl("init", "-", "-o", "-", "-k", "k", given=f"\ufeff{text}", at=tmp_path)
    assert "- {name: cp-1, " in out
    (tmp_path / "hosts.csv").write_bytes(b"caf\xe9,198.18.0.1,worker\n")
    code, _, err = pawl("init", "hosts.csv", "-o", "-", "-k", "k", at=tmp_path)
    assert (code, "save the file as UTF-8" in err) == (4, True)


@pytest.mark.parametrize("command", ["scan", "inventory"])
def test_missing_config_suggests_the_kubeconfig_option(command: str, tmp_path: Path) -> None:
    code, _, err = pawl("check", command, at=tmp_path)
    assert code == 4
    assert "or pass --kubeconfig FILE" in err


def test_internal_error_exits_4(capsys: pytest.CaptureFixture[str]) -> None:
    """Python exits with 1 after a traceback, which a pipeline would interpret as findings."""

    def broken(_: list[str]) -> int:
        raise ZeroDivisionError("so it is")

    with pytest.raises(SystemExit) as exited:
        main(["check", "versions", "--current", "1.36"], broken)
    assert exited.value.code == 4
    output = capsys.readouterr().err
    assert "ZeroDivisionError: so it is" in output
    assert "bug in pawl" in output


def test_segfault_prints_a_traceback(tmp_path: Path) -> None:
    code = (
        "import ctypes; from pawl.cli.main import main; main(['x'], lambda _: ctypes.string_at(0))"
    )
    completed = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False, cwd=tmp_path
    )
    assert "Segmentation fault" in completed.stderr
    assert "in string_at" in completed.stderr


def test_deeply_nested_object_does_not_crash_a_command() -> None:
    code = (
        "import msgspec; from pawl.cli.main import main; "
        "main(['x'], lambda _: msgspec.json.decode(b'[' * 10_000 + b']' * 10_000) and 0)"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def test_broken_pipe_does_not_exit_with_success(tmp_path: Path) -> None:
    """Like `pawl lint … | head` with `set -o pipefail` and more output than the pipe buffer."""
    (tmp_path / "x.yaml").write_text(f"{OLD}---\n" * 2000)
    linting = subprocess.Popen(
        [sys.executable, "-m", "pawl", "lint", "--kube-version", "1.37", "x.yaml"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=tmp_path,
    )  # fmt: skip
    assert linting.stdout
    assert linting.stderr
    linting.stdout.close()
    output = linting.stderr.read()
    assert (linting.wait(), output) == (141, b"")
    linting.stderr.close()


@pytest.mark.parametrize(
    "argv", [["--version"], ["lint", "--help"], ["check", "versions", "--current", "1.36"]]
)
def test_broken_pipe_with_short_output_exits_141(argv: list[str]) -> None:
    """The output is still buffered when the command returns, so Python would exit with 1 or 120."""
    result = subprocess.Popen(
        [sys.executable, "-m", "pawl", *argv], stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        env=dict(os.environ, PYTHONUNBUFFERED=""),
    )  # fmt: skip
    assert result.stdout
    result.stdout.close()
    assert result.communicate()[1] == b""
    assert result.returncode == 141


@pytest.mark.parametrize(
    "argv", [["--version"], ["config", "completion", "bash"], ["config", "schema"]]
)
def test_full_disk_is_not_reported_as_a_bug(argv: list[str]) -> None:
    with open("/dev/full", "w") as full:
        result = subprocess.run(
            [sys.executable, "-m", "pawl", *argv], stdout=full, stderr=subprocess.PIPE, text=True,
            check=False, env=dict(os.environ, PYTHONUNBUFFERED=""),
        )  # fmt: skip
    assert (result.returncode, result.stderr) == (4, "pawl: the output: No space left on device\n")


def test_unencodable_characters_are_escaped(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text(OLD.replace("name: c", "name: Zoë"), encoding="utf-8")
    result = subprocess.run(
        [sys.executable, "-m", "pawl", "lint", "--kube-version", "1.37", "x.yaml"],
        capture_output=True, check=False, cwd=tmp_path,
        env=dict(os.environ, PYTHONIOENCODING="ascii"),
    )  # fmt: skip
    assert (result.returncode, result.stderr) == (2, b"")
    assert rb"CronJob Zo\xeb" in result.stdout


def test_closed_stdout_preserves_the_exit_code(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_text(OLD)
    line = '"$0" -m pawl lint --kube-version 1.37 x.yaml >&-'
    argv = ["sh", "-c", line, sys.executable]
    result = subprocess.run(argv, capture_output=True, check=False, cwd=tmp_path)
    assert (result.returncode, result.stderr) == (2, b"")


def test_narrow_terminal_truncates_nothing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    print_table(
        [["certificates.k8s.io", "ClusterTrustBundle", "v1alpha1"]], ("group", "kind", "version")
    )
    output = capsys.readouterr().out
    assert "…" not in output
    columns = [line.split() for line in output.splitlines()[1:]]
    assert "".join(c[0] for c in columns).startswith("certificates")


def test_suggested_command_is_not_wrapped_on_a_narrow_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression test: `pawl runs` wrapped the stop reason and resume command inside a column."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True, raising=False)
    why = "failed: worker-1 is not Ready. Fix that, then: pawl run 20261223-010000-5f1bf8"
    print_table([["20261223-010000-5f1bf8", why]], ("run", "stands"))
    head, row, below = capsys.readouterr().out.splitlines()
    assert (head, row, below) == ("RUN", "20261223-010000-5f1bf8", f"  {why}")


TABLES = (
    ["artifact", "list"],
    ["check", "versions", "--current", "1.36.0"],
)


@pytest.mark.parametrize("argv", TABLES)
def test_yaml_and_json_output_are_equivalent(
    argv: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name in (
        "PAWL_CACHE",
        "XDG_CACHE_HOME",
    ):  # isolate from local state, which can change between the two commands
        monkeypatch.setenv(name, str(tmp_path))
    (code, js, _), (same, ya, _) = (pawl(*argv, "-o", kind) for kind in ("json", "yaml"))
    assert code == same
    assert yaml.safe_load(ya) == json.loads(js)


def test_every_table_command_supports_json_and_yaml() -> None:
    """Tables are for humans, so each one must be available in both machine-readable formats."""
    seen = set()
    for name, choices in _outputs(app):
        seen.add(name)
        if "table" in choices and name not in LIVE:
            assert {"json", "yaml"} <= set(choices), f"pawl {name} -o takes {choices}"
    assert {"status", "runs", "check workloads", "check inventory", "verify probe status"} <= seen


LIVE = {"run", "rollback", "gitops apply"}
"""Commands whose table is a live view. Their `json` output has one event per line."""


def _outputs(command: App, path: str = "") -> Iterator[tuple[str, tuple[object, ...]]]:
    for word in command:
        if word.startswith("-"):
            continue
        below, name = command[word], f"{path} {word}".strip()
        if below.default_command is not None:
            hints = get_type_hints(below.default_command)
            if "output" in hints:
                yield name, get_args(hints["output"])
        yield from _outputs(below, name)
