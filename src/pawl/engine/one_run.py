"""The objects that the parts of the engine share during one run."""

from __future__ import annotations

from dataclasses import dataclass

from pawl.engine.cluster_view import StateCache
from pawl.engine.effects import Effects
from pawl.engine.guard import Fence
from pawl.engine.live import ActiveSteps
from pawl.engine.run_journal import RunJournal
from pawl.engine.tools import ClusterPorts
from pawl.model.plan import Plan


@dataclass(frozen=True)
class RunScope:
    """The plan, ports and mutable state of one run."""

    plan: Plan
    tools: ClusterPorts
    fence: Fence
    record: RunJournal
    effects: Effects
    live: ActiveSteps
    cluster: StateCache
