"""Plans the step that checks the spread of replicas after the last drain."""

from pawl.core.model.actions import CheckSpread
from pawl.core.planning.draft import Draft

STEP_ID = "verify/spread-replicas"


def plan_spread(draft: Draft) -> None:
    """Add the step if the drains move pods of a workload that runs on several nodes.

    That depends on where pods run, so the verification of a stored plan follows that plan.
    """
    before = draft.moves.spread if draft.moves else ()
    is_needed = STEP_ID in draft.stored_steps if draft.stored_steps else bool(before)
    if is_needed and any(step.action.node for step in draft.steps):
        draft.add(
            STEP_ID,
            CheckSpread(before=before),
            phase="verify",
            why="Reports the replicas that the drains have gathered on fewer nodes or zones.",
        )
