"""The objects that the parts of the engine share during one run."""

from __future__ import annotations

from dataclasses import dataclass

from pawl.engine.cluster_view import ClusterView
from pawl.engine.effects import Effects
from pawl.engine.guard import Guard
from pawl.engine.live import Live
from pawl.engine.run_journal import RunJournal
from pawl.engine.tools import Tools
from pawl.model.plan import Plan


@dataclass(frozen=True)
class OneRun:
    """The plan, ports and mutable state of one run."""

    plan: Plan
    tools: Tools
    guard: Guard
    record: RunJournal
    effects: Effects
    live: Live
    cluster: ClusterView
