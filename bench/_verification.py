"""Time `pawl verify` with a real Prometheus server that holds generated metrics."""

import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from _simulated import WORKERS, create_cluster
from _timing import Table

from support.lab.prometheus import binary, prometheus

PODS_PER_WORKER = 10
"""Each worker runs one pod of each of this many workloads."""
PACK_CHECKS = 3
"""The size of the small pack."""
HISTORY_SECONDS, SCRAPE_SECONDS = 3600, 15


def samples(workers: int, end: int) -> Iterator[str]:
    """Yield the placement, CPU usage and memory of healthy pods, in the OpenMetrics format."""
    noise = random.Random(1)
    start = end - HISTORY_SECONDS
    for worker in range(1, workers + 1):
        for workload in range(PODS_PER_WORKER):
            owner = f"app-{workload}"
            pod = f'namespace="shop",pod="{owner}-{worker}"'
            placement = (
                f'node="worker-{worker}",created_by_kind="StatefulSet",created_by_name="{owner}"'
            )
            container, cpu_seconds = f'{pod},container="app"', 0.0
            for at in range(start, end + 1, SCRAPE_SECONDS):
                cpu_seconds += noise.gauss(0.2, 0.01) * SCRAPE_SECONDS
                memory = noise.gauss(200e6, 2e6)
                yield f"kube_pod_info{{{pod},{placement}}} 1 {at}\n"
                yield f"kube_pod_start_time{{{pod}}} {start} {at}\n"
                yield f"container_cpu_usage_seconds_total{{{container}}} {cpu_seconds} {at}\n"
                yield f"container_memory_working_set_bytes{{{container}}} {memory} {at}\n"
    yield "# EOF\n"


def time_all(table: Table, size: int, directory: Path) -> None:
    create_cluster(directory, size, speed=1)  # Prometheus answers in real time.
    check = "  - {{name: check-{}, when: [before], run: [/bin/true]}}\n"
    checks = "".join(map(check.format, range(PACK_CHECKS * size)))
    (directory / "pack.yaml").write_text(f"pack: bench\nchecks:\n{checks}")
    table.pawl("verify pack", size, directory, "verify pack pack.yaml")

    with (directory / "metrics.txt").open("w") as file:
        file.writelines(samples(WORKERS * size, int(time.time())))
    convert = ("tsdb", "create-blocks-from", "--quiet", "openmetrics", "metrics.txt", "data")
    subprocess.run([binary("promtool"), *convert], cwd=directory, check=True)
    for url in prometheus(directory, {"scrape_configs": []}):
        with (directory / "pawl.yaml").open("a") as config:
            config.write(f"metrics: {{url: {url!r}}}\n")
        table.pawl("verify checks", size, directory, "verify checks")
        upgraded = (f"--new=worker-{number}" for number in range(1, WORKERS * size // 2 + 1))
        table.pawl("verify", size, directory, f"verify {' '.join(upgraded)}")
