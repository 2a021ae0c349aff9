"""List what a plan does on each host, for `--details` and the runbook."""

import logging
from pathlib import Path

import anyio.to_thread

from pawl.app.wiring import open_session
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.operations import HostOperations
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
lazy from pawl.simulator import operations


async def list_operations(plan: Plan, state: ClusterState, config: Config) -> HostOperations:
    """Return the operations of a plan on each host, given the cluster's state before the run."""
    if len(plan.steps) <= 1 or not any(host.ssh for host in state.hosts):
        return HostOperations()
    try:
        # The simulator needs its own event loop with virtual time, so it runs in a thread.
        return await anyio.to_thread.run_sync(operations.list_operations, plan, state, config)
    except Exception as error:  # A broken cluster that the model lacks must not block its repair.
        logging.getLogger(__name__).debug("The simulation failed.", exc_info=True)
        return HostOperations(gap=f"pawl cannot simulate this cluster: {error}")


async def observe_operations(path: Path | None, plan: Plan) -> HostOperations:
    """Observe the cluster of the pawl.yaml at `path`, and return the operations of a plan."""
    try:
        async with open_session(path) as session:
            return await list_operations(plan, await session.observer.observe(), session.config)
    except PawlError as error:
        return HostOperations(gap=str(error))
