"""Render a summary of a plan that fits on one screen. The full listing, with every step and
checksum, is in `render.text`."""

from collections.abc import Iterable
from itertools import groupby

from msgspec.structs import replace

from pawl.core.drain.planning.obstacles import RESOLUTIONS
from pawl.core.model.actions import (
    ApplyCrds,
    Finalization,
    InstallAddOn,
    MoveEtcdLeader,
    NodeAction,
)
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.text import single_line
from pawl.core.planning import render
from pawl.core.planning.api_server_stops import DRAINED_RESTART_IMPACT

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
_SIMPLE_ROLLBACKS = {"", *(ROLLBACK_METHODS[m] for m in ("old-binary", "old-nodes", "old-add-on"))}


def text(plan: Plan) -> str:
    """Return what the operator has to know or decide before approving a plan."""
    lines = [render.title(plan), "", *render.aligned(key_facts(plan), indent="  ")]
    if plan.is_rollback:  # An upgrade has a finding for them.
        lines += render.added_settings(plan)
    if approvals := render.approvals(plan):
        lines += ["", *approvals]
    shown = [replace(f, message=f.brief or f.message) for f in plan.findings if f.needs_attention]
    return "\n".join([*lines, *render.review_sections(plan, shown), *render.skipped_checks(plan)])


def details_hint(plan: Plan) -> str:
    """Return the line that counts what `text` omits."""
    omitted = counted(len(plan.steps), "step")
    if count := sum(not found.needs_attention for found in plan.findings):
        verb = "need" if count > 1 else "needs"
        omitted += f" and {counted(count, 'finding')} that {verb} no action"
    return f"Add --details to see {omitted}."


def key_facts(plan: Plan, *, details: bool = False) -> list[tuple[str, str]]:
    """Return the plan's figures as (label, value). The label is "" if it is that of the previous
    figure. `details` adds those that need no decision."""
    outages = [render.api_downtime(plan)] if plan.api_outages else []
    none = "no additional downtime expected" if plan.is_repair else "none expected"
    outages = [*outages, *render.client_downtime(plan)] or [none]
    facts = [("Duration", render.duration(plan))]
    if not plan.is_repair:  # No run measures a repair, and nobody schedules one.
        facts.append(("", render.duration_basis(plan)))
    facts += _labeled("API downtime", outages)
    facts += _labeled("App downtime", render.application_downtime(plan))
    installs = [s.action for s in plan.steps if isinstance(s.action, InstallAddOn) and s.action.hop]
    for i, (due, group) in enumerate(groupby(installs, lambda a: f"{a.when} Kubernetes {a.hop}")):
        versions = ", ".join(f"{name_of(a.workload)} {a.new}" for a in group)
        facts.append(("" if i else "Add-on path", f"{due}: {versions}"))
    updates = [s.action for s in plan.steps if isinstance(s.action, ApplyCrds)]
    if crds := [f"{len(a.names)} for {name_of(a.workload)} {a.new}" for a in updates]:
        facts.append(("CRD updates", ", ".join(crds)))
    if plan.changes:
        facts.append(("Changes", render.change_count(plan)))
    if details and plan.next_expiry:
        facts.append(("Certificates", render.next_expiry(plan)))
    if details and plan.restarts:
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
    facts += _labeled("Workloads", _workload_changes(plan))
    facts += _labeled("Concurrency", render.concurrency(plan))
    facts += _labeled("Test traffic", map(single_line, plan.probe_load if details else ()))
    facts += _labeled("Rollback", _rollback_limits(plan))
    facts += _labeled("Recorded", render.recorded_versions(plan))
    if readiness := render.rollback_readiness(plan):
        facts.append(("Readiness check", readiness))
    if details and plan.notes:  # A note that needs a decision is a finding.
        relevant = sum(note.verdict != "does not apply" for note in plan.notes)
        checked = f"{counted(len(plan.notes), 'urgent note')} checked"
        result = f"{relevant} to review" if relevant else "none relevant to this cluster"
        facts.append(("Release notes", f"{checked}; {result}"))
    return facts


def _labeled(label: str, values: Iterable[str]) -> list[tuple[str, str]]:
    return [("" if index else label, value) for index, value in enumerate(values)]


def _workload_changes(plan: Plan) -> list[str]:
    """Describe the changes that let the drains move workloads."""
    lines = []
    if plan.rolling_restarts:
        lines.append(f"rolling restart of {abbreviate(plan.rolling_restarts)}")
    for kind in dict.fromkeys(change.kind for change in plan.temporary_changes):
        names = [change.workload for change in plan.temporary_changes if change.kind == kind]
        lines.append(f"{RESOLUTIONS[kind]}: {abbreviate(names)}")
    return [single_line(line) for line in lines]


def _has_impact(step: Step) -> bool:
    return step.disruption not in ("", "none") or bool(step.risk)


def _rollback_limits(plan: Plan) -> list[str]:
    """Describe the rollback of each phase that needs more than its previous versions."""
    lines = []
    for phase, steps in groupby(() if plan.is_rollback else plan.steps, key=lambda s: s.phase):
        if (method := _undo(list(steps))) not in _SIMPLE_ROLLBACKS:
            lines.append(f"{render.PHASES[phase].lower()}: {method}")
    return list(dict.fromkeys(lines))


def _undo(steps: list[Step]) -> str:
    """Describe how the changes of one upgrade phase can be rolled back, and up to which point in
    the upgrade that is possible."""
    methods: dict[str, None] = {}
    for step in steps:
        if isinstance(step.action, Finalization) and methods:
            until = f"{' or '.join(methods)}, until {step.approval or step.action.approval}"
            is_reversible = steps[-1].rollback.name == "previous-minor"
            return f"{until}; then downgrade" if is_reversible else until
        needs_no_rollback = isinstance(step.action, Finalization | MoveEtcdLeader)
        if _has_impact(step) and not needs_no_rollback:
            methods[ROLLBACK_METHODS.get(step.rollback.name, step.rollback.name)] = None
    return ", then ".join(methods)
