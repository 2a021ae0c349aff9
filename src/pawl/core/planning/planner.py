"""Computes a plan from the cluster state, the target and the configuration.

Planning is pure and deterministic, and `state.taken_at` is its only source of time. The order is
fixed: preflight, add-ons, etcd, API servers, controllers, nodes, kube-proxy, add-ons, and final
verification. The module that plans each part explains its position. Changes that are already in
place produce no step, so replanning after a crash yields exactly the remaining steps, with the same
IDs.

An upgrade across several minor versions first takes etcd through all of its hops, and then the
control plane through each minor version. Nodes are upgraded at the end, and in between only if the
skew policy requires it.

A rollback is a plan for a target with older versions. `downgrade` orders its steps.

`plan_upgrade`, `plan_rollback` and `plan_repair` return a plan without a digest. The caller adds
what only it can look up, and then seals the plan once, with `Plan.with_digest`.
"""

import hashlib
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import UNSET

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model import waivers as waiver_model
from pawl.core.model.actions import (
    STAGING_ACTIONS,
    BackupEtcd,
    CheckRollbackReadiness,
    Finalization,
    InstallAddOn,
    MaintainNode,
    MoveEtcdLeader,
    Preflight,
    PublishTemplate,
    ReplaceMachine,
    SetEtcdTag,
    StageBinaries,
    UpdateInventory,
    UpdatePackageSources,
    VerifyGroup,
    VerifyUpgrade,
)
from pawl.core.model.actions.checkpoints import Gate
from pawl.core.model.binaries import Binaries
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits, machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import (
    effective_api_server_minor,
    effective_controller_minor,
)
from pawl.core.model.facts.host_config import FlagRejection
from pawl.core.model.facts.kubespray import Kubespray
from pawl.core.model.findings import Code, Finding, Severity, Subject
from pawl.core.model.json_input import decode_json
from pawl.core.model.plan import Origin, Plan, SkippedCheck, Source, Step, Target
from pawl.core.model.release_notes import URGENT
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, Version
from pawl.core.planning import (
    add_ons,
    host_files,
    installer,
    joining,
    kubeadm,
    maintenance,
    repair,
    restarts,
    stacked_etcd,
)
from pawl.core.planning.as_planned import as_planned, leaders, with_lost_workers
from pawl.core.planning.control_plane import plan_control_plane
from pawl.core.planning.downgrade import plan_downgrade, reverts_finalization
from pawl.core.planning.downtime import announce_downtime, with_downtime
from pawl.core.planning.draft import Draft
from pawl.core.planning.etcd import complete_etcd, plan_etcd
from pawl.core.planning.hops import hop_release
from pawl.core.planning.kubespray import (
    inventory_blockers,
    plan_inventory,
    uses_kubespray,
    with_inventory,
)
from pawl.core.planning.maintenance_steps import plan_maintenance
from pawl.core.planning.node_selection import (
    add_node_approvals,
    validate_selected_nodes,
    validate_selected_pool,
)
from pawl.core.planning.nodes import plan_nodes
from pawl.core.planning.release_warnings import release_warnings
from pawl.core.planning.rollback import caveats, restore
from pawl.core.planning.rollback.paths import as_rollback_step, with_rollback_paths
from pawl.core.planning.spread import plan_spread
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import ReleaseData, default_release_data
from pawl.core.release_data.table import data_version
from pawl.core.rules import health, interrupted, skew
from pawl.core.rules.access_gaps import access_gaps
from pawl.core.rules.connectivity import connection_failure
from pawl.core.rules.default_etcd import MINIMUM, required
from pawl.core.rules.deletions import planned_group, unfinished_replacements
from pawl.core.rules.excluded_workers import exclude, workers_of
from pawl.core.rules.pool_sizes import pool_sizes
from pawl.core.rules.rollback_limits import api_server_versions
from pawl.core.rules.root_causes import (
    OUTAGES,
    fold_unready_nodes,
    root_causes,
    without_undecided_notes,
)
from pawl.core.rules.versions import running, version_of
from pawl.core.scheduling.step_durations import DurationHistory, with_measured_pace

