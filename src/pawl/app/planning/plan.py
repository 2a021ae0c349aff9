"""Create an upgrade plan: observe the cluster, run compatibility checks, and call the planner.

Planning does not change the cluster. `pawl.core.planning.planner` computes the plan. This module
supplies its inputs: exact releases, compatibility findings, waivers, and the checksums of the files
to install.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pawl.app.check import kubeadm_config, waivers
from pawl.app.check.plan_evidence import (
    PREFLIGHT_CHECKS,
    PreflightCollector,
    PreflightResult,
    validate_flags_on_hosts,
)
from pawl.app.check.release_data import release_data_for
from pawl.app.cluster import Cluster
from pawl.app.planning import own_plans
from pawl.app.planning.helm_charts import with_charts
from pawl.app.planning.observe import observe_with_retry
from pawl.app.planning.releases import (
    NewestReleases,
    known_releases,
    releases_by_minor,
    resolve_release,
)
from pawl.app.planning.template_preview import with_template_problems, with_version_files
from pawl.app.runs.packs import fault_findings
from pawl.core.adapters.config.kubespray import read as read_kubespray
from pawl.core.engine.checksums import collect_checksums
from pawl.core.model import pod_network
from pawl.core.model.actions import BackupEtcd
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import ArtifactError, PawlError, Refused, StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import KEEP, Plan, SkippedCheck, Target
from pawl.core.model.replay import fold
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.model.upgrade_record import Part
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.model.waivers import Waiver
from pawl.core.planning import planner
from pawl.core.planning.kubespray import newest_release
from pawl.core.ports.artifacts import ProgressCallback, ignore_progress
from pawl.core.ports.hosts import Runtime
from pawl.core.ports.journal import Journal
from pawl.core.ports.templates import Templates
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import ReleaseData, default_release_data
from pawl.core.rules import down_components, etcd, versions
from pawl.core.rules.default_etcd import with_default
from pawl.core.rules.excluded_workers import exclude
from pawl.core.rules.kubeadm_manifests import KubeadmConfig
from pawl.core.scheduling.step_durations import DurationHistory, history_of_runs
from pawl.core.steps.backup import local_snapshot_tool

PARTS: tuple[Part, ...] = ("etcd", "control-plane", "nodes")
RUNS_TO_LEARN_FROM = 5

CompatibilityCheck = Callable[[ClusterState, Target, Mapping[str, str]], Awaitable[PreflightResult]]
ChecksumPinner = Callable[
    [Plan, ClusterState], Awaitable[tuple[ClusterState, tuple[Binaries, ...]]]
]


class Goal(msgspec.Struct, frozen=True, kw_only=True):
    """The requested Kubernetes and etcd versions: a minor version ("1.37") or a release ("1.37.0").

    An empty version leaves the product unchanged, except that an etcd that kubeadm manages is
    upgraded along with Kubernetes (`pawl.core.rules.default_etcd`). `etcd="keep"` prevents
    that.

    Attributes:
        only: The parts to upgrade. The default is all of them.
        pool: Limits the node upgrade to this pool.
        nodes: Limits the node upgrade and the maintenance to these nodes or hosts.
        confirm_nodes: Changes one node at a time, and requires an approval for each.
        single_step: Skips version emulation, and with it the rollback path that it provides.
        allow_untested: Permits a minor version that pawl has not been tested with.
        releases: The exact release to use for a target or intermediate minor version.
        containerd: The containerd release to install on the nodes.
        hooks: The hooks to run once on every node.
        reboot: Whether to reboot the hosts. None applies `policy.reboot` to the drained nodes.
    """

    kubernetes: str = ""
    etcd: str = ""
    only: tuple[Part, ...] = ()
    pool: str = ""
    single_step: bool = False
    allow_untested: bool = False
    releases: dict[str, str] = {}
    containerd: str = ""
    hooks: tuple[str, ...] = ()
    reboot: RebootPolicy | None = None
    renew_certificates: bool = False
    defragment_etcd: bool = False
    nodes: tuple[str, ...] = ()
    confirm_nodes: bool = False

    @classmethod
    def from_target(cls, target: Target) -> Goal:
        """Return the goal that requests exactly the target of an existing plan."""
        return cls(
            kubernetes=target.kubernetes,
            etcd=target.etcd or KEEP,
            only=target.only,
            pool=target.pool,
            nodes=target.nodes or (),
            confirm_nodes=bool(target.confirm_nodes),
            single_step=not target.two_step,
            allow_untested=target.allow_untested,
            containerd=target.containerd,
            hooks=target.hooks,
            reboot=target.reboot,
            renew_certificates=target.renew_certificates,
            defragment_etcd=target.defragment_etcd,
        )

    def matches(self, plan: Plan) -> bool:
        """Return whether a plan does the work that this goal requests.

        A minor version matches any of its releases, because a newer patch may have been published
        since the plan was made.
        """
        for product, version in (("kubernetes", self.kubernetes), ("etcd", self.etcd)):
            if not self._includes(version, plan.target.requested.get(product, "")):
                return False
        planned = Goal.from_target(plan.target)
        return not plan.is_rollback and self == replace(
            planned, kubernetes=self.kubernetes, etcd=self.etcd, releases=self.releases
        )

    def overlaps(self, plan: Plan) -> bool:
        """Return whether a plan matches, or installs a requested version with any other options."""
        return self.matches(plan) or any(
            version and self._includes(version, release)
            for version, release in (
                (self.kubernetes, plan.target.kubernetes),
                (self.etcd, plan.target.etcd),
            )
        )

    def _includes(self, version: str, release: str) -> bool:
        requested = self.releases.get(version, version).removeprefix("v")
        return f"{release}.".startswith(f"{requested}.")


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
    new_plan, _ = await plan_with_state(
        cluster, goal, without=without, report=report, may_repair=may_repair
    )
    if keep:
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
    """Return the plan for the live cluster and the observed state, without storing anything.

    `as_of` is passed to `planner.plan_pod_moves`; the other arguments are those of `plan`.
    """
    config = cluster.config
    release_data = release_data_for(config)
    accepted, by_rule = waivers.load_if_exists(Path(config.findings.waivers))
    with cluster.cached_lists():
        state = await observe_with_retry(cluster.observer, cluster.clock)
        if may_repair and (repair := await _plan_repair(cluster, goal, state, report)):
            return repair, state
        if goal.kubernetes and (not goal.only or "control-plane" in goal.only):
            state = await with_charts(cluster, state, as_of)
        kubeadm = None
        if config.layout.supports.kubeadm_phases and goal.kubernetes and not goal.etcd:
            try:
                kubeadm = kubeadm_config.parse_config(await cluster.kube.kubeadm_config())
            except (StepFailed, Unreachable):  # the checks report why the API is unavailable
                goal = replace(goal, etcd=KEEP)
        new_plan = await compute_plan(
            goal,
            config,
            state,
            runtime=cluster.runtime,
            newest_releases=latest_patches_by_minor(known_releases(release_data)[0]),
            check_compatibility=PreflightCollector(
                cluster, release_data, skipped_checks(without, config), by_rule
            ),
            pin=partial(
                collect_checksums,
                artifacts=cluster.artifacts,
                runtime=cluster.runtime,
                report=report,
            ),
            accepted=accepted,
            release_data=release_data,
            experience=past_step_durations(cluster.journal),
            as_of=as_of,
            kubeadm=kubeadm,
            templates=cluster.templates,
        )
    if faults := tuple(fault_findings(cluster)):
        new_plan = replace(new_plan, findings=(*new_plan.findings, *faults)).with_digest()
    new_plan = await _with_test_restore_gap(new_plan, cluster, state)
    return await _with_network_check_gap(new_plan, cluster, state), state


async def _plan_repair(
    cluster: Cluster, goal: Goal, state: ClusterState, report: ProgressCallback
) -> Plan | None:
    """Return the plan that moves failing components to the goal's patch release, if any."""
    if not down_components.has_outage(state):
        return None
    newest = latest_patches_by_minor(known_releases(release_data_for(cluster.config))[0])
    running = chain.from_iterable(versions.running(state).values())
    target = resolve_target(goal, releases_by_minor(goal.releases, newest, running))
    if (repair := planner.plan_repair(state, target, cluster.config)) is None:
        return None
    _, binaries = await collect_checksums(repair, state, cluster.artifacts, cluster.runtime, report)
    return replace(repair, binaries=binaries).with_digest()


