"""Measure the delays of AWS in your account. This script upgrades nothing.

    python deploy/aws/accept.py pawl.yaml cp-1              # deregister and register an API server
    python deploy/aws/accept.py pawl.yaml cp-1 --grow web   # also create and terminate one worker

Use a test cluster that receives requests through its load balancer, and do not run pawl at the same
time. The script prints the values to set in pawl.yaml. See docs/how-to/aws.md for the cost.
"""

from __future__ import annotations

import argparse
from pathlib import Path

import anyio

from pawl.app.wiring import open_session
from pawl.core.model.settings.balancing import BalancerTiming
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.machines import MachineImage, Machines

LOOK_EVERY = 2.0
MOST = 900.0


async def stays(balancer: Balancer, name: str, epoch: int, silent: float) -> float:
    """Take a server out; return the seconds until its last new connection, once none has come for
    `silent` seconds."""
    known = await balancer.connection_count(name)
    await balancer.drain(name, epoch)
    begun = last = anyio.current_time()
    while anyio.current_time() - last < silent and anyio.current_time() - begun < MOST:
        given, now = await balancer.connection_count(name), anyio.current_time()
        if given != known:
            known, last = given, now
            print(f"{now - begun:5.0f} s  a new connection")
        await anyio.sleep(LOOK_EVERY)
    return last - begun


async def returns(balancer: Balancer, name: str, epoch: int, looks: int) -> float:
    """Put it back; return the seconds until the balancer calls it healthy, so often in a row."""
    await balancer.enable(name, epoch)
    begun, well = anyio.current_time(), 0
    while well < looks and anyio.current_time() - begun < MOST:
        (found,) = [m for m in await balancer.members() if m.name == name]
        well = well + 1 if (found.admin, found.check) == ("ready", "up") else 0
        await anyio.sleep(LOOK_EVERY)
    return anyio.current_time() - begun


async def grows(machines: Machines, pool: str, version: str, epoch: int) -> tuple[float, float]:
    """Make a worker and end it, also where nobody can log in to it; return the seconds of both.
    What was held is given back."""
    begun = anyio.current_time()
    try:
        try:
            image = MachineImage(versions={"kubernetes": version}, epoch=epoch)
            await machines.add("pawl-acceptance", "worker", pool, image)
        finally:
            made = anyio.current_time()
            await machines.remove("pawl-acceptance")
        return made - begun, anyio.current_time() - made
    finally:
        await machines.clean_up({})


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("config", type=Path)
    parser.add_argument("server", help="the API server that leaves, as pawl.yaml names it")
    parser.add_argument("--grow", metavar="POOL", help="the pool of workers that gets one more")
    given = parser.parse_args()
    async with open_session(given.config) as session:
        session.lock.acquire()
        state = await session.observe()
        epoch = max(h.epoch for h in state.hosts)
        balancer, config = session.balancer, session.config.load_balancer
        if balancer is None or config is None or not config.kind.startswith("aws-"):
            raise SystemExit("load_balancer.kind in pawl.yaml is neither aws-nlb nor aws-elb")
        if any(not state.is_serving(a.host) for a in state.api_servers):
            raise SystemExit("an API server does not serve: fix that first")
        times: BalancerTiming = config.times
        try:
            stayed = await stays(balancer, given.server, epoch, 2 * times.idle_time)
        finally:
            back = await returns(balancer, given.server, epoch, times.ready_polls)
        print(
            f"new connections came for {stayed:.0f} s; the drain delay is {times.drain_delay:.0f} s"
        )
        print(f"it was back after {back:.0f} s; pawl predicts {times.registration_time:.0f} s")
        delay = max(times.drain_delay, stayed)
        print(f"load_balancer: {{drain_delay: {delay:.0f}s, registration_time: {back:.0f}s}}")
        if given.grow and session.machines is not None:
            version = min(n.kubelet for n in state.nodes)
            more, less = await grows(session.machines, given.grow, version, epoch)
            print(f"a machine more took {more:.0f} s, a machine less {less:.0f} s")


if __name__ == "__main__":
    anyio.run(main)
