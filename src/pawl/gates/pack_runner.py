"""Run the checks of a verification pack: commands, and chaos experiments around them.

An experiment injects a fault for a configured duration. The fault is always reverted, whether the
command fails, the duration elapses, or pawl is stopped.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager

import anyio
import msgspec

from pawl.measure.pack import Check, Ended, Outcome, Pack, Phase, judged
from pawl.model.errors import PawlError

Commands = Callable[[Check], Awaitable[Ended]]
"""Runs a check's command to completion."""
Experiments = Callable[[Check], AbstractAsyncContextManager[str]]
"""Injects a check's fault on entry, yields a description of the fault, and reverts it on exit."""


class PackRunner(msgspec.Struct, frozen=True, kw_only=True):
    """Runs a verification pack. `experiments` is None outside a lab, where chaos is not allowed."""

    pack: Pack
    commands: Commands
    experiments: Experiments | None = None

    async def make(self, phase: Phase) -> tuple[Outcome, ...]:
        """Run all checks of a phase in file order and return their outcomes."""
        return tuple([await self.one(check, phase) for check in self.pack.of(phase)])

    async def repeat(
        self, told: Callable[[Outcome], None], sleep: Callable[[float], Awaitable[None]]
    ) -> None:
        """Repeat the checks of the "during" phase until canceled."""
        async with anyio.create_task_group() as group:
            for check in self.pack.of("during"):
                group.start_soon(self._again, check, told, sleep)

    async def _again(
        self,
        check: Check,
        told: Callable[[Outcome], None],
        sleep: Callable[[float], Awaitable[None]],
    ) -> None:
        while True:
            told(await self.one(check, "during"))
            await sleep(check.every)

    async def one(self, check: Check, phase: Phase) -> Outcome:
        """Run one verification check, including its chaos experiment if it has one."""
        if check.chaos is None:
            return judged(check, phase, await self.commands(check))
        if self.experiments is None:
            return Outcome(
                check=check.name,
                phase=phase,
                verdict="error",
                why=f"{check.name}: could not run: chaos experiments are only allowed in a lab "
                "(machines.provider: lab).",
            )
        started = anyio.current_time()
        try:
            async with self.experiments(check) as fault:
                outcome = await self._held(check, phase)
        except PawlError as error:
            return Outcome(
                check=check.name,
                phase=phase,
                verdict="error",
                why=f"{check.name}: could not run: {error}",
                seconds=anyio.current_time() - started,
            )
        return msgspec.structs.replace(
            outcome,
            why=f"{outcome.why} Injected fault: {fault}.",
            seconds=anyio.current_time() - started,
        )

    async def _held(self, check: Check, phase: Phase) -> Outcome:
        """Run a check's command during its experiment. Wait out the duration unless it fails."""
        result = Ended(code=0, seconds=0.0)
        if not check.command():
            await anyio.sleep(check.seconds)
            return judged(check, phase, result)
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep, check.seconds)
            result = await self.commands(check)
            if result.code != 0:
                group.cancel_scope.cancel()
        return judged(check, phase, result)