async def _with_test_restore_gap(plan: Plan, cluster: Cluster, state: ClusterState) -> Plan:
    """Fetch the binaries that verify snapshots of members without SSH. Return the plan with the
    reason why they are unavailable, if there is one."""
    members = [m for m in state.members if (host := state.host(m.host)) and not host.ssh]
    if not members or not any(isinstance(step.action, BackupEtcd) for step in plan.steps):
        return plan
    try:
        for version in sorted({plan.target.etcd, *(m.version or "" for m in members)} - {""}):
            await local_snapshot_tool(cluster.artifacts, Version.parse(version))
    except ArtifactError as error:
        gap = SkippedCheck(name="test restore of etcd snapshots", why=" ".join(str(error).split()))
        return replace(plan, skipped_checks=(*plan.skipped_checks, gap)).with_digest()
    return plan


async def _with_network_check_gap(plan: Plan, cluster: Cluster, state: ClusterState) -> Plan:
    """Return the plan with the reason why its pod network check cannot run, if there is one."""
    if not pod_network.needs_check(step.action for step in plan.steps):
        return plan
    if obstacle := await cluster.pod_network.obstacle():
        gap = SkippedCheck(name=pod_network.NAME, why=obstacle)
    elif len(state.nodes) == 1:
        gap = SkippedCheck(name=pod_network.PATH_NAMES["pod"], why="the cluster has one node")
    else:
        return plan
    return replace(plan, skipped_checks=(*plan.skipped_checks, gap)).with_digest()


