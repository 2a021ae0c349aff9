"""Create an upgrade plan: observe the cluster, run compatibility checks, and call the planner.

Planning does not change the cluster. This module reads the planner's inputs, and seals the plan
that `passes.compute_plan` makes from them.
"""

from collections.abc import Sequence
from functools import partial
from itertools import chain

from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.check.plan_evidence import (
    PREFLIGHT_CHECKS,
    PreflightCollector,
)
from pawl.app.check.release_data import release_data_for
from pawl.app.cluster import Cluster
from pawl.app.planning import own_plans
from pawl.app.planning.earlier_attempts import earlier_attempts
from pawl.app.planning.etcd_limits import require_no_etcd_users
from pawl.app.planning.goal import Goal, resolve_target
from pawl.app.planning.helm_charts import with_charts
from pawl.app.planning.late_findings import with_findings
from pawl.app.planning.machine_deletions import with_address_findings
from pawl.app.planning.object_changes import with_object_changes
from pawl.app.planning.observe import observe_with_retry
from pawl.app.planning.passes import Lookups, PlanInputs, compute_plan
from pawl.app.planning.releases import (
    known_releases,
    releases_by_minor,
)
from pawl.app.planning.template_preview import with_version_files
from pawl.app.runs.packs import fault_findings
from pawl.core.engine import timing_records
from pawl.core.engine.checksums import collect_checksums
from pawl.core.engine.cloud_access import access_findings
from pawl.core.engine.run_records import close_if_superseded
from pawl.core.model import pod_network
from pawl.core.model.actions import BackupEtcd
from pawl.core.model.errors import ArtifactError, Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import KEEP, Plan, SkippedCheck
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Version
from pawl.core.planning import planner
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.preflight.checks.packages import unverified_packages
from pawl.core.preflight.incident import incident_findings
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.rules import health, versions
from pawl.core.rules.root_causes import with_diagnosis
from pawl.core.steps.backup import local_snapshot_tool


async def plan(
    cluster: Cluster,
    goal: Goal,
    *,
    without: Sequence[str] = (),
    report: ProgressCallback = ignore_progress,
    keep: bool = True,
    may_repair: bool = False,
) -> Plan:
    """Return a plan that upgrades the cluster to `goal`.

    Args:
        cluster: The cluster to plan for.
        goal: The target versions.
        without: Compatibility checks to skip (see `PREFLIGHT_CHECKS`). The plan records each
            skipped check.
        report: Receives the progress of binary downloads.
        keep: Whether to save the plan in the journal, so that it can be approved.
        may_repair: Whether the plan may only repair components that are down (`Plan.is_repair`).

    Raises:
        Refused: No safe plan exists. The error lists every reason and how to fix it.
    """
    new_plan, state = await plan_with_state(
        cluster, goal, without=without, report=report, may_repair=may_repair
    )
    if keep:
        await close_if_superseded(cluster, state)
        cluster.journal.save_plan(new_plan)
    own_plans.remember(cluster, new_plan)
    return new_plan


async def plan_with_state(
    cluster: Cluster,
    goal: Goal,
    *,
    without: Sequence[str] = (),
    report: ProgressCallback = ignore_progress,
    as_of: Plan | None = None,
    may_repair: bool = False,
) -> tuple[Plan, ClusterState]:
    """Return the sealed plan for the live cluster and the observed state, and store nothing.

    `as_of` is passed to `planner.plan_upgrade`; the other arguments are those of `plan`.
    """
    with cluster.cached_lists():
        state = await observe_with_retry(cluster.observer, cluster.clock)
        new_plan = await _plan_repair(cluster, goal, state, report) if may_repair else None
        if new_plan is None:
            if goal.kubernetes and (not goal.only or "control-plane" in goal.only):
                state = await with_charts(cluster, state, as_of)
            try:
                new_plan = await _plan_upgrade(cluster, goal, state, without, report, as_of)
            except Refused as refused:
                raise with_diagnosis(refused, state) from None
    return new_plan.with_digest(), state


async def plan_for_state(config: Config, state: ClusterState, goal: Goal) -> Plan:
    """Return a plan for a saved cluster state, without contacting the cluster or storing it.

    The plan is for review only. It has no checksums, so it cannot be run.
    """
    return (await compute_plan(goal, _local_inputs(config, state))).with_digest()


