"""Check that the tests fail if a safety rule is broken. tests/safety/README.md is the manual.

pytest collects the tests once, and one run records the lines that each test executes. Each mutant
is then a forked process, which runs the tests of its line until one fails.
"""

import argparse
import gc
import importlib
import os
import signal
import sys
import time
import tomllib
import traceback
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType, FunctionType, ModuleType
from typing import Any, NoReturn

import pytest
from _pytest.runner import runtestprotocol
from mutations import Mutation, apply, mutations_of

SCOPE = Path("tests/safety/mutants.toml")
SURVIVED, KILLED, BROKEN = 0, 1, 2
"""The exit codes of a mutant's process."""
SLOWDOWN, SPARE_CPU_SECONDS, SPARE_SECONDS = 5, 0.5, 20.0
"""A mutant hangs if a test takes this many times as long as without it, plus the spare time."""


@dataclass
class Target:
    """A module to mutate. If `only` names functions or constants, the others are not mutated."""

    path: Path
    suite: str
    tests: list[str]
    only: list[str]
    equivalent: dict[str, str]

    def load(self) -> ModuleType:
        return importlib.import_module(".".join(self.path.with_suffix("").parts[1:]))


@dataclass(eq=False)
class Baseline:
    """The duration of a test without a mutant, and the lines that it executes in each file."""

    item: pytest.Item
    cpu_seconds: float = 0.0
    seconds: float = 0.0
    lines: dict[str, set[int]] = field(default_factory=dict)


def read_targets(root: Path) -> list[Target]:
    """Return the modules of each suite. The last suite gets the rest of `tool.coverage`."""
    scope = tomllib.loads((root / SCOPE).read_text())
    project = tomllib.loads((root / "pyproject.toml").read_text())
    scope["suite"][-1]["modules"] += project["tool"]["coverage"]["run"]["include"]
    targets: dict[Path, Target] = {}
    for suite in scope["suite"]:
        found = {str(p.relative_to(root)) for each in suite["tests"] for p in _glob(root, each)}
        tests = sorted(found.difference(suite.get("except", ())))
        for entry in suite["modules"]:
            pattern, *only = entry.split()
            for path in (each.relative_to(root) for each in _glob(root, pattern)):
                equivalent = scope.get("equivalent", {}).get(str(path), {})
                targets.setdefault(path, Target(path, suite["name"], tests, only, equivalent))
    return [*targets.values()]


def _glob(root: Path, pattern: str) -> list[Path]:
    if not (paths := sorted(root.glob(pattern))):
        sys.exit(f"No file matches {pattern}. Update {SCOPE} or `tool.coverage`.")
    return paths


class MutationRun:
    """A pytest plugin that replaces the test loop."""

    def __init__(self, targets: Sequence[Target], *, only_deletions: bool) -> None:
        self._targets, self._only_deletions = targets, only_deletions
        self._is_mutant = False
        self._killers: list[Baseline] = []
        self.failures = 0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        """End a mutant at its first failure, before pytest spends time on the traceback."""
        if (
            self._is_mutant
            and call.excinfo
            and not call.excinfo.errisinstance(pytest.skip.Exception)
        ):
            os._exit(KILLED)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        modules = [target.load() for target in self._targets]
        baselines = [_measure(item, modules) for item in session.items]
        if session.testsfailed:
            print("\nThe tests fail without a mutant.")
            return True
        gc.unfreeze()  # `get_objects` omits frozen objects.
        functions = [each for each in gc.get_objects() if type(each) is FunctionType]
        gc.freeze()
        baselines.sort(key=lambda test: test.cpu_seconds)
        print()
        for target, module in zip(self._targets, modules, strict=True):
            own = [each for each in functions if each.__code__.co_filename == module.__file__]
            tests = [t for t in baselines if t.item.nodeid.partition("::")[0] in target.tests]
            self._mutate(target, module, own, tests)
        return True

    def _mutate(
        self, target: Target, module: ModuleType, own: list[FunctionType], tests: list[Baseline]
    ) -> None:
        """Run the mutants of one module, and print the survivors and a summary."""
        mutations = [*mutations_of(target.path.read_text())]
        known = {each.owner for each in mutations} | set(map(str, mutations))
        for name in sorted({*target.only, *target.equivalent} - known):
            self._fail(f"{target.path}: {SCOPE} lists what no longer exists: {name}")
        counts: Counter[str] = Counter()
        for mutation in mutations:
            if target.only and mutation.owner not in target.only:
                continue
            if self._only_deletions and not mutation.is_deletion:
                continue
            covering = [t for t in tests if mutation.lines & t.lines[str(module.__file__)]]
            if mutation.is_constant:  # Other modules can import it.
                covering += [test for test in tests if test not in covering]
            if str(mutation) in target.equivalent:
                result = "equivalent"
            else:
                result = self._fork(mutation, module, own, covering) if covering else "not covered"
            counts[result] += 1
            if result not in ("killed", "timed out", "equivalent"):
                self._fail(f"{target.path}:{mutation.node.lineno}: {result}: {mutation}")
        summary = "".join(f", {count} {result}" for result, count in sorted(counts.items()))
        print(f"== {target.path}: {counts.total()} mutants{summary}", flush=True)

    def _fail(self, message: str) -> None:
        self.failures += 1
        print(message, flush=True)

    def _fork(
        self, mutation: Mutation, module: ModuleType, own: list[FunctionType], tests: list[Baseline]
    ) -> str:
        """Return the result of one mutant."""
        # The tests that killed the previous mutants are the most likely to kill this one.
        recent = [test for test in self._killers[:3] if test in tests]
        tests = [*recent, *(test for test in tests if test not in recent)]
        reader, writer = os.pipe()
        if (pid := os.fork()) == 0:
            self._is_mutant = True
            _run_mutant(mutation, module, own, tests, writer)
        os.close(writer)
        with open(reader, "rb") as progress:
            started = len(progress.read())
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        if code == KILLED:
            killer = tests[started - 1]
            self._killers = [killer, *(test for test in self._killers[:3] if test is not killer)]
            return "killed"
        if code in (-signal.SIGPROF, -signal.SIGALRM):
            return "timed out"
        return "survived" if code == SURVIVED else "could not run"


