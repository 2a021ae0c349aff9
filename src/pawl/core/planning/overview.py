"""Render a summary of a plan that fits on one screen. The full listing, with every step and
checksum, is in `render.text`."""

from __future__ import annotations

from itertools import groupby

from pawl.core.model.actions import (
    ApplyCrds,
    Finalization,
    InstallAddOn,
    NodeAction,
    SpreadReplicas,
)
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.durations import format_duration
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.text import single_line
from pawl.core.planning import render
from pawl.core.planning.api_server_stops import DRAINED_RESTART_IMPACT
from pawl.core.scheduling import predict

ROLLBACK_METHODS = {
    "old-binary": "previous binaries",
    "previous-minor": "downgrade",
    "old-nodes": "previous nodes",
    "old-add-on": "previous images",
    "downgrade": "online downgrade",
    "downgrade-cancel": "cancel the downgrade",
    "upgrade": "upgrade again",
    "best-effort": "best effort",
    "snapshot": "etcd restore",
}
"""Maps the name of each rollback method (`RollbackPath.name`) to a short description."""


def text(plan: Plan) -> str:
    """Return a plan's versions, duration, downtime, phases, approvals and findings."""
    lines = [render.title(plan), "", *render.aligned(key_facts(plan), indent="  "), ""]
    phases = [("PHASE", "STEPS", "TIME", "ROLLBACK"), *_phases(plan)]
    if plan.is_rollback:
        lines += render.aligned([row[:3] for row in phases], "  ")
        lines += render.added_settings(plan)
    else:
        lines += render.aligned(phases, "  ")
    if approvals := render.approvals(plan):
        lines += ["", *approvals]
    return "\n".join([*lines, *render.review_sections(plan), *render.skipped_checks(plan)])


def key_facts(plan: Plan, *, details: bool = False) -> list[tuple[str, str]]:
    """Return the plan's figures as (label, value). `details` adds those that need no decision."""
    outages = [render.api_downtime(plan)] if plan.api_outages else []
    none = "no additional downtime expected" if plan.is_repair else "none expected"
    outages = [*outages, *render.client_downtime(plan)] or [none]
    facts = [("Duration", render.duration(plan))]
    facts += (("" if i else "API downtime", line) for i, line in enumerate(outages))
    predicted = (d for d in plan.downtime if d.is_predicted)
    for i, (occasion, announced) in enumerate(groupby(predicted, lambda d: d.occasion)):
        down = [f"{d.workload} (about {format_duration(d.seconds)})" for d in announced]
        facts.append(("" if i else "App downtime", f"{abbreviate(down)}, {occasion}"))
    installs = [s.action for s in plan.steps if isinstance(s.action, InstallAddOn) and s.action.hop]
    for i, (due, group) in enumerate(groupby(installs, lambda a: f"{a.when} Kubernetes {a.hop}")):
        versions = ", ".join(f"{name_of(a.workload)} {a.new}" for a in group)
        facts.append(("" if i else "Add-on path", f"{due}: {versions}"))
    updates = [s.action for s in plan.steps if isinstance(s.action, ApplyCrds)]
    if crds := [f"{len(a.names)} for {name_of(a.workload)} {a.new}" for a in updates]:
        facts.append(("CRD updates", ", ".join(crds)))
    if plan.changes:
        facts.append(("Changes", render.change_count(plan)))
    if plan.next_expiry:
        facts.append(("Certificates", render.next_expiry(plan)))
    if plan.restarts:
        facts.append(("Restarts", f"per node, at most: {render.restart_counts(plan)}"))
    restarts = [s for s in plan.steps if s.phase == "control-plane" and _has_impact(s)]
    restarts.sort(key=lambda s: not isinstance(s.action, ApiServerAction))
    impact = restarts[0].disruption if restarts else ""
    is_shown = details or impact != DRAINED_RESTART_IMPACT
    if impact and is_shown and not impact.startswith("none") and not plan.api_outages:
        facts.append(("Restart impact", impact))
    undrained = {
        s.action.node for s in plan.steps if isinstance(s.action, NodeAction) and not s.action.drain
    }
    if nodes := {s.action.node for s in plan.steps} - {"", *undrained}:
        facts.append(("Drains", f"{counted(len(nodes), 'node')}, respecting PodDisruptionBudgets"))
    if any(isinstance(s.action, SpreadReplicas) for s in plan.steps):
        facts.append(("After drains", "replicas that end up on fewer nodes or zones move again"))
    facts += (("" if i else "Concurrency", line) for i, line in enumerate(render.concurrency(plan)))
    for i, load in enumerate(plan.probe_load if details else ()):
        facts.append(("" if i else "Test traffic", single_line(load)))
    facts += (("" if i else "Recorded", line) for i, line in enumerate(_recorded_versions(plan)))
    if readiness := render.rollback_readiness(plan):
        facts.append(("Readiness check", readiness))
    relevant = sum(note.verdict != "does not apply" for note in plan.notes)
    if relevant or (details and plan.notes):
        checked = f"{counted(len(plan.notes), 'urgent note')} checked"
        result = f"{relevant} to review" if relevant else "none relevant to this cluster"
        facts.append(("Release notes", f"{checked}; {result}"))
    return facts


def _recorded_versions(plan: Plan) -> list[str]:
    """Describe the values that a rollback takes from the record of its upgrade."""
    if not (plan.origin and plan.origin.run and (previous := plan.target.previous)):
        return []
    lines = [f"the previous versions come from run {plan.origin.run}"]
    for change in previous.add_ons:
        if change.chart:
            lines.append(f"{name_of(change.workload)} {change.previous} had chart {change.chart}")
    for group, template in previous.templates.items():
        if template.revision:
            lines.append(f"group {group} had template revision {template.revision}")
    if previous.kubelets:
        lines.append(f"nodes with kubelet {', '.join(previous.kubelets)} are not changed")
    return [single_line(line) for line in lines]


def _has_impact(step: Step) -> bool:
    return step.disruption not in ("", "none") or bool(step.risk)


def _phases(plan: Plan) -> list[tuple[str, str, str, str]]:
    when, rows = predict.schedule(plan.steps), []
    for phase, group in groupby(plan.steps, key=lambda s: s.phase):
        steps = list(group)
        seconds = predict.busy_seconds(when[s.id] for s in steps)
        rows.append((render.PHASES[phase], str(len(steps)), format_duration(seconds), _undo(steps)))
    return rows


def _undo(steps: list[Step]) -> str:
    """Describe how the changes of one upgrade phase can be rolled back, and up to which point in
    the upgrade that is possible."""
    methods: dict[str, None] = {}
    for step in steps:
        if isinstance(step.action, Finalization) and methods:
            until = f"{' or '.join(methods)}, until {step.approval or step.action.approval}"
            is_reversible = steps[-1].rollback.name == "previous-minor"
            return f"{until}; then downgrade" if is_reversible else until
        if _has_impact(step) and not isinstance(step.action, Finalization | SpreadReplicas):
            methods[ROLLBACK_METHODS.get(step.rollback.name, step.rollback.name)] = None
    return ", then ".join(methods) or "-"
