"""The page of one plan: what an approver has to know, who has approved it, and the form."""

from collections import Counter
from collections.abc import Iterable

from msgspec.structs import replace

from pawl.app.runs.requests import find_runner
from pawl.core.decision import approvals
from pawl.core.decision.rehearsal_policy import rehearsal_blocker
from pawl.core.model.actions import Finalization
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.model.plural import counted
from pawl.core.model.similar_findings import merge_similar
from pawl.core.planning import overview
from pawl.core.planning import render as plan_text
from pawl.core.report import rehearsal
from pawl.core.report.plan_comparison import compare
from pawl.core.report.verdict import describe_kind
from pawl.core.scheduling.forecast import forecast
from pawl.core.scheduling.windows import format_local_time
from pawl.web.access import Permissions
from pawl.web.available_actions import ActionContext, describe_start
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.pages import Page, cluster_values, decisions, render

_DIFF_CLASSES = {"  +": "added", "  -": "removed"}


def plan_page(
    dashboard: Dashboard, tracked: DashboardCluster, plan: Plan, permissions: Permissions
) -> Page:
    """Render a plan with the summary that `pawl plan` prints, its changes and its approvals."""
    view, pending = tracked.summary.run_state_of(plan.digest), tracked.open_approvals(plan.digest)
    is_current = plan.digest == tracked.status.plan and tracked.facts.plan is not None
    # The process of a canceled plan takes some seconds to exit, and would use a new approval.
    runner = find_runner(tracked.session, tracked.summary.history, plan.digest, view)
    has_process = runner.presence != "none"
    predicted = forecast(plan, view, tracked.now, tracked.policy)
    context = ActionContext(
        plan=plan, view=view, now=tracked.now, zone=tracked.zone, forecast=predicted
    )
    can_start = not has_process and (tracked.status.kind == "approval" or not is_current)
    comparison = compare(plan, dashboard.comparable_runs(plan))
    rehearsed = view.rehearsals.get(plan.digest)
    title = f"{describe_kind(plan).capitalize()} plan {plan.digest[:8]} for {tracked.name}"
    values = cluster_values(tracked) | {
        "title": title,
        "plan": plan,
        "target": plan_text.describe_target(plan),
        "created": format_local_time(plan.source.taken_at, tracked.zone),
        "authors": sorted(tracked.authors(plan.digest)),
        "notice": _notice(tracked, plan, is_approvable=bool(pending)),
        "status": tracked.status if plan.digest == tracked.status.plan else None,
        "summary": _summary(plan),
        "rehearsal": rehearsal.rows(rehearsed) if rehearsed else (),
        "impacts": _impacts(plan),
        "diffs": [(line, _diff_class(line)) for line in plan_text.diffs(plan)],
        "maintenance": plan_text.maintenance(plan),
        "checkpoints": [
            (number, step.action)
            for number, step in enumerate(plan.steps, 1)
            if isinstance(step.action, Finalization)
        ],
        "later_approvals": [
            name
            for name in approvals.approval_names(plan)[1:]
            if (is_current or pending) and not (name in pending or view.approved(plan.digest, name))
        ],
        "findings": _merge_findings(
            replace(f, message=f.brief or f.message) for f in plan.findings if f.needs_attention
        ),
        "other_findings": _merge_findings(
            f for f in plan.findings if f.brief or not f.needs_attention
        ),
        "comparison": comparison,
        "new_findings": _merge_findings(comparison.findings),
        "decisions": decisions(tracked, plan.digest),
        "pending_approvals": pending,
        "rehearsal_blocker": rehearsal_blocker(plan, view, tracked.policy),
        "consequences": approvals.consequences(plan),
        "permissions": permissions,
        "approval_effect": _approval_effect(tracked, context, has_process=has_process),
        "start_description": describe_start(context) if can_start else "",
    }
    parts = {
        "summary": render("plan_summary.html", **values),
        "plan": render("plan_details.html", **values),
        "approval": render("approval.html", **values),
        "approvals": render("decisions.html", **values),
    }
    return Page(title, "plan.html", parts)


def _summary(plan: Plan) -> list[tuple[str, str]]:
    """Return the CLI's summary. Unlike the CLI, also state that no application should go down."""
    facts = overview.key_facts(plan)
    if not any(each.is_predicted for each in plan.downtime):
        labeled = [i for i, (label, _) in enumerate(facts) if label]
        after_api = labeled[2] if len(labeled) > 2 else len(facts)
        facts.insert(after_api, ("App downtime", "none expected"))
    return facts


def _notice(tracked: DashboardCluster, plan: Plan, *, is_approvable: bool) -> str:
    if plan.digest == tracked.status.plan:
        return ""
    if plan.digest in tracked.summary.history.canceled:
        return "This plan was canceled."
    if is_approvable and tracked.summary.is_preview(plan.digest):
        return "This is a preview. Nothing happens unless it is approved."
    return "This is not the cluster's current plan."


def _approval_effect(
    tracked: DashboardCluster, context: ActionContext, *, has_process: bool
) -> str:
    """Describe whether and when the run starts after an approval."""
    if has_process:
        return f"A pawl process is waiting for this approval. {describe_start(context)}"
    current, effect = tracked.facts.plan, "Approving does not start the run."
    if current is None or current.digest == context.plan.digest:
        return effect
    if tracked.status.run:
        return f"{effect} Once it starts, this rollback ends the unfinished run."
    return f"Once approved, this plan replaces plan {current.digest[:8]}. {effect}"


def _impacts(plan: Plan) -> list[tuple[list[str], list[str]]]:
    """Return the expected impacts of each workload, component or kind of step, once for each. Those
    with the same impacts share a row, and those without downtime come last."""
    texts: dict[str, list[str]] = {}
    for each in plan.downtime:
        likelihood = "is unavailable" if each.is_predicted else "may be unavailable"
        text = f"{likelihood} for about {format_duration(each.seconds)} {each.occasion}"
        texts.setdefault(each.workload, []).append(text)
    for step in plan.steps:
        if step.disruption not in ("", "none"):
            action = step.action
            name = action.component if isinstance(action, ComponentAction) else action.kind
            texts.setdefault(name, []).append(step.disruption)
    rows: dict[tuple[str, ...], list[str]] = {}
    for name, found in texts.items():
        counts = Counter(found).items()
        impacts = (f"{text} ({counted(n, 'step')})" if n > 1 else text for text, n in counts)
        rows.setdefault(tuple(impacts), []).append(name)
    ordered = sorted(rows, key=lambda impacts: all(text.startswith("none") for text in impacts))
    return [(rows[impacts], list(impacts)) for impacts in ordered]


def _diff_class(line: str) -> str:
    """Return the CSS class for a line of `render.diffs`, which indents all but the subjects."""
    return _DIFF_CLASSES.get(line[:3], "") if line.startswith(" ") else "subject"


def _merge_findings(findings: Iterable[Finding]) -> list[tuple[str, str]]:
    """Return findings as (subject, text), merging those that have the same message for several
    objects."""
    return merge_similar(
        (f"{f.code} {f.subject}", f"{f.message} {f.waived or f.remedy}") for f in findings
    )
