"""tools/mutants.py reports exactly the mutants that the tests of a small project do not detect."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from mutants import SCOPE, read_targets
from mutations import mutations_of

from support.paths import ROOT

RULES = """\
from functools import lru_cache

LIMIT = 4


@lru_cache
def is_allowed(count):
    return count <= LIMIT


class Queue(list):
    def drain(self, log):
        while self:
            self.pop()
        log.append("drained")


def untested():
    return True
"""
TESTS = """\
from sample.rules import Queue, is_allowed

def test_limit():
    assert is_allowed(4) and not is_allowed(5)

def test_drain():
    queue = Queue([1])
    queue.drain([])
    assert not queue
"""
SUITE = '[[suite]]\nname = "all"\nmodules = []\ntests = ["tests/test_*.py"]\n'
UNCHECKED_LOG = "Queue.drain: log.append('drained') -> deleted"


def run(root: Path, *arguments: str, tests: str = TESTS, equivalent: str = "") -> tuple[int, str]:
    files = {
        "src/sample/rules.py": RULES,
        "tests/test_rules.py": tests,
        "pyproject.toml": '[tool.coverage.run]\ninclude = ["src/sample/*.py"]\n',
        str(SCOPE): f'{SUITE}[equivalent."src/sample/rules.py"]\n{equivalent}',
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    done = subprocess.run(
        [sys.executable, ROOT / "tools/mutants.py", *arguments],
        cwd=root,
        env=os.environ | {"PYTHONPATH": "src", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (root / "src/sample/rules.py").read_text() == RULES
    return done.returncode, done.stdout + done.stderr


def test_survivor_and_stale_equivalent_fail_the_run(tmp_path: Path) -> None:
    code, output = run(tmp_path, equivalent='"removed: a -> b" = "No reason."')
    assert code == 1
    assert f"rules.py:15: survived: {UNCHECKED_LOG}" in output
    assert "rules.py:19: not covered: untested: True -> False" in output
    assert "no longer exists: removed: a -> b" in output
    assert "8 mutants, 5 killed, 1 not covered, 1 survived, 1 timed out" in output


def test_listed_equivalent_passes(tmp_path: Path) -> None:
    equivalent = f'"{UNCHECKED_LOG}" = "Nothing reads the log."'
    code, output = run(tmp_path, "rules.py", "--deletions", equivalent=equivalent)
    assert (code, "3 mutants, 1 equivalent, 1 killed, 1 timed out" in output) == (0, True), output


def test_failing_test_kills_no_mutant(tmp_path: Path) -> None:
    code, output = run(tmp_path, tests=f"{TESTS}    assert queue\n")
    assert (code, "killed" in output) == (1, False)
    assert "The tests fail without a mutant." in output


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("return a and not b", ["a -> True", "not b -> True", "not b -> b"]),
        ("return max(c for c in a if b)", ["max -> min", "b -> True"]),
        ("return a + 1 if b else 0", ["b -> True", "b -> False", "a + 1 -> a - 1"]),
        ("c = a; a = c; await b()", ["a = c -> deleted", "await b() -> deleted"]),
        ("a(); a()", ["a() -> deleted", "a() -> deleted (2)"]),
        ("with a: return f'{not b}'", ["with a: -> deleted"]),
    ],
)
def test_conditions_are_changed_and_statements_are_deleted(body: str, expected: list[str]) -> None:
    found = mutations_of(f"async def f(a, b):\n    {body}\n")
    assert [str(each).removeprefix("f: ") for each in found] == expected


def test_scope_includes_the_modules_that_need_full_coverage() -> None:
    suites = {target.path.name: target.suite for target in read_targets(ROOT)}
    assert (suites["health.py"], suites["gate.py"]) == ("health", "rules")
