"""A simulated pawl process, and the base class of its simulated clients for external systems.

A process can be frozen, as with SIGSTOP. Its calls and sleeps then block while the world continues,
which lets tests create a fenced process.
"""

import asyncio

from pawl.simulator.virtual import VirtualClock
from pawl.simulator.world import World

SSH = 0.05
API = 0.01
API_TIMEOUT_SECONDS = 15.0
"""The time until a client gives up on the API while etcd has no quorum: one timeout for each
address that it tries."""


class PawlProcess:
    """A simulated pawl process, which has its own clock and can be suspended."""

    def __init__(self, world: World, name: str = "pawl") -> None:
        self.world = world
        self.name = name
        self.clock = VirtualClock(epoch=world.clock.epoch)
        self._running = asyncio.Event()
        self._running.set()

    def freeze(self) -> None:
        self._running.clear()

    def thaw(self) -> None:
        self._running.set()

    async def spend(self, seconds: float) -> World:
        """Let `seconds` of virtual time pass, and return the simulated cluster."""
        await self._running.wait()
        await asyncio.sleep(seconds)
        await self._running.wait()
        self.world.advance()
        return self.world

    async def hang(self) -> None:
        """Simulate a Kubernetes API request that hangs until it times out, if etcd has no
        quorum."""
        if self.world.etcd.members and not self.world.etcd.has_quorum():
            await self.spend(API_TIMEOUT_SECONDS)


class SimPort:
    """The base class of the simulated clients through which a pawl process accesses external
    systems."""

    def __init__(self, process: PawlProcess) -> None:
        self._process = process

    async def _call_api(self, *, hangs: bool = False) -> World:
        """Simulate a Kubernetes API call and return the cluster model. May raise `Unreachable`."""
        world = await self._process.spend(API)
        if hangs:
            await self._process.hang()
        world.api()
        return world
