"""The data types of the plan for moving pods off drained nodes: workloads, pod moves, groups of
nodes that are drained together (waves), and problems that affect a drain."""

from pawl.core.drain.inventory.classify import WorkloadClass
from pawl.core.drain.inventory.constraints import Method
from pawl.core.drain.inventory.dependency_graph import DependencyGraph
from pawl.core.drain.planning.obstacles import Obstacle, Resolution
from pawl.core.model.findings import Severity
from pawl.core.model.kube.facts import FrozenStruct


class Move(FrozenStruct, frozen=True, kw_only=True):
    """The planned move of one pod from the `source` node to another node.

    Attributes:
        target: A node on which the pod fits. The real scheduler may choose another.
    """

    pod: str
    workload: str
    source: str
    target: str


class WorkloadPlan(FrozenStruct, frozen=True, kw_only=True):
    """The properties of a workload and the plan for moving its pods.

    Attributes:
        tier: The workload's position in the move order, from 0.
        cycle: The workloads in its dependency cycle, if it is in one.
        moving: The number of its pods on the nodes to drain.
        max_concurrent: The number of pods that may move concurrently.
        seconds: The predicted duration of one pod's move.
        lost_pod_seconds: The capacity lost during the move, in pod-seconds.
        pod_starts: The number of pod starts that the move causes.
        dependencies: The workloads that it depends on.
    """

    key: str
    kind: WorkloadClass
    operator: str
    tier: int
    cycle: tuple[str, ...]
    replicas: int
    ready: int
    moving: int
    method: Method
    why: str
    max_concurrent: int
    seconds: float
    lost_pod_seconds: float
    pod_starts: int
    resolutions: tuple[Resolution, ...]
    budgets: tuple[str, ...]
    zones: tuple[str, ...]
    readiness: bool
    dependencies: tuple[str, ...]
    prefers_restart: bool = False
    """Whether the workload needs a rolling restart and its specification allows one."""
    has_switchover: bool = False
    """Whether the workload has a primary and replicas."""
    pinned: bool = False
    """Whether the workload's pod template sets `nodeName`, which bypasses the scheduler and the
    cordon."""


class Wave(FrozenStruct, frozen=True, kw_only=True):
    """A group of nodes that are drained together.

    Attributes:
        move_seconds: The predicted seconds for moving the pods.
        seconds: The predicted total, which adds creating the new nodes and removing the old ones.
        tiers: The groups of workloads that move one after another.
    """

    old: tuple[str, ...]
    new: tuple[str, ...]
    moves: int
    move_seconds: float
    seconds: float
    tiers: tuple[tuple[str, ...], ...]


class MovePlan(FrozenStruct, frozen=True, kw_only=True):
    """The plan for moving pods off drained nodes: the workloads and pod moves in order, and all
    problems that affect the drains."""

    workloads: tuple[WorkloadPlan, ...]
    moves: tuple[Move, ...]
    waves: tuple[Wave, ...]
    obstacles: tuple[Obstacle, ...]
    graph: DependencyGraph
    max_concurrent_starts: int
    clients: dict[str, int]
    """Workload -> the number of client pods that connect to it."""

    @property
    def seconds(self) -> float:
        return sum(w.seconds for w in self.waves)

    @property
    def lost_pod_seconds(self) -> float:
        return sum(w.lost_pod_seconds for w in self.workloads)

    @property
    def blockers(self) -> tuple[Obstacle, ...]:
        return tuple(o for o in self.obstacles if o.severity is Severity.BLOCKER)

    @property
    def permanent_obstacles(self) -> tuple[Obstacle, ...]:
        """The obstacles that would block `kubectl drain` forever."""
        return tuple(o for o in self.obstacles if o.blocks_forever)