_SUPPORTING_ACTIONS = (
    *STAGING_ACTIONS,
    BackupEtcd,
    CheckRollbackReadiness,
    Gate,
    MoveEtcdLeader,
    PublishTemplate,
    SetEtcdTag,
    UpdateInventory,
    UpdatePackageSources,
    VerifyGroup,
    VerifyUpgrade,
)
"""The actions that prepare, check or record a change, and show no difference from the target."""


class BlockedPlan(Refused):
    """A refusal with the steps that were planned, so that a caller can check them as well."""

    def __init__(
        self, reasons: Sequence[str], blockers: Sequence[Finding], steps: Sequence[Step]
    ) -> None:
        super().__init__(reasons, blockers)
        self.steps = tuple(steps)


def plan(state: ClusterState, target: Target, config: Config, **options: Any) -> Plan:
    """Return the sealed result of `plan_upgrade`, for a caller that has nothing to add."""
    return plan_upgrade(state, target, config, **options).with_digest()


def plan_upgrade(
    state: ClusterState,
    target: Target,
    config: Config,
    *,
    releases: Mapping[str, str] | None = None,
    complaints: Sequence[FlagRejection] = (),
    evidence: PlanEvidence | None = None,
    waivers: Sequence[waiver_model.Waiver] = (),
    release_data: ReleaseData | None = None,
    binaries: Sequence[Binaries] = (),
    experience: DurationHistory | None = None,
    as_of: Plan | None = None,
    kubespray: Kubespray | None = None,
) -> Plan:
    """Return the plan that upgrades the cluster from its current state to the requested versions.

    Args:
        state: The observed cluster state.
        target: The requested versions.
        config: The cluster's pawl.yaml.
        releases: The release to use for each intermediate minor version, such as {"1.37": "1.37.3"}
            or {"3.5": "3.5.33"}. etcd defaults to the newest release in the release data.
        complaints: The flags in use that the target binaries rejected.
        evidence: The results of the other lookups made before planning.
        waivers: The waivers to apply to findings.
        release_data: The release data. Defaults to the data shipped with pawl.
        binaries: The checksums of the binaries that may be installed. Without them, the plan only
            names the binaries that it needs.
        experience: Step durations from earlier runs on this cluster.
        as_of: A stored plan that is being verified. Harmless changes since it was made, such as
            elections, staged binaries and lost workers, then do not affect the steps.
        kubespray: The operator's Kubespray inventory and checkout.

    Raises:
        Refused: No plan is possible. The error lists every blocker from the checks and the planner.
    """
    data = release_data or default_release_data()
    excluded = exclude(
        state, target, config.policy.limits, planned=as_of.source.cordoned if as_of else None
    )
    state = excluded.apply(state)
    facts = checks.Facts(
        state=state,
        target=target,
        config=config,
        complaints=tuple(complaints),
        evidence=evidence,
        release_data=data,
        moves=evidence.moves if evidence else None,
        binaries=tuple(binaries),
        excluded=excluded,
    )
    found = (*checks.run(facts), *inventory_blockers(state, target, config))
    findings, used = waiver_model.apply(found, tuple(waivers), iso_date(state.taken_at))
    blockers = [f for f in findings if f.is_blocking]
    for code in (Code.CLUSTER_TOO_OLD, Code.TARGET_NOT_ALLOWED, Code.ETCD_AUTHENTICATION):
        if unsupported := [f for f in blockers if f.code == code]:
            # Other findings are incomplete for such a cluster.
            raise Refused([f.sentence() for f in unsupported], unsupported)
    if failure := connection_failure(blockers, state):
        raise Refused([failure.sentence()], [failure])
    known = evidence or PlanEvidence()
    skipped = (*known.skipped_checks, *access_gaps(state, config, known.uses))
    if any(f.code == Code.NO_UPGRADE_METHOD for f in blockers):
        # There are no steps to plan, but the findings also apply to an upgrade with another tool.
        warnings = [f for f in findings if f.severity is Severity.WARNING]
        reasons = [
            waiver_model.format_blocker(f) for f in root_causes(blockers, state, known.notes)
        ]
        reasons += [f"Warning: {f.sentence()}" for f in root_causes(warnings, state)]
        raise Refused([*reasons, *map(str, skipped)], blockers)
    if as_of is not None:  # only after the checks, which need the live facts
        state = as_planned(with_lost_workers(state, as_of), as_of.source)
    draft = Draft(
        state=state,
        target=target,
        config=config,
        releases={
            **latest_patches_by_minor(r for r in data.releases if r.project == "etcd"),
            **{Minor.parse(m): Version.parse(v) for m, v in (releases or {}).items()},
        },
        moves=facts.moves,
        experience=experience or (),
        binaries=facts.binaries,
        add_ons=facts.add_on_schedules(),
        charts=known.charts,
        kubespray=kubespray or Kubespray(),
        uses=known.uses,
        kubeadm_etcd=known.joining_node.default_etcd,
        stored_steps=frozenset(s.id for s in as_of.steps) if as_of else frozenset(),
    )
    if evidence and evidence.kubeadm:
        draft.kubeadm_flags = evidence.kubeadm.extra_args.get("kube-apiserver", ())
    if target.kubernetes:
        draft.minimum_etcd = required(data, MINIMUM, Minor.parse(target.kubernetes))
    validate_selected_pool(draft)
    validate_selected_nodes(draft)
    _steps(draft)
    if target.confirm_nodes:
        add_node_approvals(draft)
    kubeadm.prepend_image_staging(draft, state)
    expired_waivers = (
        [f.sentence() for f in findings if f.code == Code.WAIVER_EXPIRED] if blockers else []
    )
    if excluded.refusal:
        blockers = _with_skip_refusal(blockers, excluded.refusal, state)
    notes = evidence.notes if evidence else ()
    problems = [p for p in draft.problems if not _is_already_reported(p, blockers)]
    if blockers or problems:
        reasons = [waiver_model.format_blocker(f) for f in root_causes(blockers, state, notes)]
        reasons += [*expired_waivers, *(p.sentence() for p in problems)]
        raise BlockedPlan(
            reasons, [*without_undecided_notes(blockers, notes), *problems], draft.steps
        )
    steps = _with_unique_approvals(_with_preflight(draft.steps))
    result = _assemble(draft, state, with_rollback_paths(steps, state))
    result = result.announcing(add_ons.chart_changes(result.steps, known.charts))
    result = msgspec.structs.replace(
        result,
        findings=(*with_downtime(findings, result.downtime), *release_warnings(draft, state)),
        waivers=used,
        notes=tuple(j for j in known.notes if j.item.category in URGENT),
        validated_by=known.validated_by,
        skipped_checks=skipped,
        probe_load=config.probes.describe_load(3 if config.failover_addresses else 2),
    )
    if uses_kubespray(state, config):
        result = with_inventory(result, draft)
    return _complete(installer.with_announcements(result, draft, state), state, config)


