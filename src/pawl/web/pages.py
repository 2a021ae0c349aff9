"""Render the three pages of the web UI: the overview, a cluster's run, and a plan to approve.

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

from pawl.core.decision import approvals
from pawl.core.decision.cluster_status import KINDS, NEEDS_OPERATOR, ClusterStatus, Kind
from pawl.core.decision.rehearsal_policy import rehearsal_blocker
from pawl.core.decision.run_notifications import alert_for
from pawl.core.model.actions import Finalization
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Finding
from pawl.core.model.page import SHARED_TEMPLATES
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import counted
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import escape_controls
from pawl.core.planning.render import concurrency, describe_target
from pawl.core.planning.rollback.paths import without_failed_rollbacks
from pawl.core.report import rehearsal
from pawl.core.report.plan_comparison import compare
from pawl.core.report.tables import MAX_SIMILAR_ROWS, application_table
from pawl.core.report.verdict import describe_kind, total_downtime
from pawl.core.scheduling.predict import wall_seconds
from pawl.core.scheduling.windows import format_time_short
from pawl.output.suggested import with_user_options
from pawl.web import progress
from pawl.web.access import Permissions
from pawl.web.available_actions import (
    ActionContext,
    acceptance_buttons,
    action_buttons,
    describe_approval,
    describe_start,
)
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster

PAGE_SIZE = 50
"""Number of clusters per page of the overview. A thousand rows would be half a megabyte."""
LINKED_REPORTS = 5
"""The number of recent runs whose reports a cluster's page links to."""
UPCOMING_STEPS = 4
STATUS_LABELS: dict[Kind, tuple[str, str]] = {
    "failed": ("✗", "failed"),
    "stopped": ("!", "stopped"),
    "paused": ("II", "paused"),
    "approval": ("?", "needs approval"),
    "rolled-back": ("↩", "rolled back"),
    "problems": ("!", "done with problems"),
    "running": ("▶", "running"),
    "waiting": ("○", "waiting"),
    "idle": ("\N{EN DASH}", "nothing planned"),
    "done": ("✓", "done"),
}
"""A symbol and a label for each cluster status, so that the status is not conveyed by color
alone."""
NODE_LABELS: dict[progress.NodeState, str] = {
    "failed": "failed",
    "stopped": "interrupted",
    "running": "in progress",
    "partial": "partly done",
    "pending": "pending",
    "done": "done",
}
MAX_NODE_TILES = 12
"""Maximum number of nodes in a group for which the web UI shows a tile per node. A larger group is
drawn as one small square per node, with tiles only for the nodes that are in progress or need
attention."""


class Page(msgspec.Struct, frozen=True, kw_only=True):
    """A page of the web UI: its rendered HTML fragments by ID, and the template that arranges
    them."""

    title: str
    template: str
    parts: dict[str, str]


class ClusterFilter(msgspec.Struct, frozen=True, kw_only=True):
    """The filter and pagination settings of the cluster overview.

    Attributes:
        only: "attention" to show only clusters that need operator action.
        name: A substring of the cluster name.
        offset: The index of the first cluster to show.
    """

    only: str = ""
    name: str = ""
    offset: int = 0


@pass_context
def _finalize_value(context: Context, value: object) -> object:
    """Escape the control characters in a template value, and add the cluster's options, such as
    --config, to each pawl command in it."""
    if not isinstance(value, str) or isinstance(value, Markup):
        return value
    return escape_controls(with_user_options(value, context.get("options", {})))


