"""Determine which operator actions the web UI offers for a cluster, and describe their effects.

Each button has a description of what will happen and when, because an on-call operator may have
little context.
"""

from __future__ import annotations

import msgspec

from pawl.fleet.decide import Answer, Wait
from pawl.model.plan import Plan
from pawl.rules.forecast import Forecast
from pawl.rules.run_view import RunView
from pawl.rules.standing import Standing
from pawl.rules.windows import DAY, FOREVER, near

SOON = 60.0
"""A run that starts within this many seconds is described as starting immediately."""


def held(campaign: Answer | None, standing: Standing) -> str:
    """Return the reason why the scheduler is delaying a cluster that has not started, or "". A
    missing approval does not count as a delay."""
    is_delayed = isinstance(campaign, Wait) and not standing.run and campaign.why != standing.why
    return campaign.why if is_delayed and campaign else ""


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a cluster that determines which operator actions are available.

    Attributes:
        plan: The current plan.
        view: The state of the plan's run.
        when: The predicted start and end of the run, or None if unknown.
        alive: Whether a process is executing the run.
        launched: Whether a process is waiting to start the run.
        campaign: The scheduler's decision for the cluster.
        starts: Whether this server or a fleet worker starts the runs that the scheduler allows.
        workers: Whether the fleet has workers, which resume started runs automatically.
    """

    plan: Plan
    view: RunView
    standing: Standing
    now: float
    zone: str = "UTC"
    when: Forecast | None = None
    alive: bool = False
    launched: bool = False
    campaign: Answer | None = None
    starts: bool = False
    workers: bool = False

    @property
    def times(self) -> str:
        """Describe when the run starts and ends, or return "" if that is unknown.

        Example: "starts immediately, done by about 22:00 CET; it must stop by 23:00 CET".
        """
        when = self.when
        if when is None or held(self.campaign, self.standing):
            return ""
        begins, ends, closes, resumes = (
            near(moment, self.now, self.zone) if moment and moment < FOREVER else ""
            for moment in (when.begins, when.ends, when.closes, when.again)
        )
        begins = "immediately" if when.begins < self.now + SOON else begins
        start_text = f"{'resumes' if self.view.run else 'starts'} {begins}"
        if resumes:
            return (
                f"{start_text}, must stop by {closes}, and resumes {resumes}, done by about {ends}"
            )
        stops = f"; it must stop by {closes}" if when.closes < when.ends + DAY else ""
        return f"{start_text}, done by about {ends}{stops}"


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """A button for an operator action in the web UI.

    Attributes:
        order: The name of the action in the URL.
        label: The text on the button.
        follows: A description of what the action does.
        reason: The label of the input field for a reason, or "" if there is no such field.
        needed: Whether the operator must enter a reason.
    """

    order: str
    label: str
    follows: str
    reason: str = ""
    needed: bool = False


def offers(s: Situation) -> tuple[Offer, ...]:
    """Return the operator actions that are currently available, most likely action first."""
    if s.standing.kind in ("done", "idle"):
        return ()
    buttons = [_pause(s)] if s.alive and not s.view.paused else _starts(s)
    return (*buttons, _abort(s)) if s.view.run else tuple(buttons)


def after_approval(s: Situation) -> str:
    """Describe whether and when the run will start after the plan is approved."""
    if s.alive or s.launched:
        return f"A pawl process is waiting for this approval. {after_start(s)}"
    if why := held(s.campaign, s.standing):
        begins = "it starts automatically" if s.starts else "`pawl fleet run` starts it"
        return f"The run will not start yet. {why} After that, {begins}."
    if s.campaign is not None and s.starts:
        return f"The upgrade starts automatically. {after_start(s)}"
    return "Approving does not start the run. You must start it afterward."


def after_start(s: Situation) -> str:
    """Describe when a run that is launched now will start and finish."""
    if s.times:
        return f"The run {s.times}."
    return "The run waits for a maintenance window that is long enough."


def _pause(s: Situation) -> Offer:
    running_steps = ", ".join(s.view.running)
    prefix = f"pawl finishes {running_steps} first. After that, no" if running_steps else "No"
    return Offer(
        order="pause",
        label="Pause at the next safe point",
        follows=f"{prefix} step starts until you resume the run. Pausing has no user impact.",
        reason="Reason",
    )


def _starts(s: Situation) -> list[Offer]:
    """Return the actions that start or resume a run that no process is executing."""
    buttons = []
    outcomes = ("failed", "interrupted") if s.workers else ("failed",)
    stopped = bool(s.view.paused) or s.view.outcome in outcomes
    if s.launched and not s.view.run:
        pass  # A process is already waiting for the maintenance window or an approval.
    elif stopped:
        done = sum(s.view.step(step.id).done for step in s.plan.steps)
        next_step = next((p.id for p in s.plan.steps if not s.view.step(p.id).done), "")
        buttons.append(
            Offer(
                order="resume",
                label="Resume",
                follows=f"Fix the cause first. The run resumes with {next_step}, after {done} of "
                f"{len(s.plan.steps)} steps, and retries failed steps.",
            )
        )
    elif s.workers or (s.view.run and s.standing.kind == "waiting"):
        pass  # A worker, a waiting process or a cron job starts or resumes the run.
    elif "plan" not in s.standing.asks and not (isinstance(s.campaign, Wait) and not s.view.run):
        buttons.append(
            Offer(
                order="run", label="Start", follows=f"No process is running yet. {after_start(s)}"
            )
        )
    waits_for_scheduler = s.standing.kind == "waiting" and (
        s.workers or isinstance(s.campaign, Wait)
    )
    outside_window = s.when is None or s.when.begins > s.now + SOON
    can_start = s.standing.kind in ("waiting", "stopped") and not (stopped or s.view.aborted)
    if waits_for_scheduler or (can_start and outside_window):
        buttons.append(
            Offer(
                order="run-now",
                label="Run now",
                follows="The run starts immediately and ignores maintenance windows, freezes and "
                "waves until it ends.",
                reason="Reason for overriding the schedule",
                needed=True,
            )
        )
    return buttons


def _abort(s: Situation) -> Offer:
    return Offer(
        order="abort",
        label="Abort and revert temporary changes",
        follows="This ends the run permanently, uncordons nodes and returns API servers to the "
        "load balancer. Upgraded components are not rolled back.",
        reason="Reason for aborting",
        needed=True,
    )
