"""State that all node drains of a run share: a cache of watched objects, the limit on concurrent
pod starts, and safety checks."""

from collections import Counter
from collections.abc import Callable

import anyio
from anyio.abc import TaskGroup

from pawl.core.drain.planning.planner import DrainPlanner
from pawl.core.drain.planning.throttle import Throttle
from pawl.core.drain.state.invariants import DrainInvariants
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.formats.workloads.collector import STATIC
from pawl.core.model.actions import NodeAction, ReplaceMachine
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import counted
from pawl.core.model.settings.pace import MIN_STARTS
from pawl.core.ports.kube import Kube
from pawl.core.ports.shared_call import SharedCall

WATCH_START_SECONDS = 1.0
"""The maximum seconds that the control loop waits for the first watch event."""
MAX_EVICTIONS_IN_FLIGHT = 32
"""The maximum number of evictions of all drains that are being checked or sent. With hundreds, the
checks wait for connections for so long that the gate has to repeat them."""


class DrainState:
    """The state that all drains of a run share.

    Args:
        busy_nodes: Returns the nodes that running steps are working on.
        skipped_nodes: Returns the nodes that the run skips without draining them.
        pause: Pauses the run with the given reason.
        recovery_seconds: Seconds that a NotReady node has to recover.
    """

    def __init__(
        self,
        plan: Plan,
        kube: Kube,
        group: TaskGroup,
        *,
        busy_nodes: Callable[[], frozenset[str]],
        skipped_nodes: Callable[[], set[str]],
        pause: Callable[[str], None],
        recovery_seconds: float,
    ) -> None:
        self.pace = plan.pace
        self.cache = WatchCache(kube)
        self.invariants = DrainInvariants(
            self.cache,
            group,
            busy_nodes=busy_nodes,
            leaving_nodes=self._leaving_nodes,
            skipped_nodes=skipped_nodes,
            pause=pause,
            recovery_seconds=recovery_seconds,
        )
        self.throttle = Throttle(MIN_STARTS)
        self.planning: SharedCall[tuple[Workloads, DrainPlanner | None]] = SharedCall(rests=True)
        """Reads and analyzes the workloads, which takes seconds in a large cluster."""
        self.evictions = anyio.Semaphore(MAX_EVICTIONS_IN_FLIGHT, fast_acquire=True)
        self.in_use: Counter[str] = Counter()
        """Maps each PDB that pawl has temporarily changed to the number of drains that
        need the change."""
        self.restarting: set[str] = set()
        """The UIDs of the pods that a rolling restart is replacing."""
        self.missing_pods: dict[str, str] = {}
        """The drained node of each workload whose custom controller has not replaced a pod."""
        self.storage_checked: set[str] = set()
        """The nodes whose steps have passed the wait for replicated storage."""
        self.changes_lock = anyio.Lock()
        """The lock that a drain holds from making a temporary change to a PDB until it
        has read the change back, so that no other drain reverts it in between."""
        self.reasserted: set[tuple[str, str]] = set()
        """The cordons and load balancer drains that pawl has reapplied after another client
        reverted them, as (node or host, kind) pairs."""
        self._plan, self._group = plan, group
        self.busy_nodes = busy_nodes
        self._nodes_to_remove = {
            s.action.node
            for s in plan.steps
            if isinstance(s.action, ReplaceMachine) and s.action.surge
        }
        self._limit_is_set = False

    async def begin(self) -> None:
        """Start the watches, which stay open until the run ends."""
        await self.cache.begin(self._group)

    async def capacity_blocker(self, step: Step, state: ClusterState) -> str | None:
        """Return why a step cannot drain its node in addition to the nodes in progress, or None.

        The pods of all these nodes must fit on the other nodes of the same pool and zone, because
        node selectors, zonal volumes and spread constraints often keep pods there. A single node
        can always be drained, and a node that is replaced has a successor for its pods.
        """
        node = state.node(step.action.node)
        if (
            not step.slot
            or node is None
            or node.unschedulable
            or node.name in self._nodes_to_remove
        ):
            return None
        pool = state.pool_of(node)
        peers = {n.name for n in state.nodes if n.zone == node.zone and state.pool_of(n) == pool}
        draining = (peers & self.busy_nodes()) - {node.name}
        if not draining:
            return None
        # The nodes in progress may not have started the watches yet, or may be past their drain.
        with anyio.move_on_after(WATCH_START_SECONDS):
            await self.begin()
        if why := self.cache.incomplete_reason:
            return f"The next node waits, because the spare capacity is unknown: {why}."
        if self.invariants.capacity.shortage({node.name, *draining}, among=peers):
            return (
                "The next node waits, because its pool and zone lack the spare capacity to drain "
                f"more than {counted(len(draining), 'node')} at once."
            )
        return None

    def _leaving_nodes(self) -> set[str]:
        """Return the nodes that will be removed and whose pods must therefore fit on the other
        existing nodes.

        These are the nodes that have a successor and are being drained. The pods of other nodes can
        wait for their node or its replacement. The set is empty during a rolling restart, which
        counts a pod and its replacement.
        """
        if self.restarting or not self._nodes_to_remove:
            return set()
        nodes = self.cache.nodes
        busy = self._nodes_to_remove & self.busy_nodes()
        return {name for name in busy if name in nodes and nodes[name].unschedulable}

    def cap(self, facts: Workloads) -> None:
        """Set the limit on concurrent pod starts from the number of pods that the plan moves.

        The limit is set once per run, so that it does not shrink as pods are moved.
        """
        if self._limit_is_set:
            return
        self._limit_is_set = True
        nodes = {
            s.action.node
            for s in self._plan.steps
            if isinstance(s.action, ReplaceMachine | NodeAction)
        }
        kinds = {c.key: c.kind for c in facts.controllers}
        moves = sum(
            p.node in nodes and not p.finished and kinds.get(p.owner) not in ("DaemonSet", STATIC)
            for p in facts.pods
        )
        self.throttle = Throttle(self.pace.starts(moves))
