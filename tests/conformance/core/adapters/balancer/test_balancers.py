"""Contract tests for the `Balancer` port, run against every load balancer.

To test a new load balancer, add a harness. test_aws_calls.py covers the boto3 calls, and tests/lab
covers a real keepalived.
"""

import os
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.balancer import VirtualIpBalancer
from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.model.errors import Fenced
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.hosts import OutOfServiceRecord
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support import haproxy as support_haproxy
from support.sim.aws import AwsCluster
from support.sshd import SSHD, sshd

NAME = "cp-1"
"""The API server that the tests drain."""


@dataclass
class Rig:
    """A load balancer under test. `claim` claims the host that stores the drain records."""

    balancer: Balancer
    claim: Callable[[int], Awaitable[tuple[OutOfServiceRecord, ...]]]
    patience: float
    """Seconds to wait for a command to take effect."""

    async def wait_for_state(self, *states: str) -> None:
        """Wait until the server is in one of these states."""
        with anyio.fail_after(self.patience):
            while True:
                (member,) = [m for m in await self.balancer.members() if m.host == NAME]
                if member.admin in states:
                    return
                await anyio.sleep(0.1)


Test = Callable[[Rig], Awaitable[None]]


def simulated(test: Test) -> None:
    async def run() -> None:
        cluster = SimCluster()
        session, host = cluster.session("me"), cluster.world.balancer_host
        assert session.balancer is not None
        await test(Rig(session.balancer, lambda epoch: session.hosts.claim(host, epoch), 1.0))

    run_virtual(run())


def on_simulated_aws(test: Test) -> None:
    """Run a test against a simulated Network Load Balancer, where changes take minutes."""

    async def run() -> None:
        session = AwsCluster().session("me")
        assert session.balancer is not None
        await test(Rig(session.balancer, lambda epoch: session.hosts.claim(NAME, epoch), 300.0))

    run_virtual(run())


def haproxy(test: Test) -> None:
    async def run(directory: Path) -> None:
        with sshd(directory) as ssh:
            async with support_haproxy.running(ssh, directory) as rig:
                await test(Rig(rig.balancer, lambda epoch: rig.guard.claim("lb", epoch), 30.0))

    with tempfile.TemporaryDirectory() as directory:
        anyio.run(run, Path(directory))


def virtual_ip(test: Test) -> None:
    """Run a test against a virtual IP address that a static pod manages.

    Both hosts are loopback addresses, so the other host has the address at once.
    """

    async def run(directory: Path) -> None:
        manifest = directory / "kube-vip.yaml"
        manifest.write_text("kind: Pod\n")
        with sshd(directory, ("127.0.0.1", "127.0.0.2")) as ssh:
            control_planes = [
                HostConfig(name=f"cp-{n}", address=f"127.0.0.{n}", roles=("control-plane",))
                for n in (1, 2)
            ]
            connections = Connections(ssh, Inventory(control_planes))
            layout = LayoutConfig(epoch_file=str(directory / "var" / "epoch"))
            guard = SshHosts(connections, layout, TimeoutConfig())
            config = LoadBalancerConfig(
                kind="virtual-ip", address="127.0.0.1", vip_service=str(manifest)
            )
            balancer = VirtualIpBalancer(config, guard, lambda: control_planes, 6443)
            try:
                await test(Rig(balancer, lambda epoch: guard.claim(NAME, epoch), 30.0))
            finally:
                await connections.aclose()

    with tempfile.TemporaryDirectory() as directory:
        anyio.run(run, Path(directory))


_NO_SSHD = not Path(SSHD).exists() or os.geteuid() != 0
_HARNESSES = [
    simulated,
    on_simulated_aws,
    pytest.param(
        haproxy,
        marks=pytest.mark.skipif(
            _NO_SSHD or not support_haproxy.HAPROXY, reason="needs haproxy, and sshd as root"
        ),
    ),
    pytest.param(virtual_ip, marks=pytest.mark.skipif(_NO_SSHD, reason="needs sshd as root")),
]


@pytest.fixture(params=_HARNESSES)
def balanced(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    harness: Callable[[Test], None] = request.param
    return harness


def test_drain_and_enable_are_idempotent(
    balanced: Callable[[Test], None],
) -> None:
    async def test(rig: Rig) -> None:
        await rig.wait_for_state("ready")
        before = await rig.balancer.connection_count(NAME)
        for _ in range(2):
            await rig.balancer.drain(NAME, 1)
            await rig.wait_for_state("drain", "maint")
        after = await rig.balancer.connection_count(NAME)
        assert before is None or (after is not None and after >= before)
        for _ in range(2):
            await rig.balancer.enable(NAME, 1)
            await rig.wait_for_state("ready")

    balanced(test)


def test_runner_with_an_older_epoch_changes_nothing(balanced: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        await rig.balancer.drain(NAME, 5)
        await rig.wait_for_state("drain", "maint")
        with pytest.raises(Fenced):
            await rig.balancer.enable(NAME, 4)
        await rig.wait_for_state("drain", "maint")

    balanced(test)


def test_drained_server_is_reported_to_the_next_runner(balanced: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        await rig.balancer.drain(NAME, 5)
        assert await rig.claim(6) == (OutOfServiceRecord(what="drained", name=NAME, epoch=5),)
        await rig.balancer.enable(NAME, 6)
        assert await rig.claim(6) == ()

    balanced(test)