def _run_mutant(
    mutation: Mutation,
    module: ModuleType,
    functions: list[FunctionType],
    tests: list[Baseline],
    progress: int,
) -> NoReturn:
    """Run the tests in a forked process, and write one byte to `progress` before each."""
    try:
        apply(mutation, module, functions)
        _clear_caches([module])
        for test in tests:
            os.write(progress, b".")
            # Both signals end the process.
            signal.setitimer(signal.ITIMER_PROF, SLOWDOWN * test.cpu_seconds + SPARE_CPU_SECONDS)
            signal.setitimer(signal.ITIMER_REAL, SLOWDOWN * test.seconds + SPARE_SECONDS)
            runtestprotocol(test.item, log=False)
        os._exit(SURVIVED)
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(BROKEN)


def _measure(item: pytest.Item, modules: Collection[ModuleType]) -> Baseline:
    """Run a test, and record the lines of these modules that it executes."""
    baseline = Baseline(item, lines={str(module.__file__): set() for module in modules})
    lines = baseline.lines

    def trace_line(frame: FrameType, event: str, argument: object) -> Any:
        lines[frame.f_code.co_filename].add(frame.f_lineno)
        return trace_line

    def trace_call(frame: FrameType, event: str, argument: object) -> Any:
        return trace_line if frame.f_code.co_filename in lines else None

    _clear_caches(modules)
    began, cpu_began = time.monotonic(), time.process_time()
    sys.settrace(trace_call)
    try:
        runtestprotocol(item)
    finally:
        sys.settrace(None)
    baseline.seconds = time.monotonic() - began
    baseline.cpu_seconds = time.process_time() - cpu_began
    return baseline


def _clear_caches(modules: Collection[ModuleType]) -> None:
    """Clear each `lru_cache`, which would hide its function from a later test."""
    for module in modules:
        for value in vars(module).values():
            if hasattr(value, "cache_clear") and value.__module__ == module.__name__:
                value.cache_clear()


def main(arguments: Sequence[str]) -> int:
    """Mutate the project in the current directory; return 0 if the tests detect every mutant."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="suites, or the ends of paths; all by default")
    parser.add_argument("--deletions", action="store_true", help="only delete statements")
    options = parser.parse_args(arguments)
    everything = read_targets(Path.cwd())
    targets = [] if options.names else everything
    for name in options.names:
        found = [t for t in everything if name == t.suite or f"/{t.path}".endswith(f"/{name}")]
        if not found:
            parser.error(f"{name} is not a suite or a module of {SCOPE} or `tool.coverage`")
        targets += [target for target in found if target not in targets]
    run = MutationRun(targets, only_deletions=options.deletions)
    tests = sorted({path for target in targets for path in target.tests})
    quiet = ["-qq", "--capture=sys", "-p", "no:cacheprovider"]
    code = pytest.main([*quiet, "-m", "not full and not system", *tests], plugins=[run])
    if run.failures:
        print(f"Not detected: {run.failures}. Add a test, or list an equivalent mutant in {SCOPE}.")
    return 1 if code or run.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
