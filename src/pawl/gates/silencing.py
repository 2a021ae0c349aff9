"""Maintain Alertmanager silences for the hosts being upgraded, and let them expire afterward.

Silences are best effort. An unreachable Alertmanager may cause an unnecessary page, but it does not
make the upgrade unsafe. Failures are therefore reported and retried, and never stop the run.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection

import anyio
import msgspec

from pawl.measure.silence import RENEW, TAIL, ends, matchers
from pawl.ports.clock import Clock
from pawl.ports.silences import Matcher, Silence, Silences

LOOK = 2.0
"""Seconds between checks of which hosts need a silence. `Silencer.wake` triggers a check early."""
PARTING = 5.0
"""Maximum seconds to wait for Alertmanager to shorten the silences at the end of a run."""


class Silencing(msgspec.Struct, frozen=True, kw_only=True):
    """The Alertmanager client and the names of the alerts to silence during a run.

    `tail` is how many seconds a silence continues after work on a host ends. `labels` distinguish
    this cluster's alerts from those of other clusters.
    """

    silences: Silences
    alerts: tuple[str, ...]
    tail: float = TAIL
    labels: dict[str, str] = {}


class _Lease(msgspec.Struct, kw_only=True):
    silence: Silence
    began: float
    renewed: float


class Silencer:
    """Manages the Alertmanager silences of one run.

    Args:
        by: The author recorded on each silence.
        machines: Returns the hosts being changed, each with all names that alerts may use for it.
        tell: Called with a message when silencing fails.
    """

    def __init__(
        self,
        silencing: Silencing,
        clock: Clock,
        by: str,
        machines: Callable[[], dict[str, frozenset[str]]],
        tell: Callable[[str], None],
    ) -> None:
        self._silencing = silencing
        self._clock = clock
        self._by = by
        self._machines = machines
        self._tell = tell
        self._held: dict[tuple[str, int], _Lease] = {}
        self._due = anyio.Event()

    def wake(self) -> None:
        """Update the silences immediately, because a step is starting and may be short."""
        self._due.set()

    async def keep(self) -> None:
        """Renew the silences until canceled, then let them expire.

        Silences left by a crashed process are recognized by their matchers and reused.
        """
        try:
            while True:
                self._due = anyio.Event()
                await self._told(self.turn)
                with anyio.move_on_after(LOOK):
                    await self._due.wait()
        finally:
            with anyio.move_on_after(PARTING, shield=True):
                await self._told(self._part)

    async def _told(self, call: Callable[[], Awaitable[None]]) -> None:
        try:
            await call()
        except Exception as error:  # no silencing error may abort an upgrade
            self._tell(f"alerts could not be silenced: {error}")

    async def _part(self) -> None:
        await self._release(list(self._held))

    async def turn(self) -> None:
        """Create or renew silences for hosts being changed, and shorten all other silences."""
        now, working = self._clock.now(), self._machines()
        for machine, names in working.items():
            for index, pairs in enumerate(matchers(self._silencing.alerts, names)):
                await self._hold(machine, index, pairs, now)
        await self._release([k for k in self._held if k[0] not in working])

    async def _release(self, keys: Collection[tuple[str, int]]) -> None:
        for key in keys:
            lease = self._held.pop(key)
            until = min(lease.silence.ends, self._clock.now() + self._silencing.tail)
            if lease.silence.ends > until:
                await self._silencing.silences.hold(
                    msgspec.structs.replace(lease.silence, ends=until)
                )

    async def _hold(
        self, machine: str, index: int, pairs: tuple[tuple[str, str], ...], now: float
    ) -> None:
        lease = self._held.get((machine, index))
        if lease is not None and 0 <= now - lease.renewed < RENEW:  # the clock may jump backward
            return
        desired = (
            *(Matcher(name=n, value=v, regex=True) for n, v in pairs),
            *(Matcher(name=n, value=v) for n, v in self._silencing.labels.items()),
        )
        if lease is None:
            found = [
                s
                for s in await self._silencing.silences.active(self._by)
                if set(s.matchers) == set(desired)
            ]
            if found:
                lease = _Lease(silence=found[0], began=found[0].starts, renewed=0.0)
            else:
                silence = Silence(
                    id="",
                    matchers=desired,
                    starts=now,
                    ends=now,
                    by=self._by,
                    comment=f"pawl is upgrading {machine}; expires automatically unless renewed",
                )
                lease = _Lease(silence=silence, began=now, renewed=0.0)
        until = ends(lease.began, now)
        if until is None:
            return  # the maximum duration is reached, so alerts should notify again
        saved = await self._silencing.silences.hold(
            msgspec.structs.replace(lease.silence, ends=until)
        )
        self._held[machine, index] = _Lease(silence=saved, began=lease.began, renewed=now)