def plan_rollback(
    state: ClusterState,
    target: Target,
    config: Config,
    origin: Origin,
    *,
    moves: DrainForecast | None = None,
    binaries: tuple[Binaries, ...] = (),
    kubespray: Kubespray | None = None,
    restored: restore.RestoredVersions | None = None,
    experience: DurationHistory = (),
) -> Plan | None:
    """Return the plan for a rollback's target, or None if the cluster has reached it.

    Unlike an upgrade, it does not require a healthy cluster, because a rollback often repairs one.

    Args:
        state: The observed cluster state.
        target: The result of `rollback.target.choose_target`.
        config: The cluster's pawl.yaml.
        origin: The upgrade to name in the plan. It does not affect the steps.
        moves: The forecast of the drains.
        binaries: The checksums that were approved with the upgrade.
        kubespray: The format of the operator's Kubespray inventory.
        restored: The versions to stage for a snapshot restore that follows the plan.
        experience: Step durations from earlier runs on this cluster.

    Raises:
        Refused: The cluster cannot return to the target safely.
    """
    draft = Draft(
        state=state, target=target, config=config, releases={}, moves=moves, binaries=binaries
    )
    draft.kubespray, draft.experience = kubespray or Kubespray(), experience
    restore.stage_restored_versions(draft, restored or {})
    _steps(draft)
    if draft.problems:
        raise Refused([p.sentence() for p in draft.problems], draft.problems)
    if len(draft.steps) == 1:
        return None
    from_minor = Minor.parse(target.kubernetes) + 1 if reverts_finalization(state, target) else ""
    result = _assemble(draft, state, tuple(map(as_rollback_step, draft.steps)))
    result = msgspec.structs.replace(
        result,
        kind="rollback",
        origin=msgspec.structs.replace(origin, from_minor=str(from_minor)),
        findings=with_downtime(
            fold_unready_nodes(caveats.warnings(draft, state, origin), state), result.downtime
        ),
        skipped_checks=tuple(
            SkippedCheck(name="drains", why=f"{u.source} could not be read: {u.why}")
            for u in (moves.unread if moves else ())
        ),
    )
    if uses_kubespray(state, config):
        result = with_inventory(result, draft)
    return _complete(installer.with_announcements(result, draft, state), state, config)


