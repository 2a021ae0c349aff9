"""Maintain Alertmanager silences for the hosts being upgraded, and let them expire afterward.

Silences are best effort. An unreachable Alertmanager may cause an unnecessary page, but it does not
make the upgrade unsafe. Failures are therefore reported and retried, and never stop the run.
"""

from collections.abc import Awaitable, Callable, Collection

import anyio
import msgspec

from pawl.core.ports.clock import Clock
from pawl.core.ports.silences import Matcher, Silence, Silences
from pawl.core.verify.analysis.silence import RENEW_SECONDS, TAIL_SECONDS, expiry_time, matchers

POLL_SECONDS = 2.0
"""Seconds between checks of which hosts need a silence. `Silencer.wake` triggers a check early."""
SHUTDOWN_TIMEOUT_SECONDS = 5.0
"""Maximum seconds to wait for Alertmanager to shorten the silences at the end of a run."""


class SilenceSetup(msgspec.Struct, frozen=True, kw_only=True):
    """The Alertmanager client and the names of the alerts to silence during a run.

    `tail` is how many seconds a silence continues after work on a host ends. `labels` distinguish
    this cluster's alerts from those of other clusters.
    """

    silences: Silences
    alerts: tuple[str, ...]
    tail: float = TAIL_SECONDS
    labels: dict[str, str] = {}


class _Lease(msgspec.Struct, kw_only=True):
    silence: Silence
    started_at: float
    renewed_at: float


class Silencer:
    """Manages the Alertmanager silences of one run.

    Args:
        by: The author recorded on each silence.
        machines: Returns the hosts being changed, each with all names that alerts may use for it.
        on_error: Called with a message when silencing fails.
    """

    def __init__(
        self,
        setup: SilenceSetup,
        clock: Clock,
        by: str,
        machines: Callable[[], dict[str, frozenset[str]]],
        on_error: Callable[[str], None],
    ) -> None:
        self._setup = setup
        self._clock = clock
        self._by = by
        self._machines = machines
        self._on_error = on_error
        self._leases: dict[tuple[str, int], _Lease] = {}
        self._wakeup = anyio.Event()

    def wake(self) -> None:
        """Update the Alertmanager silences immediately, because an upgrade step is starting and may
        finish before the next periodic update."""
        self._wakeup.set()

    async def keep(self) -> None:
        """Renew the Alertmanager silences until this task is canceled, then let them expire.

        Silences left by a crashed process are recognized by their matchers and reused.
        """
        try:
            while True:
                self._wakeup = anyio.Event()
                await self._report_errors(self.reconcile)
                with anyio.move_on_after(POLL_SECONDS):
                    await self._wakeup.wait()
        finally:
            with anyio.move_on_after(SHUTDOWN_TIMEOUT_SECONDS, shield=True):
                await self._report_errors(self._release_all)

    async def _report_errors(self, call: Callable[[], Awaitable[None]]) -> None:
        try:
            await call()
        except Exception as error:  # no silencing error may abort an upgrade
            self._on_error(f"alerts could not be silenced: {error}")

    async def _release_all(self) -> None:
        await self._release(list(self._leases))

    async def reconcile(self) -> None:
        """Create or renew silences for hosts being changed, and shorten all other silences."""
        now, working = self._clock.now(), self._machines()
        for machine, names in working.items():
            for index, pairs in enumerate(matchers(self._setup.alerts, names)):
                await self._renew(machine, index, pairs, now)
        await self._release([k for k in self._leases if k[0] not in working])

    async def _release(self, keys: Collection[tuple[str, int]]) -> None:
        for key in keys:
            lease = self._leases.pop(key)
            until = min(lease.silence.ends, self._clock.now() + self._setup.tail)
            if lease.silence.ends > until:
                await self._setup.silences.upsert(
                    msgspec.structs.replace(lease.silence, ends=until)
                )

    async def _renew(
        self, machine: str, index: int, pairs: tuple[tuple[str, str], ...], now: float
    ) -> None:
        lease = self._leases.get((machine, index))
        if (
            lease is not None and 0 <= now - lease.renewed_at < RENEW_SECONDS
        ):  # the clock may jump backward
            return
        desired = (
            *(Matcher(name=n, value=v, regex=True) for n, v in pairs),
            *(Matcher(name=n, value=v) for n, v in self._setup.labels.items()),
        )
        if lease is None:
            found = [
                s
                for s in await self._setup.silences.active(self._by)
                if set(s.matchers) == set(desired)
            ]
            if found:
                lease = _Lease(silence=found[0], started_at=found[0].starts, renewed_at=0.0)
            else:
                silence = Silence(
                    id="",
                    matchers=desired,
                    starts=now,
                    ends=now,
                    by=self._by,
                    comment=f"pawl is upgrading {machine}; expires automatically unless renewed",
                )
                lease = _Lease(silence=silence, started_at=now, renewed_at=0.0)
        until = expiry_time(lease.started_at, now)
        if until is None:
            return  # the maximum duration is reached, so alerts should notify again
        saved = await self._setup.silences.upsert(
            msgspec.structs.replace(lease.silence, ends=until)
        )
        self._leases[machine, index] = _Lease(
            silence=saved, started_at=lease.started_at, renewed_at=now
        )
