"""The engine's interface to the code that performs steps. The package `pawl.core.steps` implements
it."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config
from pawl.core.ports.etcd import Etcd


class OutOfService(NamedTuple):
    """A component that pawl has stopped, or an API server that it has drained from the load
    balancer.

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
        """Execute a step's action, verify that the cluster reached the intended state, and return a
        message to record in the journal."""

    async def link_blocker(self, etcd: Etcd, state: ClusterState, /) -> str | None:
        """Return a message that names a broken link between etcd members, or None."""

    async def restore_components(
        self, ctx: Context, outages: Sequence[OutOfService], /
    ) -> list[str]:
        """Restart the components that pawl stopped, and re-enable the API servers that it drained
        from the load balancer."""

    async def revert_unfinished_steps(self, ctx: Context, /) -> list[str]:
        """Revert the partial changes of failed and interrupted steps, and list the rest."""

    async def delete_test_pods(self, ctx: Context, /) -> list[str]:
        """Delete the objects that an interrupted pod network check left in the cluster."""

    async def withdraw_templates(self, ctx: Context, /) -> list[str]:
        """Publish the previous template of each group whose canary has failed."""

    async def restore_groups(self, ctx: Context, /) -> list[str]:
        """Restore the settings of the machine groups, such as suspended scaling processes."""

    async def revert_all(
        self, ctx: Context, plan: Plan, view: RunState, notes: list[str], /
    ) -> str:
        """Revert all temporary changes of an aborted run, and append a message about each one to
        `notes`."""
