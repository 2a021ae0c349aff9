"""The page of one cluster: its state and actions, and the progress and impact of its current plan.

Everything above the list of runs belongs to that one plan, and never to an earlier run.
"""

from functools import lru_cache
from typing import NamedTuple

from pawl.core.decision.cluster_status import COMPLETED, accept_command
from pawl.core.model.commands import command
from pawl.core.model.plan import Plan, RollbackPath, Step
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.planning.render import describe_target
from pawl.core.planning.rollback.paths import NONE, without_failed_rollbacks
from pawl.core.report.tables import MAX_SIMILAR_ROWS, application_table
from pawl.core.report.verdict import describe_kind, total_downtime
from pawl.core.scheduling.windows import format_local_time
from pawl.web import progress
from pawl.web.access import Permissions
from pawl.web.available_actions import ActionButton, action_button
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.pages import (
    STATUS_LABELS,
    Page,
    cluster_values,
    completion_estimate,
    decisions,
    render,
)

UPCOMING_STEPS = 4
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


class Command(NamedTuple):
    """A CLI command with its purpose."""

    title: str
    purpose: str
    command: str


def cluster_page(tracked: DashboardCluster, permissions: Permissions) -> Page:
    """Render a cluster's page."""
    status, plan, view = tracked.status, tracked.facts.plan, tracked.facts.view
    if plan is None and view.run:
        plan, view = tracked.summary.plan(view.plan), tracked.full_run_state()
    log = tracked.run_log() if view.run else None
    downtime = log.downtime if log else ()
    stop = tracked.facts.stop
    is_stated = view.verdict or (stop and stop.down)  # Both name the outages that matter.
    incidents = [row for row in downtime if row.is_incident and not is_stated]
    impact = tracked.user_impact
    probes = impact.probes if impact.covers(view.started_at) else {}
    buttons = _buttons(tracked, permissions)
    values = cluster_values(tracked) | {
        "quoted": tracked.quoted | (log.quoted if log else set()),
        "status": status,
        "plan": plan,
        "zone": tracked.zone,
        "diagnosis": _diagnosis(tracked),
        "story": tracked.runs.story(tracked.session.journal, view, plan) if plan else None,
        "other_plan": _other_plan(tracked),
        "applications": application_table(downtime, view.started_at or 0.0, MAX_SIMILAR_ROWS),
        "unannounced": total_downtime(incidents),
        "estimate": completion_estimate(tracked),
        "target": f"{describe_kind(plan).capitalize()}: {describe_target(plan)}" if plan else "",
        "version": tracked.kubernetes_version(),
        "phases": progress.phases(plan, view) if plan else (),
        "probes": sorted(probes.items()),
        "sent": sum(probe.requests for probe in probes.values()),
        "failed": sum(probe.failed for probe in probes.values()),
        "slowest": max((probe.worst_ms for probe in probes.values()), default=0.0),
        "resumes": view.resumes,
        "buttons": buttons,
        "commands": _commands(tracked, plan, view, has_buttons=bool(buttons)),
        "authors": sorted(tracked.authors()),
        "decisions": decisions(tracked, status.plan),
        "lines": list(log.entries) if log else [],
    }
    groups = progress.node_groups(plan, view, alive=tracked.alive) if plan else ()
    parts = {
        "status": render("status.html", **values),
        "actions": render("actions.html", **values),
        "steps": render("steps.html", **values, **_steps(tracked)),
        "approvals": render("decisions.html", **values),
        "nodes": _nodes(groups),
        "user-impact": render("user_impact.html", **values) if view.run else "",
        "run-log": render("run_log.html", **values),
        "runs": _runs(tracked),
    }
    return Page(f"{tracked.name}: {STATUS_LABELS[status.kind][1]}", "cluster.html", parts)


def _buttons(tracked: DashboardCluster, permissions: Permissions) -> list[ActionButton]:
    context = tracked.action_context()
    return [
        action_button(action, context)
        for action in tracked.status.actions
        if context
        and (not permissions.approval_blocker if action == "accept" else permissions.operate)
    ]


def _commands(
    tracked: DashboardCluster, plan: Plan | None, view: RunState, *, has_buttons: bool
) -> list[Command]:
    """Return the next steps for which the user has no button."""
    status, commands = tracked.status, list[Command]()
    if status.command and not has_buttons:
        commands.append(Command("Next step", "From the CLI:", status.command))
    is_settled = view.outcome == "done" and status.kind != "problems"
    if plan and not is_settled and (path := _rollback_path(tracked, plan, view)):
        first = "The run must be paused first. " if tracked.alive else ""
        purpose = f"{path.description} {first}This command previews the rollback:"
        commands.append(Command("Rollback", purpose, command(t"pawl rollback {view.run}")))
    if status.needs_attention and status.kind in ("aborted", *COMPLETED):
        purpose = "An accepted run no longer needs attention, or blocks other clusters:"
        commands.append(Command("Acceptance", purpose, accept_command(view.run)))
    return commands


def _rollback_path(tracked: DashboardCluster, plan: Plan, view: RunState) -> RollbackPath | None:
    """Return the rollback that is available after an upgrade's completed steps, if any."""
    failed = tracked.summary.plan_approvals.failed_rollbacks(plan.digest)
    done = [s for s in without_failed_rollbacks(plan, failed).steps if view.step(s.id).done]
    has_changed = any(step.action.can_cause_regression for step in done)
    if plan.is_rollback or not has_changed or done[-1].rollback.name == NONE:
        return None
    return done[-1].rollback


def _diagnosis(tracked: DashboardCluster) -> str:
    """Return the diagnosis of a pause or a failure, unless the run's message contains it."""
    status, stop = tracked.status, tracked.facts.stop
    text = stop.text if stop and status.kind in ("paused", "failed") else ""
    return "" if text.partition("\n")[0] in status.why else text


def _other_plan(tracked: DashboardCluster) -> tuple[str, str] | None:
    """Return the digest and the name of a newer plan that takes effect only once it is approved."""
    summary = tracked.summary
    digest = next(summary.approvable(), "")
    if digest in ("", tracked.status.plan) or not tracked.open_approvals(digest):
        return None
    if digest in summary.history.canceled:
        return digest, "canceled plan"
    return digest, "preview of a rollback" if summary.plan(digest).is_rollback else "newer plan"


def _steps(tracked: DashboardCluster) -> dict[str, object]:
    """Return the steps of an unfinished plan that are in progress, and those that follow."""
    plan, view = tracked.facts.plan, tracked.facts.view
    has_steps = plan is not None and not view.aborted and view.outcome not in ENDED
    steps: tuple[Step, ...] = plan.steps if plan and has_steps else ()
    remaining = [step for step in steps if not view.step(step.id).done]
    running = [step for step in remaining if view.step(step.id).running]
    return {
        "running_label": "Now" if tracked.alive else "Stopped in",
        "running": running[:MAX_NODE_TILES],
        "more_running": len(running[MAX_NODE_TILES:]),
        "upcoming": [s for s in remaining if not view.step(s.id).running][:UPCOMING_STEPS],
    }


@lru_cache(maxsize=16)
def _nodes(groups: tuple[progress.NodeGroup, ...]) -> str:
    return render("nodes.html", groups=groups, labels=NODE_LABELS, max_tiles=MAX_NODE_TILES)


def _runs(tracked: DashboardCluster) -> str:
    entries = tracked.runs.entries(tracked.session.journal, tracked.status)
    reverted = {entry.reverts for entry in entries}
    runs = [(e, format_local_time(e.started_at, tracked.zone), e.run in reverted) for e in entries]
    return render("runs.html", name=tracked.name, runs=runs)
