"""Add the workloads that the old controller manager will restart to a rollback plan."""

from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.planning.late_findings import with_findings
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, finding
from pawl.core.model.plan import Plan
from pawl.core.planning import early_emulation
from pawl.core.rules.rollback_restarts import restart_findings, restarts_workloads

RESTART_SECONDS = 30.0
"""A rough downtime for a single pod: its default termination grace period."""


async def with_forced_restarts(cluster: Cluster, plan: Plan, state: ClusterState) -> Plan:
    """Return the plan with these findings and their downtime.

    Raises:
        Refused: A new pod would be rejected, and the plan cannot repair the cause first.
    """
    if not any(restarts_workloads(step.action) for step in plan.steps):
        return plan
    try:
        if not state.has_api:
            raise Unreachable("the API is down")
        restarts = await cluster.kube.forced_restarts()
    except (StepFailed, Unreachable) as error:  # The step checks them again.
        message = f"those that the new version created or changed will restart. Not listed: {error}"
        unread = finding(Code.CONTROLLERS_RESTART_PODS, "StatefulSets", message)
        return replace(plan, findings=(*plan.findings, unread))
    advice, can_emulate = "", bool(plan.target.emulate) and not plan.is_repair
    if can_emulate:
        advice = "The emulation comes first, and pawl stops if the pod is still rejected then."
    elif not plan.is_repair and early_emulation.is_available(state, plan.target):
        advice = (
            f"If the upgrade broke a webhook, run `{early_emulation.emulate_command(plan.target)}`."
        )
    announced = {each.workload for each in plan.downtime}
    downtime = (
        AnnouncedDowntime(workload=each.workload, cause="controller", seconds=RESTART_SECONDS)
        for each in restarts
        if each.replicas == 1 and each.workload not in announced
    )
    found = [*restart_findings(restarts, advice, is_repaired_first=can_emulate)]
    return with_findings(cluster, replace(plan, downtime=(*plan.downtime, *downtime)), state, found)
