"""The registry that maps each kind of action to its executor."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action

A = TypeVar("A", bound=Action)
Executor = Callable[[A, Context], Awaitable[str]]
EXECUTORS: dict[type[Action], Executor[Any]] = {}


def performs(kind: type[A]) -> Callable[[Executor[A]], Executor[A]]:
    """Register the decorated function as the executor for this kind of action."""

    def register(executor: Executor[A]) -> Executor[A]:
        EXECUTORS[kind] = executor
        return executor

    return register


async def perform(action: Action, ctx: Context) -> str:
    """Execute an action, verify its end state, and return a note for the journal."""
    return await EXECUTORS[type(action)](action, ctx)
