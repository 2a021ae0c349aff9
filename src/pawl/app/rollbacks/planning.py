"""Supply the planner's inputs for a rollback's target, and check the resulting plan."""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.planning.etcd_limits import require_no_etcd_users
from pawl.app.planning.inventory_changes import with_inventory_changes
from pawl.app.planning.late_findings import with_findings
from pawl.app.planning.machine_deletions import with_address_findings
from pawl.app.planning.object_changes import with_object_changes
from pawl.app.planning.restart_checks import with_restart_checks
from pawl.app.planning.template_preview import require_publishable, with_version_files
from pawl.app.reporting.report import recent_runs
from pawl.app.rollbacks.charts import with_rendered_charts
from pawl.app.rollbacks.history import journal_run
from pawl.app.rollbacks.readiness import with_readiness
from pawl.app.rollbacks.restarts import with_forced_restarts
from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.engine import plan_records, timing_records
from pawl.core.engine.checksums import with_rollback_checksums
from pawl.core.engine.cloud_access import access_findings
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions.repair import FAILED_TOO
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.facts.kubespray import Kubespray
from pawl.core.model.findings import Code, Finding, Trait
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.similar_findings import merge_unread
from pawl.core.model.version import Version, minor_of
from pawl.core.planning import planner
from pawl.core.planning.downgrade import reverts_finalization
from pawl.core.planning.kubespray import version_prefix
from pawl.core.planning.repair import repair_blockers
from pawl.core.planning.rollback import manual_repair
from pawl.core.planning.rollback.restore import RestoredVersions
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.preflight.checks.packages import unverified_packages
from pawl.core.preflight.incident import incident_findings
from pawl.core.rules import interrupted, outages
from pawl.core.rules.diagnosis import diagnose, unexplained_sources
from pawl.core.rules.excluded_workers import Exclusion, exclude
from pawl.core.rules.rollback_limits import downgrade_blocker


async def plan_for_target(
    cluster: Cluster,
    state: ClusterState,
    target: Target,
    origin: Origin,
    report: ProgressCallback = ignore_progress,
    restored: RestoredVersions | None = None,
    *,
    is_preview: bool = True,
    warnings: Sequence[Finding] = (),
) -> Plan | None:
    """Return the sealed rollback plan for a target, or None if the cluster has reached it.

    If it repairs the control plane (`Plan.is_repair`), another plan for the target must follow.
    See `with_readiness` for `report` and `is_preview`, and `planner.plan_rollback` for the
    other arguments. `warnings` are added to the plan's findings.

    Raises:
        Refused: Part of the cluster cannot be read, or the cluster is not ready for the rollback.
        ArtifactError: An old release cannot be downloaded.
    """
    excluded = _skipped_workers(cluster, state, target)
    state = excluded.apply(state)
    make = partial(planner.plan_rollback, state, target, cluster.config, origin, restored=restored)
    waived: list[Finding] = []
    binaries: tuple[Binaries, ...] = ()
    can_confirm = plan_records.trusted_hosts(state) or state.has_api
    # Others may be able to write to the journal, so the hosts must confirm the upgrade's plan.
    if (
        can_confirm
        and (found := journal_run(cluster, origin.run))
        and await plan_records.read(cluster, found[0])
    ):
        upgrade, view = found
        kubespray = Kubespray(prefix=version_prefix(upgrade))
        binaries = upgrade.binaries
        make = partial(make, binaries=binaries, kubespray=kubespray)
        # The workload waivers of a completed upgrade may have expired or been revoked since.
        is_past = view.outcome == "done" and reverts_finalization(state, target)
        codes = {Code.GROUP_MAY_RUN_ETCD, *(() if is_past else Code.having(Trait.WORKLOAD))}
        waived = [f for f in upgrade.findings if f.waived and f.code in codes]
    repair = partial(planner.plan_repair, state, target, cluster.config, origin, binaries=binaries)
    if restored is not None and outages.has_outage(state):
        plan = repair(restored=restored)  # The restore needs only the binaries.
    elif restored is not None or (plan := repair(tried=failed_repairs(cluster, target))) is None:
        # This limit comes first, because the advice for an unreadable cluster would exceed it.
        minor = minor_of(target.kubernetes) if target.includes("control-plane") else None
        if minor and not state.has_api and (blocker := downgrade_blocker(state, minor)):
            raise Refused([f"{Code.NO_ROLLBACK} {blocker}"])
        _require_readable(state, target)
        make = partial(make, experience=await timing_records.read(cluster, state))
        plan = make()
        if plan and restored is None:
            await require_no_etcd_users(cluster, plan, state)
        if plan and any(step.action.node or step.action.changed_add_ons for step in plan.steps):
            plan = make(moves=await _forecast_drains(cluster, plan, state))
    if plan is None:
        return None
    plan = replace(
        plan, findings=(*plan.findings, *waived, *manual_repair.skipped_workers(excluded, plan))
    )
    plan = await with_forced_restarts(cluster, plan, state)
    plan = await with_rendered_charts(cluster, plan, state)
    plan = await with_address_findings(cluster, plan, state)
    await require_publishable(state, plan, cluster.templates)
    plan = with_inventory_changes(
        with_version_files(plan, cluster.templates), state, cluster.config
    )
    approved = len(plan.binaries)  # The upgrade's approval covers these packages.
    plan = await with_rollback_checksums(plan, state, cluster.artifacts, cluster.runtime, report)
    plan = with_findings(cluster, plan, state, [*unverified_packages(plan.binaries[approved:])])
    plan = await with_object_changes(cluster, plan, state)
    if plan.origin and plan.origin.from_minor:
        plan = await with_readiness(cluster, plan, state, report, is_preview=is_preview)
    else:
        if plan.replaces_without_api:
            plan = with_findings(cluster, plan, state, repair_blockers(state, plan))
        warnings = (*incident_findings(plan, state, cluster.config), *warnings)
    warnings = (*warnings, *await access_findings(cluster, plan, state))
    return replace(plan, findings=(*plan.findings, *warnings)).with_digest()


