"""Determine which operator actions the web UI offers for a cluster, and describe their effects.

Each button has a description of what will happen and when, because an on-call operator may have
little context.
"""

from __future__ import annotations

import msgspec

from pawl.core.decision.cluster_status import COMPLETED, ClusterStatus
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.forecast import Forecast
from pawl.core.scheduling.windows import DAY, FOREVER, format_time_short

IMMEDIATE_SECONDS = 60.0
"""A run that starts within this many seconds is described as starting immediately."""


class ActionContext(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a cluster that determines which operator actions are available.

    Attributes:
        plan: The current plan.
        view: The state of the plan's run.
        forecast: The predicted start and end of the run, or None if unknown.
        alive: Whether a process is executing the run.
        launched: Whether a process is waiting to start the run.
    """

    plan: Plan
    view: RunState
    status: ClusterStatus
    now: float
    zone: str = "UTC"
    forecast: Forecast | None = None
    alive: bool = False
    launched: bool = False

    @property
    def timing(self) -> str | None:
        """Describe when the run starts and ends, or return None if that is unknown.

        Example: "starts immediately, done by about 22:00 CET; it must stop by 23:00 CET".
        """
        forecast = self.forecast
        if forecast is None:
            return None
        begins, ends, closes, resumes = (
            format_time_short(moment, self.now, self.zone) if moment and moment < FOREVER else ""
            for moment in (
                forecast.starts_at,
                forecast.ends_at,
                forecast.window_end,
                forecast.resumes_at,
            )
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


ABORT = ActionButton(
    action="abort",
    label="Abort and revert temporary changes",
    description="This ends the run permanently, uncordons nodes and returns API servers to the "
    "load balancer. Upgraded components are not rolled back.",
    reason_label="Reason for aborting",
    reason_required=True,
)


def action_buttons(context: ActionContext) -> tuple[ActionButton, ...]:
    """Return the operator actions that are currently available, most likely action first."""
    if context.status.kind in (*COMPLETED, "idle"):
        return ()
    if isinstance(context.plan, ForeignPlan) and not context.alive:
        return (ABORT,) if context.view.run else ()
    buttons = (
        [_pause_button(context)]
        if context.alive and not context.view.paused
        else _start_buttons(context)
    )
    return (*buttons, ABORT) if context.view.run else tuple(buttons)


def acceptance_buttons(view: RunState) -> tuple[ActionButton, ...]:
    """Return the button that accepts the regressions for which a run is paused, if any."""
    accepted = view.accepted_regressions
    subjects = [name for name, healthy in view.regressions.items() if accepted.get(name) != healthy]
    button = ActionButton(
        action="accept",
        label="Accept the regression",
        description=f"The run no longer waits for {abbreviate(subjects)}. Resume it afterward. The "
        "report still lists any outage.",
        reason_label="Reason for accepting",
        reason_required=True,
    )
    return (button,) if subjects else ()


def describe_approval(context: ActionContext) -> str:
    """Describe whether and when the run will start after the plan is approved."""
    if context.alive or context.launched:
        return f"A pawl process is waiting for this approval. {describe_start(context)}"
    return "Approving does not start the run. You must start it afterward."


def describe_start(context: ActionContext) -> str:
    """Describe when a run that is launched now will start and finish."""
    if context.timing:
        return f"The run {context.timing}."
    return "The run waits for a maintenance window that is long enough."


def _pause_button(context: ActionContext) -> ActionButton:
    running_steps = ", ".join(context.view.running)
    prefix = f"pawl finishes {running_steps} first. After that, no" if running_steps else "No"
    return ActionButton(
        action="pause",
        label="Pause at the next safe point",
        description=f"{prefix} step starts until you resume the run. Pausing has no user impact.",
        reason_label="Reason",
    )


def _start_buttons(context: ActionContext) -> list[ActionButton]:
    """Return the actions that start or resume a run that no process is executing."""
    buttons = []
    stopped = bool(context.view.paused) or context.view.outcome == "failed"
    if context.launched and not context.view.run:
        pass  # A process is already waiting for the maintenance window or an approval.
    elif stopped:
        done = sum(context.view.step(step.id).done for step in context.plan.steps)
        next_step = next((p.id for p in context.plan.steps if not context.view.step(p.id).done), "")
        buttons.append(
            ActionButton(
                action="resume",
                label="Resume",
                description=f"Fix the cause first. The run resumes with {next_step}, after {done} "
                f"of {len(context.plan.steps)} steps, and retries failed steps.",
            )
        )
    elif context.view.run and context.status.kind == "waiting":
        pass  # A waiting process or a cron job resumes the run.
    elif "plan" not in context.status.pending_approvals:
        buttons.append(
            ActionButton(
                action="run",
                label="Start",
                description=f"No process is running yet. {describe_start(context)}",
            )
        )
    outside_window = (
        context.forecast is None or context.forecast.starts_at > context.now + IMMEDIATE_SECONDS
    )
    can_start = context.status.kind in ("waiting", "stopped") and not (
        stopped or context.view.aborted
    )
    if can_start and outside_window:
        buttons.append(
            ActionButton(
                action="run-now",
                label="Run now",
                description="The run starts immediately and ignores maintenance windows and "
                "freezes until it ends.",
                reason_label="Reason for overriding the schedule",
                reason_required=True,
            )
        )
    return buttons
