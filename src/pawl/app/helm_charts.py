"""List the chart versions from which the planner chooses the upgrades of Helm releases."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model.actions import InstallAddOn
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.facts.add_ons import with_add_on
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan


async def with_charts(
    cluster: ClusterPorts, state: ClusterState, as_of: Plan | None
) -> ClusterState:
    """Return the cluster state with the available charts of each Helm release in pawl.yaml.

    `as_of` is a stored plan that is being verified. If it upgrades a release, only its charts are
    considered, so that a chart that was published later does not invalidate it.

    Raises:
        Refused: Helm could not list the versions of a chart.
    """
    steps = as_of.steps if as_of else ()
    installs = [s.action for s in steps if isinstance(s.action, InstallAddOn)]
    for add_on in cluster.config.add_ons:
        found = state.add_on(add_on.workload)
        if found is None or found.helm is None or not found.helm.version:
            continue
        try:
            listed = await cluster.add_ons.charts(add_on, found.helm.version)
        except StepFailed as error:
            raise Refused(
                [f"PAWL-P001 Cannot list the versions of {add_on.chart}: {error}"]
            ) from error
        planned = {c for a in installs if a.workload == add_on.workload for c in a.charts.items()}
        charts = dict(chart for chart in listed if not planned or chart in planned)
        state = with_add_on(state, replace(found, helm=replace(found.helm, charts=charts)))
    return state
