"""Run user-defined verification checks (a pack). Each check runs a command, a chaos experiment, or
a command during a chaos experiment.

An experiment injects a fault for a configured duration. The fault is always reverted, whether the
command fails, the duration elapses, or pawl is stopped.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager

import anyio
import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.verification import Outcome, Phase
from pawl.core.verify.analysis.pack import Check, CommandResult, FaultNotRecovered, Pack, to_outcome

Commands = Callable[[Check], Awaitable[CommandResult]]
"""A function that runs a verification check's command to completion."""
Experiments = Callable[[Check], AbstractAsyncContextManager[str]]
"""A function that returns a context manager for a check's chaos experiment. It injects the fault on
entry, yields a description of the fault, and reverts it on exit."""


class PackRunner(msgspec.Struct, frozen=True, kw_only=True):
    """Runs a file of user-defined verification checks (a pack). `experiments` is None if
    pawl.yaml has no `chaos` section. `chaos_mesh` runs the checks that have a Chaos Mesh manifest.
    """

    pack: Pack
    commands: Commands
    experiments: Experiments | None = None
    chaos_mesh: Experiments | None = None
    manifests: dict[str, str] = {}
    """The Chaos Mesh manifest of each check that has one, as JSON."""

    async def make(self, phase: Phase) -> tuple[Outcome, ...]:
        """Run all verification checks for one phase, such as before or after the upgrade, in file
        order, and return their outcomes."""
        return tuple([await self.one(check, phase) for check in self.pack.checks_for(phase)])

    async def repeat(
        self, on_outcome: Callable[[Outcome], None], sleep: Callable[[float], Awaitable[None]]
    ) -> None:
        """Repeat the verification checks that are configured to run during the upgrade, until
        canceled."""
        async with anyio.create_task_group() as group:
            for check in self.pack.checks_for("during"):
                group.start_soon(self._repeat_check, check, on_outcome, sleep)

    async def _repeat_check(
        self,
        check: Check,
        on_outcome: Callable[[Outcome], None],
        sleep: Callable[[float], Awaitable[None]],
    ) -> None:
        while True:
            on_outcome(await self.one(check, "during"))
            await sleep(check.every)

    async def one(self, check: Check, phase: Phase) -> Outcome:
        """Run one verification check, including its chaos experiment if it has one."""
        if check.chaos is None and not check.chaos_mesh:
            return to_outcome(check, phase, await self.commands(check))
        experiments = self.chaos_mesh if check.chaos_mesh else self.experiments
        if experiments is None:
            return Outcome(
                check=check.name,
                phase=phase,
                verdict="error",
                why=f"{check.name}: could not run: chaos experiments need a chaos_provider "
                "that can inject faults, such as the provider of a test cluster. "
                "To use Chaos Mesh, set `chaos_mesh` instead of `chaos`.",
            )
        started = anyio.current_time()
        outcome = Outcome(check=check.name, phase=phase, verdict="error", why="")
        try:
            async with experiments(check) as fault:
                outcome = await self._run_during_fault(check, phase)
            verdict, why = outcome.verdict, f"{outcome.why} Injected fault: {fault}."
        except PawlError as error:
            # An error in the cleanup replaces a cancellation. A cancel scope repeats its
            # cancellation, but Ctrl-C does not, and the next check would inject another fault.
            is_run_ending = anyio.current_effective_deadline() == -math.inf
            if not is_run_ending and (task := asyncio.current_task()) and task.cancelling():
                raise
            if isinstance(error, FaultNotRecovered):
                verdict, why = "error" if is_run_ending else "fail", f"{check.name}: {error}"
            elif outcome.verdict == "fail":
                verdict, why = "fail", outcome.why
            else:
                verdict, why = "error", f"{check.name}: could not run: {error}"
        seconds = anyio.current_time() - started
        return msgspec.structs.replace(outcome, verdict=verdict, why=why, seconds=seconds)

    async def _run_during_fault(self, check: Check, phase: Phase) -> Outcome:
        """Run a check's command while its chaos experiment is active. Unless the command fails,
        wait for the experiment's full duration."""
        result = CommandResult(code=0, seconds=0.0)
        if not check.command():
            await anyio.sleep(check.seconds)
            return to_outcome(check, phase, result)
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep, check.seconds)
            result = await self.commands(check)
            if result.code != 0:
                group.cancel_scope.cancel()
        return to_outcome(check, phase, result)