_TEMPLATES = Environment(
    loader=FileSystemLoader([Path(__file__).parent / "templates", SHARED_TEMPLATES]),
    autoescape=True,
    undefined=StrictUndefined,
    finalize=_finalize_value,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.filters["duration"] = format_duration
_TEMPLATES.filters["path"] = lambda text: quote(text, safe="")
_TEMPLATES.globals.update(status_labels=STATUS_LABELS)


def render(template: str, /, **values: object) -> str:
    """Render a template from the templates directory with the given values."""
    return _TEMPLATES.get_template(template).render(values)


def overview_page(dashboard: Dashboard, filters: ClusterFilter) -> Page:
    """Render the cluster overview, listing the clusters that need attention first."""
    rows = dashboard.rows(filters.only, filters.name)
    counts = Counter(c.status.kind for c in dashboard.clusters.values())
    needs = sum(counts[k] for k in NEEDS_OPERATOR)
    title = f"{counted(needs, 'cluster', 'need')} attention" if needs else "No action needed"
    now = time.time()
    visible = rows[filters.offset : filters.offset + PAGE_SIZE]
    lines = [
        _row(
            c.name,
            c.status,
            c.kubernetes_version(),
            _completion_estimate(c, now),
        )
        for c in visible
    ]
    return Page(
        title=f"{title} - pawl",
        template="overview.html",
        parts={
            "totals": render(
                "totals.html",
                title=title,
                totals=[(k, counts[k]) for k in KINDS if counts[k]],
                config_error=dashboard.config_error,
            ),
            **{f"row-{n}": lines[n] if n < len(lines) else "" for n in range(PAGE_SIZE)},
            "pagination": render(
                "pagination.html",
                filters=filters,
                matches=len(rows),
                size=PAGE_SIZE,
                remaining=max(0, len(rows) - filters.offset - PAGE_SIZE),
            ),
        },
    )


@lru_cache(maxsize=4096)
def _row(name: str, status: ClusterStatus, version: str, estimate: str) -> str:
    return render(
        "row.html", name=name, status=status, version=version, message=status.why, estimate=estimate
    )


def action_context(tracked: DashboardCluster, *, launched: bool) -> ActionContext | None:
    """Return the state that determines a cluster's available actions, or None if it has no pending
    plan."""
    now = time.time()
    pending = tracked.pending_plan(now)
    if pending is None or tracked.config_error:
        return None
    plan, view = pending
    return ActionContext(
        plan=plan,
        view=view,
        status=tracked.status,
        now=now,
        zone=tracked.zone,
        forecast=tracked.forecast(now),
        alive=tracked.alive,
        launched=launched,
    )


def cluster_page(tracked: DashboardCluster, permissions: Permissions, *, launched: bool) -> Page:
    """Render a cluster's page: the progress of each phase and node, the user impact and the
    available actions."""
    view = tracked.full_run_state()
    plan = tracked.summary.plan(view.plan) if view.plan else None
    failed = tracked.summary.plan_approvals.failed_rollbacks(view.plan)
    steps: tuple[Step, ...] = without_failed_rollbacks(plan, failed).steps if plan else ()
    done = [s for s in steps if view.step(s.id).done]
    running = [s for s in steps if view.step(s.id).running]
    upcoming = [s for s in steps if not (view.step(s.id).done or view.step(s.id).running)]
    context, probes = (
        action_context(tracked, launched=launched),
        tracked.user_impact.probes,
    )
    update, is_finished = alert_for(tracked.status, view), not tracked.status.steps
    planned, state = (context.plan, context.view) if context else (plan, view)
    groups = progress.node_groups(planned, state, alive=tracked.alive) if planned else ()
    log = tracked.run_log()
    downtime = log.downtime if log else ()
    buttons = action_buttons(context) if context and permissions.operate else ()
    if context and not permissions.approval_blocker:
        buttons = (*buttons[:1], *acceptance_buttons(context.view), *buttons[1:])
    values = {
        "applications": application_table(downtime, view.started_at or 0.0, MAX_SIMILAR_ROWS),
        "unannounced": total_downtime([row for row in downtime if row.is_incident]),
        "options": {"--config": str(tracked.path)},
        "name": tracked.name,
        "status": tracked.status,
        "resumes": view.resumes,
        "message": tracked.status.why,
        "estimate": _completion_estimate(tracked, time.time()),
        "target": f"{describe_kind(planned).capitalize()}: {describe_target(planned)}"
        if planned
        else "",
        "version": tracked.kubernetes_version(),
        "phases": progress.phases(planned, state) if planned else (),
        "plan": planned,
        "running": running[:MAX_NODE_TILES],
        "more_running": len(running[MAX_NODE_TILES:]),
        "upcoming": upcoming[:UPCOMING_STEPS],
        "rollback": done[-1].rollback if done and not is_finished else None,
        "is_finished": is_finished,
        "newer_plan": tracked.newer_plan if context else "",
        "probes": sorted(probes.items()),
        "sent": sum(probe.requests for probe in probes.values()),
        "failed": sum(probe.failed for probe in probes.values()),
        "slowest": max((probe.worst_ms for probe in probes.values()), default=0.0),
        "buttons": buttons,
        "launched": launched,
        "alive": tracked.alive,
        "command": update.command if update else "",
    }
    return Page(
        title=f"{tracked.name}: {STATUS_LABELS[tracked.status.kind][1]} - pawl",
        template="cluster.html",
        parts={
            "status": render("status.html", **values),
            "actions": render("actions.html", **values),
            "steps": render("steps.html", **values),
            "nodes": _nodes(groups),
            "user-impact": render("user_impact.html", **values),
            "run-log": render(
                "run_log.html",
                lines=list(log.entries) if log else [],
                name=tracked.name,
                runs=tracked.session.journal.runs()[:LINKED_REPORTS] if log else (),
                zone=tracked.zone,
                options=values["options"],
            ),
        },
    )


@lru_cache(maxsize=16)
def _nodes(groups: tuple[progress.NodeGroup, ...]) -> str:
    return render("nodes.html", groups=groups, labels=NODE_LABELS, max_tiles=MAX_NODE_TILES)


def plan_page(
    dashboard: Dashboard,
    tracked: DashboardCluster,
    shown_plan: Plan,
    permissions: Permissions,
    *,
    launched: bool,
) -> Page:
    """Render a plan for approval, with its timing, user impact and approvals."""
    context = action_context(tracked, launched=launched)
    if context is not None and context.plan.digest != shown_plan.digest:
        context = None
    comparison = compare(shown_plan, dashboard.comparable_runs(shown_plan))
    approval_effect = describe_approval(context) if context else ""
    if replaces := shown_plan.digest == tracked.newer_plan:
        approved = tracked.status.plan[:8]
        approval_effect = f"Once approved, this plan replaces the approved plan {approved}."
    startable = context and not (launched or context.alive)
    checkpoints = [
        (number, s.action)
        for number, s in enumerate(shown_plan.steps, 1)
        if isinstance(s.action, Finalization)
    ]
    evidence = context.view if context else tracked.summary.plan_approvals
    rehearsed = evidence.rehearsals.get(shown_plan.digest)
    values = {
        "options": {"--config": str(tracked.path)},
        "name": tracked.name,
        "plan": shown_plan,
        "rehearsal": rehearsal.rows(rehearsed) if rehearsed else (),
        "rehearsal_blocker": rehearsal_blocker(shown_plan, evidence, tracked.policy),
        "target": describe_target(shown_plan),
        "seconds": wall_seconds(shown_plan.steps),
        "timing": context.timing if context else None,
        "current": replaces or shown_plan.digest == tracked.status.plan,
        "pending_approvals": ("plan",)
        if replaces
        else tracked.status.pending_approvals
        if context
        else (),
        "concurrency": concurrency(shown_plan),
        "impacts": _impacts(shown_plan),
        "checkpoints": checkpoints,
        "later_approvals": [
            name
            for name in approvals.approval_names(shown_plan)[1:]
            if not (context and name in tracked.status.pending_approvals)
        ],
        "consequences": approvals.consequences(shown_plan),
        "findings": _merge_findings(shown_plan.findings),
        "comparison": comparison,
        "new_findings": _merge_findings(comparison.findings),
        "permissions": permissions,
        "approval_effect": approval_effect,
        "start_description": describe_start(context) if context and startable else "",
    }
    return Page(
        title=f"Plan {shown_plan.digest[:8]} for {tracked.name} - pawl",
        template="plan.html",
        parts={
            "summary": render("plan_summary.html", **values),
            "plan": render("plan_details.html", **values),
            "approval": render("approval.html", **values),
        },
    )


def _impacts(plan: Plan) -> list[tuple[list[str], str, int]]:
    """Return each user impact that an upgrade plan expects, as a tuple of the components or kinds
    of step that cause it, its description, and the number of such steps."""
    components: dict[str, list[str]] = {}
    for step in plan.steps:
        if step.disruption not in ("", "none"):
            name = (
                step.action.component
                if isinstance(step.action, ComponentAction)
                else step.action.kind
            )
            components.setdefault(step.disruption, []).append(name)
    rows = [(sorted(set(c)), text, len(c)) for text, c in components.items()]
    return sorted(rows, key=lambda row: row[1].startswith("none"))


def _merge_findings(findings: Sequence[Finding]) -> list[tuple[str, str]]:
    """Return findings as (subject, text), merging those that have the same message for several
    objects."""
    return merge_similar(
        (f"{f.code} {f.subject}", f"{f.message} {f.waived or f.remedy}") for f in findings
    )


def _completion_estimate(tracked: DashboardCluster, now: float) -> str:
    """Return a sentence with the predicted end of a cluster's run, or "" if it is unknown."""
    stopped = tracked.status.kind == "stopped"
    if stopped or (timing := tracked.forecast(now)) is None:
        return ""
    condition = "If approved now, done by" if tracked.status.kind == "approval" else "Done by"
    return f"{condition} about {format_time_short(timing.ends_at, now, tracked.zone)}."
