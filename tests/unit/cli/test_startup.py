"""The interpreter settings of the short commands change no result."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from pawl.app.simulated import demo
from pawl.cli import startup
from pawl.cli.application import app
from support.paths import ROOT

PROGRAM = """
import sys
from pawl.cli.main import main
try:
    main({arguments})
finally:
    print(*sys.modules)
"""
NUMBER = re.compile(r"\b[0-9a-f]{8,}\b|\d+")
"""Digests, durations and the simulator's counters vary with the time."""


def run(directory: Path, line: str, *, is_tuned: bool) -> tuple[tuple[int, str, str], set[str]]:
    """Return the exit code and the output of a command, and the modules that it imported."""
    program = PROGRAM.format(arguments="" if is_tuned else "sys.argv[1:]")
    argv = [sys.executable, "-c", program, *line.split()]
    result = subprocess.run(argv, cwd=directory, capture_output=True, text=True)
    output, _, modules = result.stdout.rstrip("\n").rpartition("\n")
    output = " ".join(NUMBER.sub("", output).split())
    return (result.returncode, output, result.stderr), set(modules.split())


@pytest.mark.parametrize("line", ["status", "plan --to 1.37.0 --details", "check scan"])
def test_deferred_imports_change_no_output(tmp_path: Path, line: str) -> None:
    cluster = demo.DemoCluster(kubernetes="1.36.0", etcd="3.6.14", single_pod=True)
    results, modules = [], []
    for is_tuned in (False, True):
        demo.create(tmp_path, cluster, speed=1e6)
        result, imported = run(tmp_path, line, is_tuned=is_tuned)
        results.append(result)
        modules.append(imported)
    assert results[0] == results[1]
    assert results[0][0] in (0, 1, 2)
    assert results[0][1]
    assert (len(modules[1]) < len(modules[0])) == (sys.version_info >= (3, 15))


def test_only_the_listed_registries_import_modules_for_their_side_effects() -> None:
    """A deferred import of a name that is never used would not happen at all."""
    files = [p for p in (ROOT / "src/pawl").rglob("*.py") if "F401" in p.read_text("utf-8")]
    modules = {".".join(p.relative_to(ROOT / "src").with_suffix("").parts) for p in files}
    assert {name.removesuffix(".__init__") for name in modules} == set(startup.REGISTRIES)


@pytest.mark.parametrize("name", [*startup.SHORT_COMMANDS, *startup.LONG_SUBCOMMANDS])
def test_the_listed_commands_exist(name: str) -> None:
    assert app.parse_commands(name.split())[0] == tuple(name.split())


@pytest.mark.parametrize(
    "line",
    ["run", "upgrade", "maintain", "rollback", "runs abort", "etcd restore x", "gitops apply x"],
)
def test_commands_that_change_a_cluster_keep_the_defaults(line: str) -> None:
    assert not startup.is_short(line.split())
    assert startup.is_short([*line.split(), "--help"])
