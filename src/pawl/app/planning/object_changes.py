"""Add the changes of kubeadm's objects to a plan, with a blocker for each conflict."""

from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.planning.late_findings import with_findings
from pawl.core.formats import kubeadm_objects
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, SkippedCheck
from pawl.core.planning.kubeadm import control_plane_hosts


async def with_object_changes(cluster: Cluster, plan: Plan, state: ClusterState) -> Plan:
    """Return the plan with its diffs, or with the reason why they are unknown.

    Raises:
        Refused: kubeadm and the operator change the same field.
    """
    if cluster.kubeadm is None:
        return plan
    try:
        updates = await cluster.kubeadm.preview(plan, plan.steps, control_plane_hosts(state))
    except (StepFailed, Unreachable) as error:
        why = f"{str(error).rstrip('.')}; the run checks them before it changes them"
        skipped = SkippedCheck(name="changes to kubeadm's objects", why=why)
        return replace(plan, skipped_checks=(*plan.skipped_checks, skipped))
    if conflicts := [f for update in updates for f in kubeadm_objects.conflict_findings(update)]:
        plan = with_findings(cluster, plan, state, conflicts)
    return plan.announcing(c for update in updates for c in kubeadm_objects.announced(update))
