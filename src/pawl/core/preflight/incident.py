"""Runs the preflight checks for a rollback or a repair.

Such a plan may end an outage, so it is checked only on the hosts that it changes, and a blocker
becomes a warning. The exception is the rollback of a finalized upgrade, which is never automatic:
it does not start if it would stop a component that could not start again.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.findings import Code, Finding, Trait
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.preflight import checks
from pawl.core.preflight.checks.startup import running_components, without_expiry_margin

_STOPS_AT_FULL_DISK = "The run will stop before it restarts a running component on this host."


def incident_findings(plan: Plan, state: ClusterState, config: Config) -> Iterator[Finding]:
    """Yield the findings for a rollback or a repair that its planner has not reported."""
    changed = {name for step in plan.steps for name in step.action.affected_hosts}
    changed |= {node.host for node in state.nodes if node.name in changed}
    hosts = tuple(_visible_part(host, host.name in changed) for host in state.hosts)
    facts = checks.Facts(
        replace(state, hosts=hosts), plan.target, without_expiry_margin(config), plan.kind
    )
    is_finalized = bool(plan.origin and plan.origin.from_minor)
    reported = {(found.code, found.subject) for found in plan.findings}
    for found in checks.run(facts):
        prevents_restart = found.has(Trait.PREVENTS_RESTART)
        if (found.code, found.subject) in reported:
            continue
        if prevents_restart and not found.is_blocking:
            continue  # The plan does not restart that component, or the problem is harmless.
        if found.code == Code.DISK_FULL:
            message = f"{found.message} {_STOPS_AT_FULL_DISK}"
            warning = replace(found, message=message).as_warning(is_incident=True)
            yield found if is_finalized else warning
        elif prevents_restart and is_finalized:
            # The operator may prefer that risk to the new version, so a waiver must be possible.
            yield (
                found if found.has(Trait.WAIVABLE) else replace(found, code=Code.WOULD_NOT_RESTART)
            )
        else:
            yield found.as_warning(is_incident=True)


def _visible_part(host: Host, is_changed: bool) -> Host:
    """Return a host for the checks. Unless the plan changes it in place, it appears as a host
    without SSH access, with only the facts to which the checks compare other hosts."""
    if is_changed and host.reachable and not host.group:
        return running_components(host)
    return Host(
        name=host.name,
        address=host.address,
        roles=host.roles,
        pool=host.pool,
        group=host.group,
        ssh=False,
        epoch=host.epoch,
        api_server_trust=host.api_server_trust,
    )
