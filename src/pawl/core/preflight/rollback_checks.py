"""Selects the preflight checks that apply to a rollback.

Health checks do not apply, because a rollback often repairs a cluster that the upgrade broke.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Severity, Trait
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.preflight.checks import Facts, control_plane, etcd, prerequisites
from pawl.core.preflight.checks.hosts import disk_blockers
from pawl.core.preflight.checks.startup import restart_blockers


def rollback_preflight(plan: Plan, state: ClusterState, config: Config) -> Iterator[Finding]:
    """Yield the problems of etcd and of the hosts that a rollback changes in place.

    A running component that would not restart blocks the rollback of a finalized upgrade until it
    is fixed or waived, and so does a full disk, which cannot be waived. Other rollbacks can be
    automatic, so they get only warnings and revert as many hosts as possible.
    """
    names = {name for step in plan.steps for name in step.action.affected_hosts}
    names |= {node.host for node in state.nodes if node.name in names}
    hosts = tuple(h for h in state.hosts if h.name in names and h.reachable and not h.group)
    facts = Facts(state=replace(state, hosts=hosts), target=plan.target, config=config)
    warnings = [*etcd.clean(facts), *prerequisites.required_tools(facts)]
    unsafe = [*control_plane.manifests(facts)]
    disks: list[Finding] = []
    for host in hosts:
        disks += disk_blockers(host, state, plan.target, config)
        unsafe += restart_blockers(host, state, plan.target, config)
    if plan.origin and plan.origin.from_minor:
        yield from (
            f if f.has(Trait.WAIVABLE) else replace(f, code=Code.WOULD_NOT_RESTART) for f in unsafe
        )
        yield from disks
    else:
        warnings += unsafe
        consequence = "The rollback will stop before it restarts a running component on this host."
        warnings += (replace(f, message=f"{f.message} {consequence}") for f in disks)
    yield from (replace(f, severity=Severity.WARNING) for f in warnings)
