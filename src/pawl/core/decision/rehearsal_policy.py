"""Determines which parts of a plan can be rehearsed, and when a rehearsal must pass first."""

from pawl.core.model.actions import (
    FinalizeApiServer,
    PublishTemplate,
    UpgradeApiServer,
    UpgradeController,
    UpgradeControlPlaneNode,
)
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import ACCEPT_FAILURE, Verdict
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.version import Version

_ControlPlaneUpgrade = FinalizeApiServer | UpgradeApiServer | UpgradeController
FAILED_REHEARSAL = "rehearsal"
"""The `Subject.part` of the finding that a release has failed the rehearsal of an earlier plan."""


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


def _has_failed_earlier(plan: Plan) -> bool:
    failed = (Code.RELEASE_FAILED_BEFORE, FAILED_REHEARSAL)
    return any((found.code, found.about.part) == failed for found in plan.findings)


def needs_rehearsal(plan: Plan, policy: PolicyConfig) -> bool:
    """Return whether the policy, or an earlier failure, requires a rehearsal of this plan."""
    is_required = policy.require_rehearsal or _has_failed_earlier(plan)
    return is_required and bool(control_plane_hops(plan))


def has_failed_rehearsal(plan: Plan, view: RunState) -> bool:
    """Return whether the latest conclusive rehearsal of the plan or its releases has failed."""
    rehearsal = view.rehearsals.get(plan.digest)
    if rehearsal is None or rehearsal.verdict is Verdict.NOT_REHEARSED:
        return _has_failed_earlier(plan)
    return rehearsal.verdict is Verdict.FAILED


def rehearsal_blocker(plan: Plan, view: RunState, policy: PolicyConfig) -> str | None:
    """Return a message if a failed or missing rehearsal forbids approving or starting the plan.

    A run that has started is never blocked, even if the policy was enabled later.
    """
    if view.run:
        return None
    has_failed = has_failed_rehearsal(plan, view)
    if not has_failed and not policy.require_rehearsal:
        return None
    if not control_plane_hops(plan) or view.approved(plan.digest, ACCEPT_FAILURE):
        return None
    digest, rehearsal = plan.digest[:12], view.rehearsals.get(plan.digest)
    if has_failed:
        return (
            "The upgrade failed its rehearsal. Fix the findings and rehearse again, or accept "
            f"them: pawl approve {digest} {ACCEPT_FAILURE} --reason REASON"
        )
    if rehearsal is None or rehearsal.verdict is not Verdict.PASSED:
        return (
            f"The plan needs a rehearsal (policy.require_rehearsal): pawl check rehearse {digest}"
        )
    return None