def failed_repairs(cluster: Cluster, target: Target) -> set[str]:
    """Return the hosts on which the target's versions have failed too, in the latest runs."""
    hosts: set[str] = set()
    for run, plan in recent_runs(cluster.journal):
        if not plan.is_repair or plan.target.kubernetes != target.kubernetes:
            break
        view = read_run_state(cluster.journal, run)
        hosts.update(s.action.host for s in plan.steps if FAILED_TOO in view.step(s.id).milestones)
    return hosts


def _skipped_workers(cluster: Cluster, state: ClusterState, target: Target) -> Exclusion:
    """Return the unavailable workers that need no rollback, or that pawl cannot reach."""
    repairable = [
        node.name
        for node in state.nodes
        if target.kubernetes and node.kubelet and target.reverts_node(Version.parse(node.kubelet))
        if (host := state.host(node.host)) and not host.ssh_failed
    ]
    return exclude(state, target, cluster.config.policy.limits, busy=repairable)


def is_readable(cluster: Cluster, state: ClusterState, target: Target) -> bool:
    """Return whether pawl can read everything that it needs for a rollback without a repair."""
    state = _skipped_workers(cluster, state, target).apply(state)
    return not interrupted.unexplained(state, target)


def _require_readable(state: ClusterState, target: Target) -> None:
    """Raise `Refused` if anything is unreadable, other than what an interrupted run has stopped."""
    if unavailable := interrupted.unexplained(state, target):
        causes = diagnose(state)
        others = unexplained_sources(replace(state, unread=tuple(unavailable)), causes)
        reasons = [f"{source} could not be read: {why}" for source, why in merge_unread(others)]
        remedies = [*manual_repair.instructions(state, target)] or [
            "pawl needs the full cluster state to plan a rollback. Restore the unavailable "
            "components first."
        ]
        raise Refused([*reasons, *remedies])


async def _forecast_drains(cluster: Cluster, plan: Plan, state: ClusterState) -> DrainForecast:
    """Predict a rollback's drains, because the workloads may have changed since the upgrade."""
    nodes = tuple(s.action.node for s in plan.steps if s.action.node)
    try:
        facts = await with_restart_checks(cluster.kube, await cluster.workloads.read(), nodes)
    except Unreachable as error:  # Each drain reads the workloads again.
        return DrainForecast(unread=(Unread(source="workloads", why=str(error)),))
    facts = await with_empty_dir_sizes(cluster.workloads, facts, nodes)
    runtime = max(step.action.maintenance.containerd for step in plan.steps)
    target = replace(plan.target, containerd=runtime, nodes=nodes)
    timeout = cluster.config.policy.timeouts.eviction
    return forecast_drains(facts, state, target, pace=plan.pace, eviction_timeout=timeout)
