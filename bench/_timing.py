"""Time whole processes, and collect the results in a table with a small and a large input."""

import shutil
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

PAWL = (sys.executable, "-m", "pawl")
SIZES = (1, 10)
Command = Sequence[str | Path]
_LAUNCHER = """
import os, sys, time
started = time.perf_counter()
_, status, usage = os.wait4(os.posix_spawnp(sys.argv[2], sys.argv[2:], os.environ), 0)
seconds = time.perf_counter() - started
with open(sys.argv[1], "w") as file:
    print(usage.ru_utime + usage.ru_stime, seconds, usage.ru_maxrss, file=file)
sys.exit(os.waitstatus_to_exitcode(status))
"""
"""A process inherits the peak memory of its parent, so a small process starts each command."""


@dataclass(frozen=True)
class Sample:
    cpu_seconds: float
    wall_seconds: float
    peak_mib: float


class Table:
    """The samples of each task, tool and size. `missing` lists the tools that are not on PATH."""

    def __init__(self, runs: int) -> None:
        self.runs = runs
        self.missing: set[str] = set()
        self._rows = defaultdict[tuple[str, str], dict[int, list[Sample]]](dict)

    def add(self, task: str, tool: str, size: int, sample: Sample) -> None:
        self._rows[task, tool].setdefault(size, []).append(sample)

    def compare(
        self, task: str, size: int, cwd: Path, tools: dict[str, list[Command]], proof: str = ""
    ) -> None:
        """Time the commands of each tool. The tools take turns, so that all get the same load.

        A tool's output must contain `proof`. Findings set the exit code, so it is ignored then.
        """
        for _ in range(self.runs):
            for tool, commands in tools.items():
                if absent := {str(argv[0]) for argv in commands if not shutil.which(argv[0])}:
                    self.missing |= absent
                    self._rows.setdefault((task, f"{tool} (not on PATH)"), {})
                    continue
                results = [measure(argv, cwd, range(256) if proof else (0,)) for argv in commands]
                if proof not in (output := "".join(text for _, text in results)):
                    raise RuntimeError(f"{task}: {tool} did not report {proof}:\n{output[-2000:]}")
                total = Sample(
                    sum(sample.cpu_seconds for sample, _ in results),
                    sum(sample.wall_seconds for sample, _ in results),
                    max(sample.peak_mib for sample, _ in results),
                )
                self.add(task, tool, size, total)

    def pawl(self, task: str, size: int, cwd: Path, line: str, *, once: bool = False) -> str:
        """Time a pawl command that may report findings, and return its output."""
        for _ in range(1 if once else self.runs):
            sample, output = measure([*PAWL, *line.split()], cwd, (0, 1, 2))
            self.add(task, "pawl", size, sample)
        return output

    def markdown(self) -> str:
        lines = [
            "| Task | Tool | Small: CPU s | wall s | Large: CPU s | wall s | peak MiB |",
            "| --- " * 7 + "|",
        ]
        for (task, tool), by_size in self._rows.items():
            cells = [task, tool]
            for samples in (by_size.get(size, []) for size in SIZES):
                cells.append(_median([sample.cpu_seconds for sample in samples]))
                cells.append(_median([sample.wall_seconds for sample in samples]))
            peaks = [sample.peak_mib for sample in by_size.get(SIZES[-1], [])]
            cells.append(f"{max(peaks):.0f}" if peaks else "-")
            lines.append(f"| {' | '.join(cells)} |")
        return "\n".join(lines)


def _median(seconds: list[float]) -> str:
    if not seconds:
        return "-"
    value = statistics.median(seconds)
    return f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def measure(argv: Command, cwd: Path, exit_codes: Collection[int] = (0,)) -> tuple[Sample, str]:
    """Run a command, and return its resource usage and its output."""
    with tempfile.NamedTemporaryFile("r") as usage:
        result = subprocess.run(
            [sys.executable, "-IS", "-c", _LAUNCHER, usage.name, *argv],
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        if result.returncode not in exit_codes:
            raise RuntimeError(f"{argv} exited with {result.returncode}:\n{result.stdout[-2000:]}")
        cpu_seconds, wall_seconds, peak_kib = map(float, usage.read().split())
    return Sample(cpu_seconds, wall_seconds, peak_kib / 1024), result.stdout