def plan_repair(
    state: ClusterState,
    target: Target,
    config: Config,
    origin: Origin | None = None,
    *,
    binaries: tuple[Binaries, ...] = (),
    restored: restore.RestoredVersions | None = None,
    tried: Collection[str] = (),
) -> Plan | None:
    """Return the plan that repairs the control plane with the target's versions, or None if they
    repair nothing. With `restored`, it only stages binaries. `tried` has the hosts on which the
    target has failed too. See `plan_rollback` for the other arguments.
    """
    listed = health.with_unlisted_members(state)
    draft = Draft(state=listed, target=target, config=config, releases={}, binaries=binaries)
    if restored is not None:
        needed = Draft(state=state, target=target, config=config, releases={}, binaries=binaries)
        restore.stage_restored_versions(needed, restored)
        for action in (s.action for s in needed.steps if isinstance(s.action, StageBinaries)):
            repair.add_staging(draft, action)
    elif repairs := repair.find_repairs(state, target):
        # A host with another fault must not delay the others. The next plan reports it.
        others = repair.find_repairs(state, target, {*repair.full_hosts(draft), *tried})
        repair.add_repairs(draft, others or repairs)
    elif kubelets := repair.find_kubelet_repairs(state, target):
        repair.add_kubelet_repairs(draft, kubelets)
    else:
        repair.add_machine_repairs(draft)
    if not draft.steps:
        return None
    # The invariants are already violated, and a repair stops nothing that they protect.
    if problems := [p for p in draft.problems if p.code != Code.UNSAFE_STEP]:
        raise Refused([p.sentence() for p in problems], problems)
    actions = [step.action for step in draft.steps]
    if origin:
        lowers = repair.lowers_served_version(state, actions)
        from_minor = str(Minor.parse(target.kubernetes) + 1) if lowers else ""
        origin = msgspec.structs.replace(origin, from_minor=from_minor)
    steps = tuple(map(as_rollback_step, draft.steps) if origin else draft.steps)
    replaced = {group for group, _ in draft.published}
    findings = (*repair.warnings(state, actions), *unfinished_replacements(state, replaced))
    plan = _assemble(draft, state, steps)
    kind = "rollback-repair" if origin else "repair"
    plan = msgspec.structs.replace(plan, kind=kind, origin=origin, findings=findings)
    return _complete(plan, state, config)