def _local_inputs(config: Config, state: ClusterState) -> PlanInputs:
    """Return the inputs that are stored on the workstation."""
    tables = release_data_for(config)
    return PlanInputs(
        config=config,
        state=state,
        release_data=tables,
        newest_releases=latest_patches_by_minor(known_releases(tables)[0]),
        accepted=waivers.load(config.findings.waivers).by_code,
    )


async def _plan_upgrade(
    cluster: Cluster,
    goal: Goal,
    state: ClusterState,
    without: Sequence[str],
    report: ProgressCallback,
    as_of: Plan | None,
) -> Plan:
    config = cluster.config
    is_unread = config.layout.supports.kubeadm_phases and state.kubeadm is None
    if is_unread and goal.kubernetes and not goal.etcd:
        goal = replace(goal, etcd=KEEP)  # The checks report why the API is unavailable.
    experience = await timing_records.read(cluster, state)
    inputs = replace(_local_inputs(config, state), experience=experience, as_of=as_of)
    _, by_rule = waivers.load(config.findings.waivers)
    skipped = skipped_checks(without, config)
    lookups = Lookups(
        check_compatibility=PreflightCollector(cluster, inputs.release_data, skipped, by_rule),
        pin=partial(
            collect_checksums, artifacts=cluster.artifacts, runtime=cluster.runtime, report=report
        ),
        templates=cluster.templates,
    )
    upgrade = await with_object_changes(cluster, await compute_plan(goal, inputs, lookups), state)
    upgrade = await with_address_findings(cluster, upgrade, state)
    await require_no_etcd_users(cluster, upgrade, state)
    gaps = [await gap(upgrade, cluster, state) for gap in (_test_restore_gap, _network_check_gap)]
    return replace(
        upgrade,
        findings=(
            *upgrade.findings,
            *fault_findings(cluster),
            *await access_findings(cluster, upgrade, state),
            *await cluster.unmatched_names(state, upgrade),
            *await earlier_attempts(cluster, upgrade),
        ),
        skipped_checks=(*upgrade.skipped_checks, *filter(None, gaps)),
    )


async def _plan_repair(
    cluster: Cluster, goal: Goal, state: ClusterState, report: ProgressCallback
) -> Plan | None:
    """Return the plan that moves failing components to the goal's patch release, if any."""
    if not health.problems(state):
        return None
    newest = latest_patches_by_minor(known_releases(release_data_for(cluster.config))[0])
    running = chain.from_iterable(versions.running(state).values())
    target = resolve_target(goal, releases_by_minor(goal.releases, newest, running))
    if (repair := planner.plan_repair(state, target, cluster.config)) is None:
        return None
    _, binaries = await collect_checksums(repair, state, cluster.artifacts, cluster.runtime, report)
    findings = (*repair.findings, *incident_findings(repair, state, cluster.config))
    repair = replace(repair, binaries=binaries, findings=findings)
    repair = with_version_files(repair, cluster.templates)
    return with_findings(cluster, repair, state, [*unverified_packages(binaries)])


async def _test_restore_gap(
    plan: Plan, cluster: Cluster, state: ClusterState
) -> SkippedCheck | None:
    """Fetch the binaries that verify snapshots of members without SSH, or return why that fails."""
    members = [m for m in state.members if (host := state.host(m.host)) and not host.ssh]
    if members and any(isinstance(step.action, BackupEtcd) for step in plan.steps):
        try:
            for version in sorted({plan.target.etcd, *(m.version or "" for m in members)} - {""}):
                await local_snapshot_tool(cluster.artifacts, Version.parse(version))
        except ArtifactError as error:
            why = " ".join(str(error).split())
            return SkippedCheck(name="test restore of etcd snapshots", why=why)
    return None


async def _network_check_gap(
    plan: Plan, cluster: Cluster, state: ClusterState
) -> SkippedCheck | None:
    """Return why the plan's pod network check cannot run, if it needs one."""
    if pod_network.needs_check(step.action for step in plan.steps):
        if obstacle := await cluster.pod_network.obstacle():
            return SkippedCheck(name=pod_network.NAME, why=obstacle)
        if len(state.nodes) == 1:
            return SkippedCheck(name=pod_network.PATH_NAMES["pod"], why="the cluster has one node")
    return None


def skipped_checks(options: Sequence[str], config: Config) -> dict[str, str]:
    """Return the reason for each compatibility check that an option or a setting disables."""
    disabled: dict[str, str] = {
        check: "findings.skip in pawl.yaml"
        for check in PREFLIGHT_CHECKS
        if check in config.findings.skip
    }
    return {**disabled, **{check: f"--no-{check}" for check in options}}