async def plan_for_state(config: Config, state: ClusterState, goal: Goal) -> Plan:
    """Return a plan for a saved cluster state, without contacting the cluster or storing it.

    The plan is for review only. It has no checksums, so it cannot be run.
    """
    tables = release_data_for(config)
    return await compute_plan(
        goal,
        config,
        state,
        newest_releases=latest_patches_by_minor(known_releases(tables)[0]),
        accepted=waivers.load_if_exists(Path(config.findings.waivers))[0],
        release_data=tables,
    )


async def compute_plan(
    goal: Goal,
    config: Config,
    state: ClusterState,
    *,
    runtime: Runtime | None = None,
    newest_releases: NewestReleases | None = None,
    check_compatibility: CompatibilityCheck | None = None,
    pin: ChecksumPinner | None = None,
    accepted: Sequence[Waiver] = (),
    release_data: ReleaseData | None = None,
    experience: DurationHistory | None = None,
    as_of: Plan | None = None,
    kubeadm: KubeadmConfig | None = None,
    templates: Templates | None = None,
) -> Plan:
    """Create an upgrade plan from the given cluster state.

    `check_compatibility` runs the compatibility checks, and `pin` fetches the binaries and their
    checksums. A plan that was computed without them cannot be run.

    Raises:
        Refused: No safe plan exists. The error lists every reason.
    """
    running = list(chain.from_iterable(versions.running(state).values()))
    newest, kubespray = dict(newest_releases or {}), None
    if config.kubespray and as_of is None:  # a runner that only verifies a plan needs no checkout
        kubespray = read_kubespray(config.kubespray, {h.architecture for h in state.hosts} - {""})
        goals = (minor_of(goal.kubernetes), minor_of(goal.etcd))
        newest |= {m: newest_release(kubespray, v) for m, v in newest.items() if m in goals}
    release_by_minor = releases_by_minor(goal.releases, newest, running)
    if not goal.allow_untested and newest_releases:
        # An unknown minor has no known release. Assume its first one, so that PAWL-K003 refuses it.
        minors = [Minor.parse(text) for text in (goal.kubernetes, goal.etcd) if minor_of(text)]
        release_by_minor = {
            **{str(m): f"{m}.0" for m in minors if m not in newest_releases},
            **release_by_minor,
        }
    requested = resolve_target(goal, release_by_minor)
    target = with_default(
        requested, state, kubeadm, release_data or default_release_data(), goal.releases
    )
    if target.etcd and newest_releases:
        intermediate = etcd.intermediate_releases(Minor.parse(target.etcd))
        release_by_minor |= releases_by_minor(goal.releases, newest | intermediate, running)
    planned = as_of.source.cordoned if as_of else None
    included = exclude(state, target, config.policy.limits, planned=planned).apply(state)
    if check_compatibility is not None:
        found = await check_compatibility(included, target, release_by_minor)
    else:
        charts = (f"upgrade path of {a.release}" for a in config.add_ons if a.release)
        skipped = tuple(
            SkippedCheck(name=what, why="planned from a saved state")
            for what in (*PREFLIGHT_CHECKS, "workloads", *charts)
        )
        found = PreflightResult(
            PlanEvidence(skipped_checks=skipped),
            await validate_flags_on_hosts(state, target, runtime) if runtime is not None else (),
        )

    def make(target: Target, state: ClusterState, binaries: Sequence[Binaries] = ()) -> Plan:
        return planner.plan(
            state,
            target,
            config,
            releases=release_by_minor,
            complaints=found.complaints,
            evidence=found.evidence,
            waivers=accepted,
            release_data=release_data,
            binaries=binaries,
            experience=experience,
            kubespray=kubespray,
            as_of=as_of,
        )

    try:
        if pin is None:
            return make(target, state)
        try:
            plan = make(target, state)  # fails before any download, and lists the required files
        except planner.BlockedPlan as blocked:
            with suppress(StepFailed, Unreachable):
                checked = await with_template_problems(state, blocked.steps, templates)
                if checked is not state:
                    make(target, checked)  # fails again, and also reports Terraform's blockers
            raise
        state = await with_template_problems(state, plan.steps, templates)
        fetched = await pin(plan, state)
        if check_compatibility is not None and any(
            query.cause == "no-binary" for query in found.evidence.not_validated
        ):
            found = await check_compatibility(
                included, target, release_by_minor
            )  # can now query the downloaded binaries
        return with_version_files(make(target, *fetched), templates)
    except Refused as refused:
        if target == requested:
            raise
        non_etcd_complaints = tuple(c for c in found.complaints if c.component != "etcd")
        found = PreflightResult(found.evidence, non_etcd_complaints)
        unrelated = _refusal_reasons(partial(make, requested, state))
        hint = _opt_out_hint(target)
        reasons = [r if r in unrelated else f"{r} {hint}" for r in refused.reasons]
        raise Refused(reasons, refused.blockers) from None
    except ArtifactError as error:
        if target == requested or error.component != "etcd":
            raise
        raise ArtifactError(f"{error}\n{_opt_out_hint(target)}") from error