def _assemble(draft: Draft, state: ClusterState, steps: tuple[Step, ...]) -> Plan:
    """Return the plan for a finished draft, without findings. `state` precedes its first step."""
    moves, steps = draft.moves, with_measured_pace(steps, draft.experience)
    identities = {name: change.identity for name, change in draft.previous.templates.items()}
    return Plan(
        cluster=state.cluster,
        target=draft.target,
        source=source_of(state, identities),
        data_version=data_version(),
        downtime=announce_downtime(steps, moves),
        rolling_restarts=moves.rolling_restarts if moves else (),
        temporary_changes=moves.temporary_changes if moves else (),
        hooks=maintenance.used_hooks(steps, draft.config),
        pace=draft.config.policy.pace,
        concurrency=tuple(draft.concurrency.values()),
        binaries=draft.binaries,
        restarts=restarts.count_pod_restarts(steps, state),
        graceful_stops=draft.graceful_stops,
        steps=steps,
    )


def _complete(plan: Plan, state: ClusterState, config: Config) -> Plan:
    """Add the API downtime and the changed files, and validate every name and version."""
    plan = restarts.with_api_downtime(plan, state, config)
    plan = plan.announcing(host_files.file_changes(plan, state, config.layout))
    try:
        return decode_json(msgspec.json.encode(plan), Plan)
    except (ValueError, msgspec.DecodeError) as error:
        raise Refused(
            [
                f"{Code.INVALID_TARGET} A name or version contains a character that is not allowed "
                f"({error}). Use letters, digits, dots, dashes and underscores."
            ]
        ) from error


def _with_skip_refusal(blockers: list[Finding], refusal: str, state: ClusterState) -> list[Finding]:
    """Add the reason why pawl does not skip unavailable workers to the findings about them."""
    subjects = {
        s for w in workers_of(state) for s in (Subject("host", w.host), Subject("node", w.node))
    }
    return [
        msgspec.structs.replace(f, remedy=f"{f.remedy} {refusal}")
        if f.code in OUTAGES and f.about in subjects
        else f
        for f in blockers
    ]


def _is_already_reported(problem: Finding, blockers: Sequence[Finding]) -> bool:
    """Return whether a problem that the planner found has already been reported by a preflight
    check."""
    if problem.code == Code.UNSAFE_STEP and any(
        f.code == Code.CLOUD_CONTROLLER_SKEW for f in blockers
    ):
        return True  # The skew of a cloud controller manager unit makes many steps unsafe.
    # While a component is down, its version can be unknown, and stopping another one is unsafe.
    causes = (*OUTAGES, Code.COMPONENT_INTERRUPTED)
    return problem.code in (Code.NEEDS_COMPONENT, Code.UNSAFE_STEP) and any(
        f.code in causes for f in blockers
    )


def remaining_steps(plan: Plan, state: ClusterState, config: Config) -> list[Step]:
    """Plan the target of a completed plan again, and return the changes that are still needed.

    `state` must not contain the workers that the run has skipped. One-time maintenance, such as a
    reboot, is not planned again. Raises `Refused` if the target can no longer be planned.
    """
    replace = msgspec.structs.replace
    target = replace(
        plan.target, hooks=(), reboot=None, renew_certificates=False, defragment_etcd=False
    )
    # A template that was edited during the run is not part of this target.
    replaced = {s.action.machine for s in plan.steps if isinstance(s.action, ReplaceMachine)}
    for group in state.groups:
        others = {m.name for m in group.machines if m.id not in replaced}
        state = edits.machines(state, group.name, others, outdated=False)
    # The add-on steps have waited for their rollouts, which a skipped worker can stall.
    state = replace(state, add_ons=tuple(replace(a, rolling="") for a in state.add_ons))
    draft = Draft(state=state, target=target, config=config, releases={})
    _steps(draft)
    changes = [s for s in draft.steps if not isinstance(s.action, _SUPPORTING_ACTIONS)]
    # Only the plan has the versions that were resolved for the add-ons in pawl.yaml.
    for step in plan.steps:
        if isinstance(step.action, InstallAddOn) and step.action.is_complete(state) is False:
            changes.append(step)
    if draft.problems and not changes:
        raise Refused([p.sentence() for p in draft.problems], draft.problems)
    return changes


