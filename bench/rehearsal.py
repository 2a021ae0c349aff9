"""Measure the duration and the peak memory of a rehearsal, for 200 and 5,000 pods.

Each source cluster is a real control plane with simulated kubelets. Memory is the resident memory
of all processes in the sandbox, plus the growth of the machine's shared memory, which includes the
sandbox's file system. The binaries must be cached (`tools/artifacts test`).

    python bench/rehearsal.py [--pods 200 5000] [--from 1.33.4] [--to 1.34.3]
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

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


async def measure(inputs: Inputs, pods: int) -> None:
    shared, peak, started = mebibytes("/proc/meminfo", "Shmem"), 0.0, time.monotonic()
    rehearsal = asyncio.create_task(rehearse(inputs))
    while not rehearsal.done():
        resident = sum(mebibytes(f"/proc/{p}/status", "VmRSS") for p in descendants(os.getpid()))
        peak = max(peak, resident + mebibytes("/proc/meminfo", "Shmem") - shared)
        await asyncio.wait([rehearsal], timeout=SAMPLE_SECONDS)
    result, size = rehearsal.result(), Path(inputs.snapshot).stat().st_size  # noqa: ASYNC240
    print(
        f"{time.strftime('%F')}: {pods} pods, snapshot {size >> 20} MiB, "
        f"load {os.getloadavg()[0]:.1f}: {result.verdict} in {time.monotonic() - started:.0f} s, "
        f"peak memory {peak:.0f} MiB {result.reason}"
    )
    print("  " + ", ".join(f"{stage.name} {stage.seconds:.0f} s" for stage in result.stages))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--pods", type=int, nargs="+", default=[200, 5000])
    parser.add_argument("--from", dest="current", default="1.33.4")
    parser.add_argument("--to", dest="target", default="1.34.3")
    args = parser.parse_args()
    for pods in args.pods:
        nodes, replicas = max(10, pods // 50), 5 if pods < 1000 else 10
        source = Source(
            version=args.current,
            nodes=nodes,
            apps=(pods - nodes) // replicas,
            replicas=replicas,
            extra=extensions(),
        )
        with tempfile.TemporaryDirectory() as directory:
            snapshot = save_snapshot(source, Path(directory, "snapshot.db"))
            asyncio.run(measure(inputs_for(snapshot, args.current, args.target), source.pods))


if __name__ == "__main__":
    main()
