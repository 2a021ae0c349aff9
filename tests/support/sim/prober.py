"""A fake prober for simulated runs."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from pawl.core.ports.prober import Load
from pawl.core.report.evidence import Request
from pawl.simulator.world import World


class FakeProber:
    """Replaces the prober process and records the start and stop calls."""

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.loads: list[Load] = []

    async def start(self) -> None:
        self.calls.append("start")

    async def stop(self) -> None:
        self.calls.append("stop")

    def set_load(self, load: Load) -> None:
        self.loads.append(load)

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return self.calls[-1:] == ["start"]

    def records(self, start: float, end: float) -> tuple[()]:
        return ()


class ServiceProber(FakeProber):
    """A running prober for the service "web". `error` returns the result of a request at a Unix
    time: an error, "" for a success, or None if no request was recorded."""

    def __init__(self, world: World, error: Callable[[float], str | None]) -> None:
        super().__init__()
        self._world, self._error = world, error
        self.calls.append("start")

    def newest(self) -> tuple[str, int]:
        return "probe", 0

    def read(self, name: str, offset: int, limit: int) -> bytes:
        return b"\n".join(
            msgspec.json.encode(
                Request(at=at, probe="service web", op="get", ms=1, status=0, error=error)
            )
            for at in range(int(self._world.now) - 30, int(self._world.now))
            if (error := self._error(at)) is not None
        )