def _steps(draft: Draft) -> None:
    before = draft.state
    if draft.is_rollback:
        plan_downgrade(draft)
        plan_spread(draft)
        why = "Verifies that every component runs its previous version."
    else:
        _upgrade(draft)
        why = (
            "Verifies that every component runs its new version and that pawl has reverted its "
            "temporary changes."
        )
    installer.plan_installer_settings(draft, before)
    plan_inventory(draft, before)
    draft.add("verify", VerifyUpgrade(), phase="verify", why=why)


def _upgrade(draft: Draft) -> None:
    if not interrupted.out_of_service(draft.state, draft.target):  # else, end the outage first
        maintenance.stage_containerd(draft)
    add_ons.plan_configured_add_ons(draft, "before")
    if not joining.is_stacked(draft):
        if draft.includes("etcd"):
            plan_etcd(draft)
    elif not (draft.target.kubernetes and draft.includes("control-plane")):
        stacked_etcd.plan_remaining(draft)
    if draft.target.kubernetes:
        _kubernetes(draft, Version.parse(draft.target.kubernetes))
    plan_maintenance(draft)
    add_ons.plan_configured_add_ons(draft, "after")
    plan_spread(draft)
    kubeadm.plan_kubeadm_config(draft, None, "verify")


def _with_preflight(steps: list[Step]) -> tuple[Step, ...]:
    """Insert a preflight step at the start, unless the plan has nothing to do."""
    if len(steps) <= 1:
        return tuple(steps)
    first = Step(
        id="preflight",
        phase="preflight",
        action=Preflight(),
        why="Runs all checks again, because the cluster may have changed since planning.",
        seconds=Preflight.SECONDS,
    )
    return (
        first,
        *(s if s.after else msgspec.structs.replace(s, after=(first.id,)) for s in steps),
    )


