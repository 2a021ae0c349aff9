"""Measure the AWS delays that pawl depends on, in your own account. Nothing is upgraded.

    python deploy/aws/accept.py pawl.yaml cp-1

Use a test cluster that receives traffic through the load balancer and has no active pawl run. The
script prints the recommended pawl.yaml settings. It counts connections over SSH, so the API server
must be listed in `hosts`.
"""

import argparse
from pathlib import Path

import anyio

from pawl.app.wiring import open_session
from pawl.core.model.settings.balancing import BalancerTiming
from pawl.core.ports.balancer import Balancer

POLL_SECONDS = 2.0
TIMEOUT_SECONDS = 900.0


async def measure_drain(balancer: Balancer, name: str, epoch: int, idle_seconds: float) -> float:
    """Drain an API server, and return the seconds until it received its last new connection.

    The measurement ends after `idle_seconds` seconds without a new connection.
    """
    last_count = await balancer.connection_count(name)
    await balancer.drain(name, epoch)
    started_at = last = anyio.current_time()
    while (
        anyio.current_time() - last < idle_seconds
        and anyio.current_time() - started_at < TIMEOUT_SECONDS
    ):
        count, now = await balancer.connection_count(name), anyio.current_time()
        if count != last_count:
            last_count, last = count, now
            print(f"{now - started_at:5.0f} s  a new connection")
        await anyio.sleep(POLL_SECONDS)
    return last - started_at


async def measure_registration(balancer: Balancer, name: str, epoch: int, polls: int) -> float:
    """Enable an API server, and return the seconds until it is healthy in `polls` polls in a
    row."""
    await balancer.enable(name, epoch)
    started_at, healthy_polls = anyio.current_time(), 0
    while healthy_polls < polls and anyio.current_time() - started_at < TIMEOUT_SECONDS:
        (member,) = [m for m in await balancer.members() if m.name == name]
        healthy_polls = healthy_polls + 1 if (member.admin, member.check) == ("ready", "up") else 0
        await anyio.sleep(POLL_SECONDS)
    return anyio.current_time() - started_at


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("config", type=Path)
    parser.add_argument("server", help="the name of the API server to drain, as in pawl.yaml")
    args = parser.parse_args()
    async with open_session(args.config) as session:
        session.lock.acquire()
        state = await session.observe()
        epoch = max(h.epoch for h in state.hosts)
        balancer, config = session.balancer, session.config.load_balancer
        if balancer is None or config is None or not config.kind.startswith("aws-"):
            raise SystemExit("load_balancer.kind in pawl.yaml must be aws-nlb or aws-elb")
        if all(host.name != args.server for host in session.config.hosts):
            raise SystemExit(f"{args.server} must be listed in `hosts` in pawl.yaml")
        if any(not state.is_serving(a.host) for a in state.api_servers):
            raise SystemExit("an API server is not serving traffic; run `pawl status` for details")
        times: BalancerTiming = config.times
        try:
            drained = await measure_drain(balancer, args.server, epoch, 2 * times.idle_time)
        finally:
            registered = await measure_registration(balancer, args.server, epoch, times.ready_polls)
        print(
            f"new connections arrived for {drained:.0f} s; the drain delay is "
            f"{times.drain_delay:.0f} s"
        )
        print(
            f"registration took {registered:.0f} s; pawl predicts {times.registration_time:.0f} s"
        )
        delay = max(times.drain_delay, drained)
        print(f"load_balancer: {{drain_delay: {delay:.0f}s, registration_time: {registered:.0f}s}}")


if __name__ == "__main__":
    anyio.run(main)
