"""The objects that the parts of the engine share during one run."""

from dataclasses import dataclass

from pawl.core.engine.active_steps import ActiveSteps
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.effects import Effects
from pawl.core.engine.fence import Fence
from pawl.core.engine.run_journal import RunJournal
from pawl.core.engine.state_cache import StateCache
from pawl.core.model.plan import Plan


@dataclass(frozen=True)
class RunScope:
    """The plan, the interfaces to external systems, and the mutable state of one run."""

    plan: Plan
    ports: ClusterPorts
    fence: Fence
    record: RunJournal
    effects: Effects
    live: ActiveSteps
    cluster: StateCache
