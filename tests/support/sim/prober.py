"""A fake prober for simulated runs."""

from collections.abc import Callable

import msgspec

from pawl.core.model.probe_records import EtcdWrite, Request, Stopped
from pawl.core.ports.prober import Load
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

    def newest(self) -> tuple[str, int] | None:
        return None

    def records(self, start: float, end: float) -> tuple[()]:
        return ()


class RunningProber(FakeProber):
    """A running prober with one probe. `error` returns the result of a request at a Unix time: an
    error, "" for a success, or None if no request was recorded."""

    def __init__(
        self, world: World, error: Callable[[float], str | None], probe: str = "service web"
    ) -> None:
        super().__init__()
        self._world, self._error, self._probe = world, error, probe
        self.calls.append("start")

    def newest(self) -> tuple[str, int]:
        return "probe", 0

    def read(self, name: str, offset: int, limit: int) -> bytes:
        now = int(self._world.now)
        records = [
            EtcdWrite(at=at, writer=0, version=at, ms=1, revision=0, endpoint="", error=error)
            if self._probe == "etcd"
            else Request(at=at, probe=self._probe, op="get", ms=1, status=0, error=error)
            for at in range(now - 30, now)
            if (error := self._error(at)) is not None
        ]
        last = [Stopped(at=now, why="")] if self.calls[-1] == "stop" else []
        return b"\n".join(map(msgspec.json.encode, [*records, *last]))
