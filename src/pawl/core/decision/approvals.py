"""Determines which approvals a run still needs, and the commands that grant them."""

from collections.abc import Collection, Iterable
from itertools import takewhile

from pawl.core.decision.rehearsal_policy import rehearsal_blocker
from pawl.core.model.actions import Finalization
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig


def approval_names(plan: Plan) -> tuple[str, ...]:
    """Return the names of the approvals that a plan has: "plan" for the plan itself, followed by
    the approval name of each point of no return."""
    return ("plan", *dict.fromkeys(s.approval for s in plan.steps if s.approval))


def plans_since_last_run(plans: Iterable[str], ran: Collection[str]) -> tuple[str, ...]:
    """Return the digests of the plans that are newer than every plan that has been run. `plans`
    lists all digests, newest first, and `ran` holds the digests of those that were run.

    A plan that was approved before an earlier upgrade ran is obsolete.
    """
    return tuple(takewhile(lambda digest: digest not in ran, plans))


def newest_approved(plans: Iterable[str], given: RunState) -> str:
    """Return the digest of the newest approved plan, or "" if no plan is approved.

    This plan runs when the operator does not name one. Newer plans without approval are ignored.
    """
    return next((digest for digest in plans if given.approved(digest, "plan")), "")


def plan_blocker(plan: Plan, view: RunState, policy: PolicyConfig) -> str | None:
    """Return a message if the plan still needs a rehearsal or approval to start, otherwise None."""
    if unrehearsed := rehearsal_blocker(plan, view, policy):
        return unrehearsed
    if "plan" not in policy.approvals or view.approved(plan.digest, "plan"):
        return None
    return f"The plan needs an approval: pawl approve {plan.digest[:12]}"


def step_blocker(plan: Plan, step: Step, view: RunState) -> str | None:
    """Return a message if the step still needs approval to start, otherwise None."""
    if not step.approval or view.approved(plan.digest, step.approval):
        return None
    return approval_request(plan, step)


def approval_request(plan: Plan, step: Step) -> str:
    """Return a message with a step's approval, its consequence and the command that grants it."""
    return f"{approval_reason(step)} To approve it: pawl approve {plan.digest[:12]} {step.approval}"


def approval_reason(step: Step) -> str:
    """Return a message with a step's approval and its consequence."""
    subject = step.approval_label or step.id
    return f"{subject} needs the approval {step.approval}. {consequence(step)}"


def stopped_for_approval(plan: Plan, view: RunState) -> bool:
    """Return whether a run's process has exited instead of waiting for the approval of a step."""
    requests = (approval_request(plan, step) for step in plan.steps if step.approval)
    return view.outcome == "paused" and any(map(view.outcome_why.startswith, requests))


def consequence(step: Step) -> str:
    """Describe what the operator accepts by approving a step."""
    if isinstance(step.action, Finalization):
        return step.action.consequence
    return f"{step.why} User impact: {step.disruption or 'none'}."


def consequences(plan: Plan) -> dict[str, str]:
    """Return the consequence of each step's approval, by approval name."""
    return {step.approval: consequence(step) for step in plan.steps if step.approval}


def missing(plan: Plan, view: RunState, policy: PolicyConfig) -> dict[str, str]:
    """Return the approvals that the run is waiting for, as a map from name to message."""
    if why := plan_blocker(plan, view, policy):
        return {"plan": why}
    done = set(view.done)
    ready = (s for s in plan.steps if s.id not in done and done.issuperset(s.after))
    return {s.approval: why for s in ready if (why := step_blocker(plan, s, view))}
