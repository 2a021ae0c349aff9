"""Check that nothing points to the machines that a plan deletes, before the plan is approved."""

from pawl.app.cluster import Cluster
from pawl.app.planning.late_findings import with_findings
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.planning.groups import deleted_hosts
from pawl.core.rules import dependents


async def with_address_findings(cluster: Cluster, plan: Plan, state: ClusterState) -> Plan:
    """Return the plan with its waived findings about addresses. Raise `Refused` for any other."""
    hosts = deleted_hosts(plan.steps)
    lost = [m for group in state.groups for m in dependents.vanishing(group) if m.name in hosts]
    if not lost:
        return plan
    found = await cluster.kube.destinations(
        dependents.names_to_resolve(state, cluster.config), has_api=not plan.replaces_without_api
    )
    blockers = list(dependents.address_blockers(state, cluster.config, found, lost))
    return with_findings(cluster, plan, state, blockers)
