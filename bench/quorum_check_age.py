"""Measure the age of the quorum check when a command to stop an etcd member reaches its host.

`CHECK_TTL_SECONDS` limits this age. The benchmark follows the sequence of a real stop (read
the host's uptime, poll etcd, run a command under the host's lock), but sends the no-op `claim`
command, so nothing changes. The age is measured by reading the uptime again after the command, so
it is slightly overestimated.

    python bench/quorum_check_age.py --config pawl.yaml [--times 50]
"""

import argparse
import asyncio
import os
import statistics
import time
from pathlib import Path

from pawl.app.wiring import open_session


async def measure(config: Path, times: int) -> None:
    async with open_session(config) as session:
        state = await session.observer.observe()
        hosts = [h for h in state.hosts if "etcd" in h.roles]
        ages: list[float] = []
        for number in range(times):
            host = hosts[number % len(hosts)]
            uptime_before = await session.hosts.uptime(host.name)
            await session.observer.refresh(state, parts=frozenset({"etcd"}))
            await session.hosts.claim(host.name, host.epoch)
            ages.append(await session.hosts.uptime(host.name) - uptime_before)
        ages.sort()
        load = os.getloadavg()[0]
        print(
            f"{time.strftime('%F')}: {times} commands to {len(hosts)} hosts, load {load:.1f}: "
            "median "
            f"{statistics.median(ages):.2f} s, p95 {ages[int(times * 0.95)]:.2f} s, "
            f"max {ages[-1]:.2f} s"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--config", type=Path, default=Path("pawl.yaml"))
    parser.add_argument("--times", type=int, default=50)
    args = parser.parse_args()
    asyncio.run(measure(args.config, args.times))
