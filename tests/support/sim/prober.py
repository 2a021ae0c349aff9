"""A fake prober for simulated runs."""

from __future__ import annotations


class FakeProber:
    """Replaces the prober process and records the start and stop calls."""

    def __init__(self) -> None:
        self.calls: list[str] = []

    async def start(self) -> None:
        self.calls.append("start")

    async def stop(self) -> None:
        self.calls.append("stop")

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return self.calls[-1:] == ["start"]