def _refusal_reasons(make: Callable[[], Plan]) -> tuple[str, ...]:
    try:
        make()
    except Refused as refused:
        return refused.reasons
    return ()


def _opt_out_hint(target: Target) -> str:
    return (
        f"The plan includes etcd {target.etcd} by default; to upgrade only Kubernetes, pass "
        "`--etcd keep`."
    )


def resolve_target(goal: Goal, release_by_minor: Mapping[str, str]) -> Target:
    """Convert the upgrade that the user requested to the planner's input, resolving each minor
    version to an exact release."""
    return Target(
        kubernetes=resolve_release(goal.kubernetes, "Kubernetes", release_by_minor),
        etcd="" if goal.etcd == KEEP else resolve_release(goal.etcd, "etcd", release_by_minor),
        etcd_choice="keep" if goal.etcd == KEEP else msgspec.UNSET,
        two_step=not goal.single_step,
        only=goal.only,
        pool=goal.pool,
        nodes=goal.nodes or msgspec.UNSET,
        confirm_nodes=goal.confirm_nodes or msgspec.UNSET,
        allow_untested=goal.allow_untested,
        containerd=goal.containerd,
        hooks=goal.hooks,
        reboot=goal.reboot,
        renew_certificates=goal.renew_certificates,
        defragment_etcd=goal.defragment_etcd,
    )


def skipped_checks(options: Sequence[str], config: Config) -> dict[str, str]:
    """Return the reason for each compatibility check that an option or a setting disables."""
    disabled: dict[str, str] = {
        check: "findings.skip in pawl.yaml"
        for check in PREFLIGHT_CHECKS
        if check in config.findings.skip
    }
    return {**disabled, **{check: f"--no-{check}" for check in options}}


def past_step_durations(journal: Journal) -> DurationHistory:
    """Return how long the steps took in this cluster's most recent runs."""
    found = []
    for run in journal.runs()[:RUNS_TO_LEARN_FROM]:
        events = journal.events(run)
        with suppress(KeyError, PawlError):  # the plan is missing or damaged
            found.append((journal.plan(fold(events).plan, past=True), events))
    return history_of_runs(found)
