"""A fake prober for simulated runs."""

from __future__ import annotations


class Prober:
    """Replaces the prober process and records the start and stop calls."""

    def __init__(self) -> None:
        self.orders: list[str] = []

    async def start(self) -> None:
        self.orders.append("start")

    async def stop(self) -> None:
        self.orders.append("stop")

    async def keep(self) -> None:
        return

    def runs(self) -> bool:
        return self.orders[-1:] == ["start"]
