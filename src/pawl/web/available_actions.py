"""Describe the actions that a cluster's state offers, for the buttons of the web UI.

Each button has a description of what will happen and when, because an on-call operator may have
little context.
"""

import msgspec

from pawl.core.decision.cluster_status import Action
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import GATES, RunState
from pawl.core.model.typed_text import is_operator
from pawl.core.scheduling.forecast import Forecast
from pawl.core.scheduling.windows import DAY, FOREVER, format_time_short

IMMEDIATE_SECONDS = 60.0
"""A run that starts within this many seconds is described as starting immediately."""
NEEDS_REASON: dict[Action, str] = {
    "run-now": "Reason for overriding the schedule",
    "accept": "Reason for accepting",
    "abort": "Reason for aborting",
    "cancel": "Reason for canceling",
}
"""The actions that require a reason, with the label of its field."""


class ActionContext(msgspec.Struct, frozen=True, kw_only=True):
    """What the descriptions of a plan's actions depend on.

    Attributes:
        view: The state of the plan's run.
        forecast: The predicted start and end of the run, or None if unknown.
    """

    plan: Plan
    view: RunState
    now: float
    zone: str = "UTC"
    forecast: Forecast | None = None

    def describe_end(self, forecast: Forecast) -> str:
        """Format a run's end, such as "22:00 CET" or "22:00 CET (possibly 22:40 CET)"."""
        likely, latest = (
            format_time_short(moment, self.now, self.zone)
            for moment in (forecast.ends_at, forecast.latest_end or forecast.ends_at)
        )
        return likely if latest == likely else f"{likely} (possibly {latest})"

    @property
    def timing(self) -> str | None:
        """Describe when the run starts and ends, or return None if that is unknown.

        Example: "starts immediately, done by about 22:00 CET; it must stop by 23:00 CET".
        """
        forecast = self.forecast
        if forecast is None:
            return None
        ends = self.describe_end(forecast)
        begins, closes, resumes = (
            format_time_short(moment, self.now, self.zone) if moment and moment < FOREVER else ""
            for moment in (forecast.starts_at, forecast.window_end, forecast.resumes_at)
        )
        begins = "immediately" if forecast.starts_at < self.now + IMMEDIATE_SECONDS else begins
        start_text = f"{'resumes' if self.view.run else 'starts'} {begins}"
        if resumes:
            return (
                f"{start_text}, must stop by {closes}, resumes {resumes}, and is done by about "
                f"{ends}"
            )
        stops = (
            f"; it must stop by {closes}" if forecast.window_end < forecast.ends_at + DAY else ""
        )
        return f"{start_text}, done by about {ends}{stops}"


class ActionButton(msgspec.Struct, frozen=True, kw_only=True):
    """A button for an operator action in the web UI.

    Attributes:
        action: The name of the action in the URL.
        label: The text on the button.
        description: A description of what the action does.
        reason_label: The label of the input field for a reason, or "" if there is no such field.
        reason_required: Whether the operator must enter a reason.
    """

    action: str
    label: str
    description: str
    reason_label: str = ""
    reason_required: bool = False


def action_button(action: Action, context: ActionContext) -> ActionButton:
    """Return the button for one of the actions in `ClusterStatus.actions`."""
    label, description = _describe(action, context)
    return ActionButton(
        action=action,
        label=label,
        description=description,
        reason_label=NEEDS_REASON.get(action, "Reason" if action == "pause" else ""),
        reason_required=action in NEEDS_REASON,
    )


def describe_start(context: ActionContext) -> str:
    """Describe when a run that is launched now will start and finish."""
    if context.timing:
        return f"The run {context.timing}."
    return "The run waits for a maintenance window that is long enough."


def _describe(action: Action, context: ActionContext) -> tuple[str, str]:
    """Return the label and the description of an action."""
    plan, view = context.plan, context.view
    match action:
        case "run":
            label = "Continue" if view.run else "Start"
            return f"{label} the rollback" if plan.is_rollback else label, describe_start(context)
        case "run-now":
            return "Run now", (
                "The run starts immediately and ignores maintenance windows and freezes until it "
                "ends."
            )
        case "pause":
            return "Pause at the next safe point", (
                "No new step starts. A step in progress stops where that is safe, and continues "
                "when you resume the run. Pausing has no user impact."
            )
        case "resume":
            remaining = [step.id for step in plan.steps if not view.step(step.id).done]
            step = f' with "{plan.title_of(remaining[0])}"' if remaining else ""
            done = f"{len(plan.steps) - len(remaining)} of {len(plan.steps)} steps"
            has_fault = view.outcome == "failed" or not is_operator(view.paused_by or "pawl")
            advice = "Fix the cause first. " if has_fault else ""
            if view.paused_by == GATES and not view.unaccepted_regressions:
                advice = "This accepts the result of the metric checks. "
            return "Resume", f"{advice}The run resumes{step}, after {done}."
        case "accept":
            return "Accept the regression", (
                f"The run no longer waits for {abbreviate(view.unaccepted_regressions)}. Resume it "
                "afterward. The report still lists any outage."
            )
        case "abort":
            return "Abort and revert temporary changes", (
                "This ends the run permanently, uncordons nodes and returns API servers to the "
                "load balancer. Components that it has changed keep their new versions."
            )
        case "cancel":
            return f"Cancel the {'rollback' if plan.is_rollback else 'plan'}", (
                "Nothing has changed yet. The plan loses its approvals, and a process that waits "
                "to start it exits."
            )
