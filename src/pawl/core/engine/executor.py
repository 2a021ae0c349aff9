"""The engine's interface to the code that performs steps. The package `pawl.core.steps` implements
it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config


class OutOfService(NamedTuple):
    """A component that is stopped, or an API server that is drained.

    `version` is the version that ran before the stop, or "" for a drained API server. `by`
    describes the responsible process.
    """

    host: str
    component: str
    version: str
    by: str = "another pawl"

    def __str__(self) -> str:
        return f"{self.component} on {self.host}"


class StepExecutor(Protocol):
    """The interface through which the engine changes a cluster. Methods that return a list return
    messages for the operator."""

    def clock_blockers(
        self, plan: Plan, view: RunState, state: ClusterState, config: Config, /
    ) -> list[str]:
        """Return the clock errors that prevent the run from starting."""

    async def perform(self, action: Action, ctx: Context, /) -> str:
        """Execute an action, verify its end state, and return a note for the journal."""

    async def restore_components(
        self, ctx: Context, outages: Sequence[OutOfService], /
    ) -> list[str]:
        """Restart stopped components and re-enable drained API servers."""

    async def uncordon_unchanged_nodes(self, ctx: Context, view: RunState, /) -> list[str]:
        """Uncordon the nodes of failed steps that still run their old kubelet."""

    async def resume_provider(self, ctx: Context, /, *, run_ended: bool) -> list[str]:
        """Resume the machine provider's processes that a run has suspended."""

    async def revert_all(
        self, ctx: Context, plan: Plan, view: RunState, notes: list[str], /
    ) -> str:
        """Revert all temporary changes of an aborted run, adding one note per change."""
