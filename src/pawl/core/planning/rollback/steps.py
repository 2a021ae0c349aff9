"""Builds the plan that executes a rollback.

A rollback is an ordinary plan with its own digest. The regular planners build it with the previous
versions as their target, and the same runner executes it under the same invariants. It therefore
handles crashes, pauses and approvals like any other plan. The most recent changes are rolled back
first.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeGuard

from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.decision import leftovers
from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.actions import (
    AnyAction,
    CheckRollbackReadiness,
    EnableEtcdDowngrade,
    FinalizeApiServer,
    InstallAddOn,
    MaintainNode,
    NodeAction,
    StageBinaries,
    UntaintNodes,
    UpgradeAddOns,
    UpgradeApiServer,
    UpgradeApiServerAndEtcd,
    UpgradeController,
    UpgradeControlPlaneNode,
    UpgradeKubeProxy,
    UpgradeNode,
    VerifyUpgrade,
)
from pawl.core.model.actions.control_plane_node import included_member
from pawl.core.model.actions.etcd_member import EtcdMemberAction
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.actions.maintenance import Maintenance
from pawl.core.model.errors import Refused
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, GroupRole
from pawl.core.model.facts.kubespray import Kubespray
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plan import Origin, Plan, SkippedCheck, Step, Target
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Version, minor_of
from pawl.core.planning import add_ons as plan_add_ons
from pawl.core.planning import etcd as plan_etcd
from pawl.core.planning import groups
from pawl.core.planning import nodes as plan_nodes
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.backups import back_up
from pawl.core.planning.control_plane_rollback import revert_finalization, roll_back_control_plane
from pawl.core.planning.downtime import announce_downtime
from pawl.core.planning.draft import Draft
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.planning.kubespray import uses_kubespray, version_prefix, with_inventory
from pawl.core.planning.maintenance import used_hooks
from pawl.core.planning.maintenance_steps import roll_back_containerd
from pawl.core.planning.planner import source_of
from pawl.core.planning.restarts import with_api_downtime
from pawl.core.planning.rollback import scope
from pawl.core.planning.rollback.caveats import (
    best_effort_warning,
    downgrade_warning,
    drain_warnings,
)
from pawl.core.planning.rollback.paths import NOTHING, steps_to_undo
from pawl.core.planning.rollback.undo import StepRollback, newest_served, runs_source
from pawl.core.preflight import interrupted
from pawl.core.preflight.checks.etcd_store import downgrade_flag_warnings
from pawl.core.preflight.deletions import ETCD_LOCATION, unfinished_replacements
from pawl.core.preflight.excluded_workers import workers_of

PREFIX = "rollback/"

RestoredVersions = Mapping[tuple[str, str], str]
"""The version that each component on each host runs after an etcd snapshot restore."""


def plan_rollback(
    plan: Plan,
    view: RunState,
    state: ClusterState,
    config: Config,
    kept: str = "",
    moves: DrainForecast | None = None,
) -> Plan:
    """Return a rollback plan that reverts the changes that an upgrade plan made after the step with
    the ID `kept`.

    An empty `kept` rolls back the whole run. `moves` replaces the upgrade's drain forecast.

    Raises:
        Refused: A step cannot be rolled back without data loss, or there is nothing to roll back.
    """
    changed = _changed_after(plan, view, state, kept)
    if blockers := [rollback.path.description for _, rollback in changed if rollback.closed]:
        raise Refused(
            [
                f"PAWL-P008 {reason.rstrip('.')}. Run `pawl rollback` to list the remaining "
                "rollback paths."
                for reason in dict.fromkeys(blockers)
            ]
        )
    actions = [a for step, r in changed for a in _split(step.action, state, r.is_finalized)]
    release = scope.previous_release(plan, actions)
    finalized = release if any(r.is_finalized for _, r in changed) else None
    if finalized:
        actions = [*scope.other_upgrades(plan, actions, state, finalized), *actions]
    warnings = tuple(
        dict.fromkeys(best_effort_warning(step, r) for step, r in changed if r.best_effort)
    )
    if finalized:
        warnings = (downgrade_warning(finalized),)
    rollback_plan = _plan(
        plan, view, kept, actions, state, config, warnings=warnings, release=finalized, moves=moves
    )
    if rollback_plan is None:
        abort = " Run `pawl runs abort` to end the run and revert its temporary changes."
        raise Refused(
            [
                f"PAWL-P008 There is nothing to roll back: nothing was changed after "
                f"{kept or 'the start'}.{'' if view.outcome in ENDED else abort}"
            ]
        )
    return rollback_plan


def plan_before_restore(
    plan: Plan,
    view: RunState,
    state: ClusterState,
    config: Config,
    kept: str,
    restored: RestoredVersions,
) -> Plan | None:
    """Return the rollback plan that must run before an etcd snapshot is restored, or None if none
    is needed. `kept` is the ID of the step that took the snapshot.

    The plan rolls back all later changes that can be reverted without data loss, and stages the
    binaries in `restored`. It skips etcd members, because the restore replaces their data anyway.
    """
    changed = _changed_after(plan, view, state, kept)
    actions: list[AnyAction] = [
        action
        for step, rollback in changed
        if not (rollback.closed or rollback.best_effort) and step.phase != "etcd"
        for action in _split(step.action, state)
        if not isinstance(action, EtcdMemberAction | FinalizeApiServer)
        if not (rollback.is_finalized and isinstance(action, UpgradeApiServer | GroupAction))
        # A driver may report the old machines as outdated even after their rollback.
        if not (view.aborted and isinstance(action, GroupAction) and runs_source(action, state))
    ]
    return _plan(plan, view, kept, actions, state, config, restored)


def _split(
    action: AnyAction, state: ClusterState, finalized: bool = False
) -> tuple[AnyAction, ...]:
    """Split an action that upgrades several components of a control plane node into separate
    actions that can be rolled back individually."""
    if isinstance(action, UpgradeApiServerAndEtcd):
        return (action, action.member)
    if not isinstance(action, UpgradeControlPlaneNode):
        return (action,)
    work = MaintainNode(host=action.host, node=action.node, maintenance=action.maintenance)
    parts = (
        part
        for part in action.parts_without_api_server
        # An etcd upgrade of a later run stays.
        if part.component != "etcd" or part.runs(state) in (None, part.source, part.target)
    )
    server = (c for c in action.changes if finalized and isinstance(c, FinalizeApiServer))
    return (*server, *parts, work)


def _changed_after(
    plan: Plan, view: RunState, state: ClusterState, kept: str
) -> list[tuple[Step, StepRollback]]:
    ids = [s.id for s in plan.steps]
    if kept and kept not in ids:
        raise Refused(
            [
                f"PAWL-P008 The plan has no step {kept}. Run `pawl rollback` to list the "
                "rollback paths."
            ]
        )
    after = plan.steps[ids.index(kept) + 1 :] if kept else plan.steps
    return list(steps_to_undo(plan, after, view, state))


def _plan(
    plan: Plan,
    view: RunState,
    kept: str,
    actions: list[AnyAction],
    state: ClusterState,
    config: Config,
    to_stage: RestoredVersions | None = None,
    *,
    warnings: tuple[Finding, ...] = (),
    release: Version | None = None,
    moves: DrainForecast | None = None,
) -> Plan | None:
    """Return a rollback plan that reverts `actions` (newest first) and uploads the binaries in
    `to_stage` to their hosts. `release` is set if a finalized upgrade returns to that release.

    Return None if the plan would have no steps.
    """
    target = _target(plan, actions)
    draft = Draft(
        state=state,
        target=replace(target, kubernetes=str(release)) if release else target,
        drain_seconds=moves.drain_seconds if moves else {},
        has_load_balancers=bool(moves and moves.has_load_balancers),
        node_groups=moves.node_groups if moves else (),
        config=config,
        releases={},
        is_rollback=True,
        binaries=plan.binaries,
        previous_containerd={
            a.on(state): a.maintenance.previous_containerd
            for a in actions
            if isinstance(a, NodeAction) and a.maintenance.containerd
        },
    )
    is_serving = not interrupted.out_of_service(state, plan.target)
    if release and is_serving:
        _stage_first(draft, actions)
    # A NotReady worker stalls DaemonSet rollouts and other drains, and its rollback may repair it.
    failed = {w.node for w in workers_of(state) if is_serving and w.is_dead and w.problem}
    _kubelets(draft, [a for a in actions if a.node in failed])
    if actions:
        _uncordon_unchanged_nodes(draft, plan, view, {a.node for a in actions})
    if release and state.groups:  # New workers join with the old kubeadm.
        plan_kubeadm_config(draft, release)
    for group, previous in _publish_previous(draft, actions, "worker") if failed else ():
        groups.replace_workers(draft, group, previous, failed)
    _add_ons(draft, actions, "after")
    _kube_proxies(draft, actions)
    _worker_groups(draft, actions)
    _kubelets(draft, [a for a in actions if a.node not in failed])
    roll_back_containerd(draft)
    has_node_steps = any(step.phase == "nodes" for step in draft.steps)
    if release and has_node_steps and "scan" not in config.findings.skip:
        why = "Checks again that no object needs the new version."
        draft.add(f"control-plane/{release}/readiness", CheckRollbackReadiness(), why=why)
    _control_plane(draft, actions, release, best_effort=bool(warnings))
    _etcd(draft, actions)
    _add_ons(draft, actions, "before")
    for (component, host), version in (to_stage or {}).items():
        facts = draft.state.host(host)
        if facts is None or facts.group or facts.component(component).selected_version == version:
            continue  # The host is replaced, or already has this version.
        draft.add(
            f"restore/stage/{component}/{host}",
            StageBinaries(host=host, component=component, version=version),
            phase="etcd" if component == "etcd" else "control-plane",
            why="Stages the binary that will run after the snapshot is restored.",
        )
    if draft.problems:
        raise Refused([p.sentence() for p in draft.problems], draft.problems)
    if not draft.steps:
        return None
    draft.add(
        "verify", VerifyUpgrade(), why="Verifies that every component runs its previous version."
    )
    # The gate checks a rollback's evictions and deletions against its own findings and the waiver
    # file. The workload waivers of a completed upgrade may have expired or been revoked since.
    is_past = view.outcome == "done" and (release is not None or view.started_at is None)
    codes = ETCD_LOCATION if is_past else ("PAWL-W", ETCD_LOCATION)
    waived = (f for f in plan.findings if f.waived and f.code.startswith(codes))
    warnings += drain_warnings(plan, draft.steps, moves)
    replaced = {s.action.group for s in plan.steps if isinstance(s.action, GroupAction)}
    unfinished = unfinished_replacements(state, replaced)
    warnings += tuple(downgrade_flag_warnings(state, draft.target.etcd))
    rollback = Plan(
        cluster=plan.cluster,
        target=draft.target,
        source=source_of(state, plan.source),
        origin=Origin(
            run=view.run,
            to_step=kept,
            plan=plan.digest,
            from_minor=str(newest_served(state)) if release else "",
        ),
        findings=(*warnings, *waived, *(f for f in unfinished if f.severity is Severity.WARNING)),
        hooks=used_hooks(draft.steps, config),
        pace=config.policy.pace,
        concurrency=tuple(draft.concurrency.values()),
        rolling_restarts=plan.rolling_restarts,
        binaries=plan.binaries,
        graceful_stops=draft.graceful_stops,
        steps=tuple(_as_rollback_step(s) for s in draft.steps),
        downtime=plan.downtime if any(s.action.node for s in draft.steps) else (),
    )
    if moves:
        downtime = announce_downtime(rollback.steps, moves)
        rollback = replace(
            rollback,
            rolling_restarts=moves.rolling_restarts,
            downtime=downtime,
            temporary_changes=moves.temporary_changes,
            skipped_checks=tuple(
                SkippedCheck(name="drains", why=f"{u.source} could not be read: {u.why}")
                for u in moves.unread
            ),
        )
    if uses_kubespray(state, config):
        rollback = with_inventory(rollback, draft.state, Kubespray(prefix=version_prefix(plan)))
    return with_api_downtime(rollback, state, config).with_digest()


def _stage_first(draft: Draft, actions: list[AnyAction]) -> None:
    """Stage the old binaries before the first change, because they may no longer be available."""
    kinds = (UpgradeApiServer, UpgradeController, UpgradeNode, UpgradeKubeProxy)
    sources = {(a.on(draft.state), a.component): a.source for a in actions if isinstance(a, kinds)}
    why = "Stages the old binary, and checks that it accepts the current flags."
    with draft.parallel():
        for (host, component), source in sorted(sources.items()):
            if draft.state.installed(host, component).selected_version not in ("", source):
                action = StageBinaries(host=host, component=component, version=source)
                step = f"preflight/{source}/stage/{component}/{host}"
                draft.add(step, action, why=why, keep=True)
                draft.staged.add(action)


def _as_rollback_step(step: Step) -> Step:
    """Return a copy of a rollback step with a prefix added to its ID and to the IDs of its
    dependencies, to distinguish them from the steps of the upgrade."""
    no_rollback = replace(
        NOTHING, description="This is already a rollback. To upgrade again, make a new plan."
    )
    return replace(
        step, id=PREFIX + step.id, after=tuple(PREFIX + a for a in step.after), rollback=no_rollback
    )


def _target(plan: Plan, actions: list[AnyAction]) -> Target:
    """Return the target versions for a rollback, which are the versions that the cluster ran before
    these actions.

    `actions` is ordered newest first, so the oldest action determines each version.
    """
    etcd = kubernetes = ""
    for action in actions:
        if _changes_etcd(action):
            etcd = action.source
        elif isinstance(action, EnableEtcdDowngrade):
            etcd = max(plan.source.versions["etcd"], key=Version.parse)
        elif source := action.source:
            kubernetes = source
    return replace(
        plan.target,
        kubernetes=kubernetes,
        etcd=etcd,
        only=(),
        containerd="",
        hooks=(),
        reboot="never",
        renew_certificates=False,
        defragment_etcd=False,
        confirm_nodes=UNSET,
    )


def _add_ons(draft: Draft, actions: list[AnyAction], when: str) -> None:
    """Roll back the add-ons that were upgraded `when` ("before" or "after") the control plane."""
    precedes_api_servers = False  # An add-on that follows one hop also precedes the next one.
    for action in actions:
        precedes_api_servers |= isinstance(action, UpgradeApiServer) or (
            isinstance(action, GroupAction) and action.role == "control-plane"
        )
        if isinstance(action, InstallAddOn) and when == (
            "before" if precedes_api_servers else action.when
        ):
            plan_add_ons.roll_back_configured_add_on(draft, action)
        elif isinstance(action, UpgradeAddOns) and when == "after":
            plan_add_ons.roll_back_kubeadm_add_ons(draft, action)


def _kube_proxies(draft: Draft, actions: list[AnyAction]) -> None:
    sources = {a.host: a.source for a in actions if isinstance(a, UpgradeKubeProxy)}
    for node in draft.state.nodes:
        if source := sources.get(node.host or node.name):
            plan_nodes.plan_kube_proxy(draft, node, Version.parse(source))


def _worker_groups(draft: Draft, actions: list[AnyAction]) -> None:
    for group, version in _publish_previous(draft, actions, "worker"):
        tainted = (n for m in group.active if (n := draft.state.node_on(m.name)))
        draft.add(
            f"nodes/{version}/{group.name}/uncordon",
            UntaintNodes(nodes=tuple(n.name for n in tainted)),
            why="Uncordons the remaining old nodes, so that they can run pods again.",
        )
        groups.plan_worker_group(draft, group, version)


def _kubelets(draft: Draft, actions: list[AnyAction]) -> None:
    in_place = {a.node: a.source for a in actions if isinstance(a, UpgradeNode)}
    for source in dict.fromkeys(in_place.values()):
        nodes = [n for n in draft.state.nodes if in_place.get(n.name) == source]
        plan_nodes.roll_back_nodes(draft, nodes, Version.parse(source))


def _uncordon_unchanged_nodes(draft: Draft, plan: Plan, view: RunState, changed: set[str]) -> None:
    """Add a step for each node that the run left drained, except the `changed` nodes, which are
    rolled back. Their drains may need this capacity."""
    hooks = {h.name for h in draft.config.hooks if h.when in ("before_uncordon", "after_uncordon")}
    for action in (step.action for step in leftovers.unfinished_steps(plan, view)):
        node = draft.state.node(action.node)
        if node is None or not isinstance(action, NodeAction) or view.skips(action):
            continue
        if markers.is_cordoned_by_pawl(node) and node.ready and node.name not in changed:
            work = Maintenance(hooks=tuple(h for h in action.maintenance.hooks if h in hooks))
            draft.add(
                f"nodes/uncordon/{node.name}",
                MaintainNode(
                    host=action.on(draft.state), node=node.name, maintenance=work, drain=False
                ),
                why="Uncordons this node, which the run drained but did not upgrade.",
            )


def _publish_previous(
    draft: Draft, actions: list[AnyAction], role: GroupRole
) -> list[tuple[Group, Version]]:
    """Add the steps that publish the previous templates, and return each group with its version.

    An earlier revision cannot be reused, because it can refer to files that were overwritten.
    """
    oldest = {a.group: a for a in actions if isinstance(a, GroupAction) and a.role == role}
    found = []
    for name, action in oldest.items():
        if all(g.name != name for g in draft.config.groups):
            continue  # The group was deleted after the upgrade.
        if (group := draft.state.group(name)) is None:
            draft.refuse(f"Cannot read the group {name}. Check `pawl status`.", "P002")
            continue
        found.append((group, Version.parse(action.source)))
        groups.publish(draft, *found[-1], source=action.target)
    return found


def _control_plane(
    draft: Draft, actions: list[AnyAction], release: Version | None, *, best_effort: bool
) -> None:
    to: dict[tuple[str, str], Version] = {}
    for action in actions:
        match action:
            case UpgradeApiServer():
                to[API_SERVER, action.host] = Version.parse(action.source)
                # Either component may be the broken one, so they also roll back together.
                if (member := included_member(action)) and member in actions:
                    to["etcd", action.host] = Version.parse(member.source)
            case UpgradeController():
                to[action.component, action.host] = Version.parse(action.source)
    if release:
        why = "Takes a snapshot before the old version changes any object."
        back_up(draft, f"control-plane/{release}/backup", why)
    elif any(c == "etcd" for c, _ in to) and all(a.ready for a in draft.state.api_servers):
        # A snapshot would wait for a broken host. The upgrade's snapshots cover that case.
        why = "Takes an etcd snapshot before any member changes."
        back_up(draft, f"control-plane/{draft.target.kubernetes}/backup", why)
    if published := _publish_previous(draft, actions, "control-plane"):
        version = min(version for _, version in published)
        groups.plan_control_plane_groups(draft, version, soaks=release is not None)
    elif release:
        revert_finalization(draft, to, release)
    elif to:
        roll_back_control_plane(draft, to, best_effort=best_effort)
        if any(
            isinstance(a, UpgradeApiServer) and minor_of(a.source) == minor_of(a.target)
            for a in actions
        ):
            plan_kubeadm_config(draft, min(to.values()))


def _etcd(draft: Draft, actions: list[AnyAction]) -> None:
    if not draft.target.etcd:
        return
    target = Version.parse(draft.target.etcd)
    if not plan_etcd.needs_downgrade(draft.state, target):  # A downgrade must be enabled first.
        _publish_previous(draft, actions, "etcd")
    if any(
        isinstance(a, EnableEtcdDowngrade)
        or (_changes_etcd(a) and Version.parse(a.target) < target)
        for a in actions
    ):
        plan_etcd.undo_downgrade(draft)
    else:
        plan_etcd.plan_etcd(draft)


def _changes_etcd(action: AnyAction) -> TypeGuard[EtcdMemberAction | GroupAction]:
    return isinstance(action, EtcdMemberAction) or (
        isinstance(action, GroupAction) and action.role == "etcd"
    )
