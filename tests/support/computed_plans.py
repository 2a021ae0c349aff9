"""Computes a plan from a cluster state, with only the inputs and lookups that a test provides."""

from typing import Any

from pawl.app.planning.goal import Goal
from pawl.app.planning.passes import Lookups, PlanInputs, compute_plan
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config


async def computed_plan(goal: Goal, config: Config, state: ClusterState, **fields: Any) -> Plan:
    """Return the sealed plan. `fields` are those of `PlanInputs` and `Lookups`."""
    lookups = Lookups(**{n: fields.pop(n) for n in Lookups.__struct_fields__ if n in fields})
    inputs = PlanInputs(config=config, state=state, **fields)
    return (await compute_plan(goal, inputs, lookups)).with_digest()
