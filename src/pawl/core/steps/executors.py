"""The registry that maps each type of upgrade step to the function that executes it."""

from collections.abc import Awaitable, Callable
from typing import Any

from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action

type Executor[A: Action] = Callable[[A, Context], Awaitable[str]]
EXECUTORS: dict[type[Action], Executor[Any]] = {}


def performs[A: Action](kind: type[A]) -> Callable[[Executor[A]], Executor[A]]:
    """Register the decorated function as the one that executes upgrade steps with the given type of
    action."""

    def register(executor: Executor[A]) -> Executor[A]:
        EXECUTORS[kind] = executor
        return executor

    return register


async def perform(action: Action, ctx: Context) -> str:
    """Execute the action of an upgrade step, verify that it had the intended result, and return a
    summary for the journal."""
    return await EXECUTORS[type(action)](action, ctx)
