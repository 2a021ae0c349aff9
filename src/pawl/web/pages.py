"""Render the three pages of the web UI: the fleet overview, a cluster's run, and a plan to approve.

Each page consists of fragments with an ID. The browser first receives all fragments and later only
those that changed, which preserves text that the user is typing. Jinja escapes HTML, and
`escape_controls` escapes control characters that could mislead the reader.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from urllib.parse import quote

import msgspec
from jinja2 import Environment, FileSystemLoader, StrictUndefined, pass_context
from jinja2.runtime import Context
from markupsafe import Markup
from msgspec.structs import replace

from pawl.core.decision import approvals
from pawl.core.decision.cluster_status import KINDS, NEEDS_OPERATOR, ClusterStatus, Kind
from pawl.core.decision.run_notifications import alert_for
from pawl.core.model.actions import PointOfNoReturn
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import counted
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import escape_controls
from pawl.core.planning.render import describe_target
from pawl.core.report.plan_comparison import compare
from pawl.core.scheduling.predict import wall_seconds
from pawl.core.scheduling.windows import format_time_short
from pawl.fleet.scheduler import Wait
from pawl.output.suggested import with_user_options
from pawl.web.access import Permissions
from pawl.web.available_actions import (
    ActionContext,
    action_buttons,
    describe_approval,
    describe_start,
)
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster

PAGE_SIZE = 50
"""Number of clusters per page of the overview. A thousand rows would be half a megabyte."""
UPCOMING_STEPS = 4
STATUS_LABELS: dict[Kind, tuple[str, str]] = {
    "failed": ("✗", "failed"),
    "stopped": ("!", "stopped"),
    "paused": ("‖", "paused"),
    "approval": ("?", "needs approval"),
    "running": ("▶", "running"),
    "waiting": ("◦", "waiting"),
    "idle": ("·", "nothing planned"),
    "done": ("✓", "done"),
}
"""A symbol and a label for each cluster status, so that the status is not conveyed by color
alone."""


class Page(msgspec.Struct, frozen=True, kw_only=True):
    """A page of the web UI: its rendered HTML fragments by ID, and the template that arranges
    them."""

    title: str
    template: str
    parts: dict[str, str]


class ClusterFilter(msgspec.Struct, frozen=True, kw_only=True):
    """The filter and pagination settings of the fleet overview.

    Attributes:
        only: "needs" to show only clusters that need operator action.
        wave: The name of the wave to show, or "" for all.
        named: A substring of the cluster name.
        first: The index of the first cluster to show.
    """

    only: str = ""
    wave: str = ""
    named: str = ""
    first: int = 0


@pass_context
def _finalize_value(context: Context, value: object) -> object:
    """Escape the control characters in a template value, and add the cluster's options, such as
    --config, to each pawl command in it."""
    if not isinstance(value, str) or isinstance(value, Markup):
        return value
    return escape_controls(with_user_options(value, context.get("given", {})))


_TEMPLATES = Environment(
    loader=FileSystemLoader(Path(__file__).parent / "templates"),
    autoescape=True,
    undefined=StrictUndefined,
    finalize=_finalize_value,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.filters["duration"] = format_duration
_TEMPLATES.filters["path"] = lambda text: quote(text, safe="")
_TEMPLATES.globals.update(words=STATUS_LABELS, needs_you=NEEDS_OPERATOR)


def render(template: str, /, **values: object) -> str:
    """Render a template from the templates directory with the given values."""
    return _TEMPLATES.get_template(template).render(values)


def fleet_page(board: Dashboard, choice: ClusterFilter) -> Page:
    """Render the fleet overview, listing the clusters that need attention first."""
    rows = board.rows(choice.only, choice.named, choice.wave)
    counts = Counter(c.standing.kind for c in board.clusters.values())
    needs = sum(counts[k] for k in NEEDS_OPERATOR)
    title = f"{counted(needs, 'cluster', 'need')} attention" if needs else "No action needed"
    now = time.time()
    visible = rows[choice.first : choice.first + PAGE_SIZE]
    lines = [
        _row(c.name, c.standing, board.why(c.name), _completion_estimate(board, c, now))
        for c in visible
    ]
    return Page(
        title=f"{title} - pawl",
        template="fleet.html",
        parts={
            "totals": render(
                "totals.html",
                title=title,
                totals=[(STATUS_LABELS[k], counts[k]) for k in KINDS if counts[k]],
                waves=board.progress(),
                choice=choice,
                mistake=board.config_error,
            ),
            **{f"row-{n}": lines[n] if n < len(lines) else "" for n in range(PAGE_SIZE)},
            "more": render(
                "pagination.html",
                choice=choice,
                found=len(rows),
                size=PAGE_SIZE,
                rest=max(0, len(rows) - choice.first - PAGE_SIZE),
            ),
        },
    )


@lru_cache(maxsize=4096)
def _row(name: str, standing: ClusterStatus, why: str, when: str) -> str:
    return render("row.html", name=name, s=standing, why=why, when=when)


def action_context(
    board: Dashboard, tracked: DashboardCluster, *, launched: bool
) -> ActionContext | None:
    """Return the state that determines a cluster's available actions, or None if it has no pending
    plan."""
    now, workers = time.time(), bool(tracked.session.config.store)
    pending = tracked.pending_plan(now)
    if pending is None or tracked.config_error:
        return None
    plan, view = pending
    return ActionContext(
        plan=plan,
        view=view,
        standing=tracked.standing,
        now=now,
        zone=tracked.zone,
        when=tracked.forecast(now),
        alive=tracked.alive,
        launched=launched,
        decision=board.decision(tracked.name),
        starts=board.starts_runs or workers,
        workers=workers,
    )


def cluster_page(
    board: Dashboard, tracked: DashboardCluster, rights: Permissions, *, launched: bool
) -> Page:
    """Render a cluster's page: the current and upcoming steps, the user impact and the rollback
    path."""
    view = tracked.full_run_state()
    plan = tracked.summary.plan(view.plan) if view.plan else None
    steps: tuple[Step, ...] = plan.steps if plan else ()
    done = [s for s in steps if view.step(s.id).done]
    running = [s for s in steps if view.step(s.id).running]
    context, lanes = action_context(board, tracked, launched=launched), tracked.noticed.lanes
    update, is_finished = alert_for(tracked.standing, view), not tracked.standing.steps
    planned = context.plan if context else plan
    values = {
        "given": {"--config": str(tracked.path)},
        "name": tracked.name,
        "standing": tracked.standing,
        "resumes": view.resumes,
        "why": board.why(tracked.name),
        "when": _completion_estimate(board, tracked, time.time()),
        "goal": describe_target(planned) if planned else "",
        "running": running,
        "coming": [s for s in steps if s not in done and s not in running][:UPCOMING_STEPS],
        "back": done[-1].exit if done and not is_finished else None,
        "over": is_finished,
        "newer": tracked.newer_plan if context else "",
        "lanes": sorted(lanes.items()),
        "sent": sum(lane.requests for lane in lanes.values()),
        "failed": sum(lane.failed for lane in lanes.values()),
        "slowest": max((lane.worst_ms for lane in lanes.values()), default=0.0),
        "offers": action_buttons(context) if context and rights.operate else (),
        "launched": launched,
        "alive": tracked.alive,
        "command": update.command if update else "",
    }
    return Page(
        title=f"{tracked.name}: {STATUS_LABELS[tracked.standing.kind][1]} - pawl",
        template="cluster.html",
        parts={
            "now": render("status.html", **values),
            "orders": render("actions.html", **values),
            "steps": render("steps.html", **values),
            "noticed": render("user_impact.html", **values),
            "lines": render(
                "run_log.html", lines=tracked.log_lines(), zone=tracked.zone, given=values["given"]
            ),
        },
    )


def plan_page(
    board: Dashboard,
    tracked: DashboardCluster,
    shown_plan: Plan,
    rights: Permissions,
    *,
    launched: bool,
) -> Page:
    """Render a plan for approval, with its timing, user impact and points of no return."""
    context = action_context(board, tracked, launched=launched)
    if context is not None and context.plan.digest != shown_plan.digest:
        context = None
    impacts = Counter(s.disruption for s in shown_plan.steps if s.disruption not in ("", "none"))
    comparison, doubt = compare(shown_plan, board.landed(shown_plan)), tracked.acceptable_blocker()
    times = context.times if context else ""
    if context and not times:  # The scheduler is delaying the run.
        scheduled = replace(
            context, when=board.scheduled_forecast(tracked.name), decision=None
        ).times
        times = scheduled and f"{scheduled}, if the preceding upgrades finish as predicted"
    approval_effect = describe_approval(context) if context else ""
    if replaces := shown_plan.digest == tracked.newer_plan:
        approved = tracked.standing.plan[:8]
        approval_effect = f"Once approved, this plan replaces the approved plan {approved}."
    startable = context and not (launched or context.alive or isinstance(context.decision, Wait))
    irreversible = [
        (number, s.action)
        for number, s in enumerate(shown_plan.steps, 1)
        if isinstance(s.action, PointOfNoReturn)
    ]
    values = {
        "given": {"--config": str(tracked.path)},
        "name": tracked.name,
        "plan": shown_plan,
        "goal": describe_target(shown_plan),
        "seconds": wall_seconds(shown_plan.steps),
        "times": times,
        "current": replaces or shown_plan.digest == tracked.standing.plan,
        "asks": ("plan",) if replaces else tracked.standing.asks if context else (),
        "doubt": doubt if doubt and doubt.plan == shown_plan.digest and not context else None,
        "disruptions": sorted(impacts.items(), key=lambda d: d[0].startswith("none")),
        "final": irreversible,
        "stops": approvals.approval_names(shown_plan)[1:],
        "loses": {action.approval: action.loses for _, action in irreversible},
        "findings": _merge_findings(shown_plan.findings),
        "likeness": comparison,
        "new": _merge_findings(comparison.findings),
        "rights": rights,
        "follows": approval_effect,
        "starts": describe_start(context) if context and startable else "",
    }
    return Page(
        title=f"Plan {shown_plan.digest[:8]} for {tracked.name} - pawl",
        template="plan.html",
        parts={
            "plan": render("plan_details.html", **values),
            "answer": render("approval.html", **values),
        },
    )


def _merge_findings(findings: Sequence[Finding]) -> list[tuple[str, str]]:
    """Return findings as (subject, text), merging those that have the same message for several
    objects."""
    return merge_similar(
        (f"{f.code} {f.subject}", f"{f.message} {f.waived or f.remedy}") for f in findings
    )


def _completion_estimate(board: Dashboard, tracked: DashboardCluster, now: float) -> str:
    """Return a sentence with the predicted end of a cluster's run, or "" if it is unknown."""
    stopped = tracked.standing.kind == "stopped"
    if stopped or board.scheduler_blocker(tracked.name) or (times := tracked.forecast(now)) is None:
        return ""
    condition = "If approved now, done by" if tracked.standing.kind == "approval" else "Done by"
    return f"{condition} about {format_time_short(times.ends, now, tracked.zone)}."
