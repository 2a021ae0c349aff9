"""Dry-run a plan against a simulated copy of the cluster and list the changes it would make."""

import anyio.to_thread
import msgspec

from pawl.app.runs.selection import select_run
from pawl.core.decision.dead_workers import exclusion
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.events import RunEnded
from pawl.core.model.run_state import RunState
from pawl.core.model.similar_findings import merge_unread
from pawl.simulator.world_state import Change
lazy from pawl.simulator import dry_run


class DryRunResult(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of a dry run, its changes in order, and the invariants it would violate."""

    ended: RunEnded
    changes: tuple[Change, ...]
    violations: tuple[str, ...]


async def simulate_run(cluster: ClusterPorts, reference: str = "") -> DryRunResult:
    """Observe the cluster and run a plan against a simulated copy of it.

    `reference` selects the plan by digest, file or run ID, as in `pawl.app.run.run`.

    Raises:
        Unreachable: The dry run failed and part of the cluster state could not be read.
    """
    plan, _ = select_run(cluster.journal, reference, cluster.clock.now())
    state = await cluster.observer.observe()
    unread = exclusion(plan, RunState(), state, cluster.config.policy).apply(state).unread
    try:
        # The simulator needs its own event loop with virtual time, so it runs in a thread.
        ended, changes, broken = await anyio.to_thread.run_sync(
            dry_run.simulate_run, plan, state, cluster.config
        )
    except Refused:  # the simulator rejects hosts that are missing from the observed state
        if not unread:
            raise
    else:
        if not unread or ended.outcome != "failed":
            return DryRunResult(ended=ended, changes=changes, violations=broken)
    details = "".join(f"\n- {source}: {why}" for source, why in merge_unread(unread))
    raise Unreachable(f"a dry run needs the full cluster state, but could not read:{details}")
