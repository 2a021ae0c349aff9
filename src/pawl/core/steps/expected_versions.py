"""Confirm that the components run the versions that a soak or an approval expects."""

import msgspec

from pawl.core.decision import gate_condition
from pawl.core.engine.context import Context
from pawl.core.model.actions.checkpoints import Gate
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.ports.observer import StatePart
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS

VERSION_PARTS: frozenset[StatePart] = frozenset({"etcd", "api", "nodes"})
"""The parts of the cluster state that pawl reads to confirm that components run the expected
versions at a soak or approval step."""


async def require_condition(action: Gate, ctx: Context) -> str:
    """Check that the components run the versions that the plan expects at a soak or approval step,
    and raise an error if they do not. Return a description of the expected state for the
    journal."""
    if action.condition is None:
        return ""
    hosts = tuple(name for name in action.condition.new if name not in ctx.quarantined)
    guards = msgspec.structs.replace(action.condition, new=hosts)
    if not hosts and not guards.held_back:
        return ""
    state = await ctx.observe(parts=VERSION_PARTS)
    if unknown := gate_condition.unknown_version_message(guards, state):
        raise Temporary(f"{unknown} This step cannot continue without it.", CHECK_INTERVAL_SECONDS)
    if violation := gate_condition.unmet_reason(guards, state):
        raise StepFailed(
            f"{violation} The cluster was changed outside pawl: at this step, the plan expects "
            f"that {gate_condition.describe_condition(guards)}. Create a new plan."
        )
    return f", while {gate_condition.describe_condition(guards)}"
