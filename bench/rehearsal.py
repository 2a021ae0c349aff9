"""Measure the duration, the CPU time and the peak memory of a rehearsal, for 200 and 5,000 pods.

Each source cluster is a real control plane with simulated kubelets. Memory is the resident memory
of all processes in the sandbox, plus the growth of the machine's shared memory, which includes the
sandbox's file system. The binaries must be cached (`tools/artifacts test`).

    python bench/rehearsal.py [--pods 200 5000] [--from 1.33.4] [--to 1.34.3]
"""

import argparse
import asyncio
import os
import re
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from pawl.core.report.rehearsal import summary
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.launcher import rehearse

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.source_cluster import Source, descendants, extensions, inputs_for, save_snapshot

SAMPLE_SECONDS = 0.5


def mebibytes(file: str, field: str) -> float:
    """Return a field of a file in /proc, or 0 if the process has exited."""
    with suppress(OSError):
        if match := re.search(rf"^{field}:\s+(\d+) kB", Path(file).read_text(), re.MULTILINE):
            return int(match[1]) / 1024
    return 0.0


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process, or 0 if it has exited."""
    with suppress(OSError):
        user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
    return 0.0


async def resource_usage(task: asyncio.Future[Any]) -> str:
    """Wait for a task, and describe the resources that this process's descendants used."""
    shared, peak, started = mebibytes("/proc/meminfo", "Shmem"), 0.0, time.monotonic()
    cpu: dict[int, float] = {}
    while not task.done():
        pids = descendants(os.getpid())
        cpu |= {pid: max(cpu_seconds(pid), cpu.get(pid, 0)) for pid in pids}
        resident = sum(mebibytes(f"/proc/{pid}/status", "VmRSS") for pid in pids)
        peak = max(peak, resident + mebibytes("/proc/meminfo", "Shmem") - shared)
        await asyncio.wait([task], timeout=SAMPLE_SECONDS)
    return (
        f"{time.monotonic() - started:.0f} s, CPU time {sum(cpu.values()):.0f} s, "
        f"peak memory {peak:.0f} MiB, load {os.getloadavg()[1]:.1f}"
    )


async def measure(inputs: Inputs, pods: int) -> None:
    rehearsal = asyncio.create_task(rehearse(inputs))
    usage = await resource_usage(rehearsal)
    result, size = rehearsal.result(), Path(inputs.snapshot).stat().st_size  # noqa: ASYNC240
    print(f"{time.strftime('%F')}: {pods} pods, snapshot {size >> 20} MiB: {usage}")
    print(f"  {summary(result)}")
    print("  " + ", ".join(f"{stage.name} {stage.seconds:.0f} s" for stage in result.stages))


def source_with(pods: int, version: str) -> Source:
    """Return a source cluster with about the given number of pods, on at least 10 nodes."""
    nodes, replicas = max(10, pods // 50), 5 if pods < 1000 else 10
    apps = (pods - nodes) // replicas
    return Source(version=version, nodes=nodes, apps=apps, replicas=replicas, extra=extensions())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--pods", type=int, nargs="+", default=[200, 5000])
    parser.add_argument("--from", dest="current", default="1.33.4")
    parser.add_argument("--to", dest="target", default="1.34.3")
    args = parser.parse_args()
    for pods in args.pods:
        source = source_with(pods, args.current)
        with tempfile.TemporaryDirectory() as directory:
            snapshot = save_snapshot(source, Path(directory, "snapshot.db"))
            asyncio.run(measure(inputs_for(snapshot, args.current, args.target), source.pods))


if __name__ == "__main__":
    main()
