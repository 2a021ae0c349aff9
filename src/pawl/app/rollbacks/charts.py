"""Render the Helm charts that a rollback plan installs, and add the results to the plan."""

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.app.check.release_data import release_data_for
from pawl.app.cluster import Cluster
from pawl.app.planning.helm_charts import with_api_changes
from pawl.app.planning.late_findings import with_findings
from pawl.core.model.actions import InstallAddOn
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.charts import ChartPreview, PlannedChart
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan, SkippedCheck
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.version import Minor, release_prefix
from pawl.core.planning.add_ons import chart_changes
from pawl.core.preflight.checks.add_ons import chart_findings


async def with_rendered_charts(cluster: Cluster, plan: Plan, state: ClusterState) -> Plan:
    """Return a rollback plan with the diffs and findings of its Helm steps.

    Raises:
        Refused: A chart cannot be installed, or would delete data.
    """
    installs = [step.action for step in plan.steps if isinstance(step.action, InstallAddOn)]
    found: list[Finding] = []
    for add_on in cluster.config.add_ons:
        own = [action for action in installs if action.workload == add_on.workload]
        installed = state.add_on(add_on.workload)
        if not own or not installed or not installed.helm or installed.helm.owner:
            continue
        try:
            if installed.helm.is_pending:  # The step ends that operation first.
                raise StepFailed(f"the release is {installed.helm.status}")
            previews = await _preview(cluster, plan, state, add_on, own)
        except (StepFailed, Unreachable) as error:  # The step checks the chart and its CRDs again.
            skipped = SkippedCheck(name=f"charts of Helm release {add_on.release}", why=str(error))
            plan = replace(plan, skipped_checks=(*plan.skipped_checks, skipped))
            continue
        by_version = {(a.workload, a.new): p for a, p in zip(own, previews, strict=True)}
        plan = plan.announcing(chart_changes(plan.steps, by_version))
        way_out = f"To roll back everything else, remove {add_on.release} from pawl.yaml."
        for each in (f for preview in previews for f in chart_findings(add_on.workload, preview)):
            remedy = f"{each.remedy} {way_out}" if each.is_blocking else each.remedy
            found.append(replace(each, remedy=remedy))
    return with_findings(cluster, plan, state, found) if found else plan


async def _preview(
    cluster: Cluster,
    plan: Plan,
    state: ClusterState,
    add_on: AddOnConfig,
    installs: Sequence[InstallAddOn],
) -> list[ChartPreview]:
    running = (release_prefix(server.version or "") for server in state.api_servers)
    if not (current := next(filter(None, running), "")):
        raise Unreachable("no API server reports its version")
    charts = []
    for action in installs:
        versions = action.charts
        if action.new not in versions:
            versions = dict(await cluster.add_ons.charts(add_on, action.new))
        if action.new not in versions:
            raise StepFailed(f"no version of the chart {add_on.chart} installs {action.new}")
        # An add-on that was upgraded before the control plane is rolled back after it.
        is_last = action.when == "before" and plan.target.includes("control-plane")
        kubernetes = (plan.target.kubernetes if is_last else "") or current
        chart = PlannedChart(version=versions[action.new], kubernetes=kubernetes, is_rollback=True)
        data = release_data_for(cluster.config)
        charts.append(with_api_changes(chart, Minor.parse(current), data))
    return await cluster.add_ons.preview(add_on, charts)
