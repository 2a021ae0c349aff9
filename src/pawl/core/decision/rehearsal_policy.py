"""Determines which parts of a plan can be rehearsed, and enforces `policy.require_rehearsal`."""

from pawl.core.model.actions import (
    FinalizeApiServer,
    PublishTemplate,
    UpgradeApiServer,
    UpgradeController,
    UpgradeControlPlaneNode,
)
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import ACCEPT_FAILURE, Verdict
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.version import Version

_ControlPlaneUpgrade = FinalizeApiServer | UpgradeApiServer | UpgradeController


def control_plane_hops(plan: Plan) -> dict[str, str]:
    """Return the releases to which a plan upgrades the control plane, in order.

    Each release maps to the minor version that its API servers emulate at first, or to "".
    Downgrades are omitted, because a rehearsal must never delay the recovery from a bad release.
    """
    hops: dict[str, str] = {}
    for action in (step.action for step in plan.steps):
        for part in action.changes if isinstance(action, UpgradeControlPlaneNode) else (action,):
            if isinstance(part, _ControlPlaneUpgrade) and (
                Version.parse(part.source or part.target) <= Version.parse(part.target)
            ):
                hops.setdefault(part.target, part.emulate)
        if (
            isinstance(action, PublishTemplate)
            and action.role == "control-plane"
            and Version.parse(action.source or action.target) < Version.parse(action.target)
        ):
            hops.setdefault(action.target, "")
    return {} if plan.is_rollback else hops


def needs_rehearsal(plan: Plan, policy: PolicyConfig) -> bool:
    """Return whether the policy requires a rehearsal of this plan."""
    return policy.require_rehearsal and bool(control_plane_hops(plan))


def rehearsal_blocker(plan: Plan, view: RunState, policy: PolicyConfig) -> str | None:
    """Return a message if the policy forbids approving or starting the plan, otherwise None.

    A run that has started is never blocked, even if the policy was enabled later.
    """
    if view.run or not needs_rehearsal(plan, policy):
        return None
    digest, rehearsal = plan.digest[:12], view.rehearsals.get(plan.digest)
    if rehearsal is None or rehearsal.verdict is Verdict.NOT_REHEARSED:
        return (
            f"The plan needs a rehearsal (policy.require_rehearsal): pawl check rehearse {digest}"
        )
    if rehearsal.verdict is Verdict.PASSED or view.approved(plan.digest, ACCEPT_FAILURE):
        return None
    return (
        "The plan failed its rehearsal (policy.require_rehearsal). Fix the findings and rehearse "
        f"again, or accept them: pawl approve {digest} {ACCEPT_FAILURE} --reason REASON"
    )
