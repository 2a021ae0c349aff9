"""Prompt the operator for the approvals that a run is waiting for."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio

from pawl.app import operator_commands, wiring
from pawl.cli.identity import current_operator
from pawl.cli.prompt import confirm, is_interactive
from pawl.cli.screen import RunScreen
from pawl.core.decision.approvals import consequence
from pawl.core.engine.concurrent import with_background_task
from pawl.core.model.events import AnyEvent, RunEnded, StepStarted, Waiting
from pawl.core.model.plan import Plan, Step
from pawl.output import terminal


class PromptingScreen(RunScreen):
    """Displays a run's progress, and prompts on a terminal when a step needs an approval.

    The run keeps its Lease and keeps monitoring the cluster while the question is open.
    """

    def __init__(
        self, output: str, plan: Plan, config: Path | None, *, has_summary: bool = False
    ) -> None:
        super().__init__(output, has_summary=has_summary)
        self._plan, self._config = plan, config
        self._waiting: Waiting | None = None
        self._changed = anyio.Event()
        self._question = anyio.CancelScope()

    def event(self, event: AnyEvent) -> None:
        current = self._waiting.step if self._waiting else None
        if isinstance(event, Waiting) and event.approval and event.step != current:
            self._replace_question(event)
        elif isinstance(event, RunEnded) or (
            isinstance(event, StepStarted) and event.step == current
        ):
            self._replace_question(None)  # Someone else may have approved the step or paused.
        super().event(event)

    def _replace_question(self, waiting: Waiting | None) -> None:
        self._waiting = waiting
        self._question.cancel()
        self._changed.set()

    async def prompt_during(self, run: Callable[[], Awaitable[int]]) -> int:
        """Call `run`, prompt for approvals until it ends, and return its exit code."""
        return await with_background_task(self._prompt_forever, run)

    async def _prompt_forever(self) -> None:
        while True:
            await self._changed.wait()
            self._changed = anyio.Event()
            if (waiting := self._waiting) and self._output != "json" and is_interactive():
                with anyio.CancelScope() as self._question:
                    await self._prompt(self._plan.step(waiting.step), waiting.run)

    async def _prompt(self, step: Step, run: str) -> None:
        """Approve the step if the operator confirms it, and otherwise pause the run."""
        kind = step.approval_label or "Approval"
        with self.suspended():
            console = terminal.console(stderr=True)
            console.print(f"\n{kind}: {step.approval}", style="bold yellow")
            console.print(consequence(step))
            is_confirmed = await confirm("Continue? If not, pawl pauses the run.")
        async with wiring.open_session(self._config, offline=True) as session:
            if is_confirmed:
                operator_commands.approve(session, self._plan, step.approval, by=current_operator())
            else:
                console.print("To review the rollback, run `pawl rollback`.")
                why = f"{step.approval} was declined."
                operator_commands.pause(session, run, why=why, by=current_operator())
