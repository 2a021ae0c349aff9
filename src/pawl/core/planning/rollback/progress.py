"""Plans the rollback of a stopped run again, to find the command that makes progress."""

from pawl.core.model.commands import command
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.run_state import APPLICATION_HEALTH, RunState
from pawl.core.model.upgrade_record import PreviousVersions
from pawl.core.planning import early_emulation
from pawl.core.planning.repair import can_repair, find_repairs
from pawl.core.rules import diagnosis, health, outages

PAUSED_BY_FAULT = ("pawl", APPLICATION_HEALTH)
"""The values of `RunState.paused_by` that do not name an operator."""


def urgent_repair(plan: Plan, state: ClusterState) -> str | None:
    """Describe a crash loop for whose repair a rollback stops at once, instead of waiting."""
    if plan.kind != "rollback" or (plan.origin and plan.origin.snapshot):
        return None
    cause = diagnosis.crash_loop(state)
    return cause if cause and find_repairs(state, plan.target) else None


def next_command(plan: Plan, view: RunState, state: ClusterState) -> str | None:
    """Return the diagnosis and the command if resuming a stopped run cannot help, but fixing a
    host, a repair or the return to emulation can."""
    if plan.is_repair:  # The failed step has better advice.
        return None
    target, cause = plan.target, _describe_outage(state)
    if plan.is_rollback:
        suggested = command(
            t"pawl rollback {Target(kubernetes=target.kubernetes, etcd=target.etcd).options:raw}"
        )
        unreliable = (f"{each}." for each in health.problems(state) if not each.is_reliable)
        cause = cause or next(unreliable, "A kubelet is in a crash loop.")
    else:
        suggested, old = command(t"pawl rollback {view.run}"), plan.source.releases
        kubernetes, etcd = old.get("kubernetes", ""), old.get("etcd", "")
        target = Target(kubernetes=kubernetes, etcd=etcd, previous=PreviousVersions())
    causes = diagnosis.diagnose(state)
    first = next((each for each in causes if each.is_outage), None)
    if cause and can_repair(state, target):
        details = " "
        if first and first.summary == cause and first.evidence:
            details = "\n    ".join(("", *first.evidence, first.verdict, ""))
        return f"{cause}{details}To repair it with the previous version:\n    {suggested} --yes"
    if first and first.version == "is-not" and first.component != "host":
        return "\n".join(diagnosis.describe([first]))
    step = next((step for step in plan.steps if not view.step(step.id).done), None)
    is_blocked = view.paused_by in PAUSED_BY_FAULT and step and step.phase in ("nodes", "add-ons")
    if is_blocked and early_emulation.is_available(state, plan.target):
        cause = "Pods cannot be moved safely, for the reason below."
        return f"{cause} {early_emulation.PURPOSE}:\n    {early_emulation.emulate_command(target)}"
    return None


def _describe_outage(state: ClusterState) -> str | None:
    if cause := diagnosis.crash_loop(state):
        return cause
    for it in state.controllers:
        if not it.healthy and machines.group_of(state, it.host):
            return f"{it.component} on {it.host} is not healthy."
    # The mirror pods of a machine group cannot be read without the API.
    return "All API servers are down." if state.groups and outages.is_api_down(state) else None