def _with_unique_approvals(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Give each point of no return a unique approval name when a plan upgrades through several
    versions in sequence.

    The release is appended to the name, as in "etcd-last-member-3.7.1", so that a single approval
    cannot cover several hops.
    """
    counts = Counter(s.approval for s in steps if s.approval)

    def own(index: int, step: Step) -> Step:
        if counts[step.approval] < 2 or not step.approval:
            return step
        action = step.action
        suffix = "maintain" if isinstance(action, MaintainNode) else hop_release(steps, index)
        if isinstance(action, Finalization) and action.condition:
            suffix = action.condition.version  # Stacked etcd is part of a Kubernetes hop.
        name = f"{step.approval}-{suffix}"
        if isinstance(action, Finalization):
            action = msgspec.structs.replace(action, approval=name)
        return msgspec.structs.replace(step, action=action, approval=name)

    return tuple(own(index, step) for index, step in enumerate(steps))


def _kubernetes(draft: Draft, target: Version) -> None:
    if not draft.includes("control-plane"):
        if draft.includes("nodes"):
            plan_nodes(draft, target)
        return
    path = _upgrade_path(draft, target)
    if not path:
        return
    for hop in path:
        if draft.includes("nodes"):
            _upgrade_lagging_nodes(draft, hop)
        add_ons.plan_hop_add_ons(draft, hop, "before")
        plan_control_plane(draft, hop)
        add_ons.plan_hop_add_ons(draft, hop, "after")
    complete_etcd(draft)
    if joining.is_stacked(draft):
        stacked_etcd.plan_remaining(draft)
    if draft.includes("nodes"):
        plan_nodes(draft, target)


def _upgrade_path(draft: Draft, target: Version) -> list[Version]:
    """Return the sequence of Kubernetes versions that the control plane is upgraded through, ending
    with `target`.

    If the release of an intermediate minor version is unknown, refuse the plan and return an empty
    list.
    """
    span = skew.api_range(draft.state)
    known = api_server_versions(draft.state)
    if span is not None:
        oldest = span[0]
    elif known:
        oldest = min(known).minor_line
    else:
        return [target]
    # An earlier hop must not lower an API server. Its step would become incomplete again as soon as
    # a later hop raises that server, and the run would repeat both forever.
    newest = {version.minor_line: version for version in sorted(known)}
    path: list[Version] = []
    if known and min(newest) < target.minor_line and _controllers_behind(draft.state, oldest):
        path.append(newest[min(newest)])  # Complete an unfinished earlier hop first.
    minor = oldest + 1
    while minor < target.minor_line:
        between = draft.releases.get(minor)
        if between is None:
            draft.refuse(
                f"The upgrade from {oldest} to {target.minor_line} goes through {minor}, but no "
                f"release of {minor} is known. Choose one with --release {minor}=X.Y.Z."
            )
            return []
        path.append(max(between, newest.get(minor, between)))
        minor = minor + 1
    return [*path, target]


def _controllers_behind(state: ClusterState, minor: Minor) -> bool:
    """Return whether any controller runs or emulates a minor version older than `minor`."""
    for c in state.controllers:
        emulated = effective_controller_minor(c, state)
        version = version_of(c.component, c, state)
        if (emulated is not None and emulated < minor) or (
            version is not None and version.minor_line < minor
        ):
            return True
    return False


def _upgrade_lagging_nodes(draft: Draft, hop: Version) -> None:
    """Add steps that upgrade the nodes first, if they would violate the version skew policy once
    the API servers are upgraded to the next version."""
    span = skew.api_range(draft.state)
    if span is None:
        return
    too_old = [
        n.name
        for n in draft.state.nodes
        for v in (version_of("kubelet", n, draft.state), version_of("kube-proxy", n, draft.state))
        if v is not None and hop.minor_line - v.minor_line > skew.max_node_skew(v.minor_line)
    ]
    if too_old:
        plan_nodes(draft, min(api_server_versions(draft.state)))


def source_of(state: ClusterState, identities: Mapping[str, str] = {}) -> Source:
    """Summarize the cluster state that a plan is based on, including versions and a fingerprint.
    A rollback passes the groups' `identities` at the upgrade, because it must change those."""
    cluster_id = max((m.cluster_id for m in state.members), default="")
    return Source(
        taken_at=state.taken_at,
        fingerprint=fingerprint(state),
        versions=running(state),
        uid=state.uid or UNSET,
        members={m.host: m.member_id for m in state.members},
        etcd_cluster=cluster_id if machines.has_stacked_etcd(state) and cluster_id else UNSET,
        disks={h.name: h.etcd_data for h in state.hosts if h.etcd_data},
        leaders=leaders(state),
        pool_sizes=pool_sizes(state),
        groups={g.name: planned_group(state, g, identities.get(g.name, "")) for g in state.groups}
        or msgspec.UNSET,
        placement={n.name: (n.host or n.name, state.pool_of(n), n.zone) for n in state.nodes},
        cordoned={n.name: n.unschedulable for n in state.nodes},
    )


def fingerprint(state: ClusterState) -> str:
    """Return the SHA-256 hash of the cluster properties that determine a plan: machines, versions,
    roles and flags."""
    facts: list[object] = [
        sorted(
            [m.host, m.member_id, m.version or "", m.cluster_version or "", m.leader, m.learner]
            for m in state.members
        ),
        sorted(
            [a.host, a.version or "", str(effective_api_server_minor(a, state) or "")]
            for a in state.api_servers
        ),
        sorted([c.component, c.host, c.version or ""] for c in state.controllers),
        sorted(
            [n.name, n.host, n.kubelet or "", n.kube_proxy or "", state.pool_of(n)]
            for n in state.nodes
        ),
        sorted(
            [
                h.name,
                sorted(
                    [i.component, i.selected_version, list(i.flags)]
                    for i in h.installed
                    if i.selected_version
                ),
            ]
            for h in state.hosts
        ),
    ]
    return hashlib.sha256(msgspec.json.encode(facts)).hexdigest()
