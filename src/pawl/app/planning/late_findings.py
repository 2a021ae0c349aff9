"""Add findings that are known only after the planner has run."""

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.app.check.waivers import load as load_waivers
from pawl.app.cluster import Cluster
from pawl.core.model import waivers
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan


def with_findings(
    cluster: Cluster, plan: Plan, state: ClusterState, found: Sequence[Finding]
) -> Plan:
    """Add findings and their waivers to a plan. Raise `Refused` if a blocker remains."""
    accepted = load_waivers(cluster.config.findings.waivers, skip_invalid=True).by_code
    marked, used, _, _ = waivers.mark(found, accepted, iso_date(state.taken_at))
    if blockers := [each for each in marked if each.is_blocking]:
        raise Refused(waivers.format_blockers(blockers), blockers)
    return replace(
        plan, findings=(*marked, *plan.findings), waivers=tuple(sorted({*plan.waivers, *used}))
    )
