"""What the pages of the web UI share: the templates, and the labels of a cluster's states.

Each page consists of fragments with an ID. The browser first receives all fragments and later only
those that changed, which preserves text that the user is typing. Jinja escapes HTML, and
`escape_controls` escapes control characters that could mislead the reader.
"""

from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from jinja2 import Environment, FileSystemLoader, StrictUndefined, pass_context
from markupsafe import Markup

from pawl.core.decision.approvals import step_blocker
from pawl.core.decision.cluster_status import Kind
from pawl.core.model.durations import format_duration
from pawl.core.model.events import Approved, PlanCanceled
from pawl.core.model.page import SHARED_TEMPLATES, segments
from pawl.core.model.run_state import APPLICATION_HEALTH
from pawl.core.model.text import escape_controls
from pawl.core.scheduling.scheduling import OVERRIDE_APPROVAL
from pawl.core.scheduling.windows import format_local_time
from pawl.web.dashboard_cluster import DashboardCluster

STATUS_LABELS: dict[Kind, tuple[str, str]] = {
    "failed": ("✗", "failed"),
    "stopped": ("!", "stopped"),
    "paused": ("II", "paused"),
    "aborted": ("■", "aborted"),
    "approval": ("?", "needs approval"),
    "approved": ("!", "approved, not started"),
    "rolled-back": ("↩", "rolled back"),
    "problems": ("!", "done with problems"),
    "mixed": ("!", "mixed versions"),
    "aborting": ("■", "aborting"),
    "pausing": ("II", "pausing"),
    "starting": ("▷", "starting"),
    "running": ("▶", "running"),
    "waiting": ("○", "waiting"),
    "idle": ("\N{EN DASH}", "nothing planned"),
    "done": ("✓", "done"),
}
"""A symbol and a label for each state, so that the state is not conveyed by color alone."""
_APPROVAL_LABELS = {
    "plan": "approved the plan",
    OVERRIDE_APPROVAL: "overrode the schedule",
    APPLICATION_HEALTH: "accepted a regression",
}


class Page:
    """A page of the web UI: its rendered HTML fragments by ID, and the template that arranges them.
    The title is a fragment too, so that the tab of an open page stays current."""

    def __init__(self, title: str, template: str, parts: dict[str, str]) -> None:
        self.template = template
        self.parts = {"title": str(Markup.escape(escape_controls(f"{title} - pawl"))), **parts}


class Decision(NamedTuple):
    """An approval or a cancellation, for display."""

    by: str
    what: str
    when: str
    reason: str


def _escape_controls(value: object) -> object:
    is_text = isinstance(value, str) and not isinstance(value, Markup)
    return escape_controls(str(value)) if is_text else value


_TEMPLATES = Environment(
    loader=FileSystemLoader([Path(__file__).parent / "templates", SHARED_TEMPLATES]),
    autoescape=True,
    undefined=StrictUndefined,
    finalize=_escape_controls,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.filters["duration"] = format_duration
_TEMPLATES.filters["path"] = lambda text: quote(text, safe="")
_TEMPLATES.globals.update(status_labels=STATUS_LABELS, segments=pass_context(segments))


def render(template: str, /, **values: object) -> str:
    """Render a template from the templates directory with the given values."""
    return _TEMPLATES.get_template(template).render(values)


def cluster_values(tracked: DashboardCluster) -> dict[str, object]:
    """Return the values that every template with a cluster's messages needs."""
    return {
        "name": tracked.name,
        "with_options": tracked.with_config_option,
        "quoted": tracked.quoted,
    }


def completion_estimate(tracked: DashboardCluster) -> str:
    """Return a sentence with the predicted end of a run, or "" unless a process will execute it."""
    kind, has_process = tracked.status.kind, tracked.facts.runner.presence != "none"
    is_predictable = has_process and kind in ("approval", "starting", "running", "waiting")
    context = tracked.action_context() if is_predictable else None
    if context is None or context.forecast is None:
        return ""
    end = context.describe_end(context.forecast)
    if kind == "approval":
        return f"If approved now, done by about {end}."
    plan, view = context.plan, context.view
    remaining = (step for step in plan.steps if not view.step(step.id).done)
    if names := dict.fromkeys(s.approval for s in remaining if step_blocker(plan, s, view)):
        return f"Done by about {end}, if someone approves {' and '.join(names)} in time."
    return f"Done by about {end}."


def decisions(tracked: DashboardCluster, digest: str) -> list[Decision]:
    """Return who has approved or canceled a plan, oldest first."""
    return [
        Decision(event.by, _describe(event), format_local_time(event.at, tracked.zone), event.why)
        for event in tracked.summary.history.decisions.get(digest, ())
    ]


def _describe(event: Approved | PlanCanceled) -> str:
    if isinstance(event, PlanCanceled):
        return "canceled the plan"
    return _APPROVAL_LABELS.get(event.name, f"approved {event.name}")
