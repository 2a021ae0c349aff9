"""Describes the rollback that is possible after each step of an upgrade plan.

These descriptions are only displayed. A rollback is planned from the state at its own start.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import (
    ApplyCrds,
    BackupEtcd,
    EnableEtcdDowngrade,
    FinalizeApiServer,
    InstallAddOn,
    PublishTemplate,
    ReplaceMachine,
    UpgradeAddOns,
    UpgradeApiServer,
    UpgradeController,
    UpgradeControlPlaneNode,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.actions.etcd_member import EtcdMemberAction
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, RollbackPath, Step
from pawl.core.model.version import Minor, Version
from pawl.core.planning.etcd import needs_downgrade
from pawl.core.rules import etcd, membership, rollback_limits

PREFIX = "rollback/"
NONE, SNAPSHOT, PREVIOUS_MINOR = "none", "snapshot", "previous-minor"
NOTHING = RollbackPath(name=NONE, description="Nothing has changed yet, so no rollback is needed.")
PREVIOUS_IMAGE = RollbackPath(
    name=NONE, description="To return to the old image, revert the template and plan again."
)
_CANCEL = RollbackPath(
    name="downgrade-cancel",
    description="The etcd downgrade is canceled, and downgraded members return to the newer "
    "binary.",
)


def with_rollback_paths(steps: Sequence[Step], state: ClusterState) -> tuple[Step, ...]:
    """Return the steps, each annotated with the rollback of the latest change up to that step.
    `state` is the cluster before the first step."""
    path, annotated = NOTHING, []
    backups: list[str] = []
    for step in steps:
        action = step.action
        state, runtime = action.after(state), action.maintenance.previous_containerd
        if isinstance(action, BackupEtcd):
            backups.append(step.id)
        elif found := path_after(action, state):
            path = _or_snapshot(found, backups)
            if runtime:
                how = f"containerd is rolled back to {runtime} in the same drain."
                path = _path(path.name, f"{path.description} {how}")
        elif runtime:
            how = f"Nodes are drained again and rolled back to containerd {runtime}."
            path = _path("old-binary", how)
        elif isinstance(action, PublishTemplate):
            path = PREVIOUS_IMAGE
        elif isinstance(action, ApplyCrds) and path == NOTHING:
            path = _path(NONE, "Only CRDs have changed, and a rollback keeps them.")
        elif isinstance(action, InstallAddOn):
            how = f"{action.workload} cannot be downgraded, and a rollback does not change it."
            path = _path(NONE, how)
        annotated.append(replace(step, rollback=path))
    return tuple(annotated)


def describe_failed_rehearsal(version: str) -> str:
    return f"The rollback of the API servers from {version} failed in the plan's rehearsal."


def without_failed_rollbacks(plan: Plan, failed: Collection[str]) -> Plan:
    """Return a copy of the plan for display, without the rollback paths that failed in its
    rehearsal. `failed` is `Rehearsal.failed_rollbacks`."""
    if not failed:
        return plan
    steps, planned, shown = [], NOTHING, NOTHING
    backups: list[str] = []
    kinds = (UpgradeApiServer, FinalizeApiServer, UpgradeControlPlaneNode, GroupAction)
    for step in plan.steps:
        action = step.action
        if isinstance(action, BackupEtcd):
            backups.append(step.id)
        if step.phase == "control-plane" and isinstance(action, kinds) and action.target in failed:
            planned, shown = step.rollback, _path(NONE, describe_failed_rehearsal(action.target))
            if planned.name in (PREVIOUS_MINOR, SNAPSHOT):
                shown = _or_snapshot(shown, backups)
        # A step that changes nothing, such as a soak, has the path of the step before it.
        steps.append(replace(step, rollback=shown) if step.rollback == planned else step)
    return replace(plan, steps=tuple(steps))


def as_rollback_step(step: Step) -> Step:
    """Add a prefix to a step's ID and dependencies, to distinguish it from an upgrade's step."""
    how = "This is already a rollback. To upgrade again, make a new plan."
    return replace(
        step,
        id=PREFIX + step.id,
        after=tuple(PREFIX + name for name in step.after),
        rollback=RollbackPath(name=NONE, description=how),
    )


def _or_snapshot(path: RollbackPath, backups: Sequence[str]) -> RollbackPath:
    """Replace an impossible rollback with the restore of the last snapshot, if there is one."""
    if path.name != NONE or not backups:
        return path
    how = (
        f"{path.description} The snapshot from step {backups[-1]} is restored: all later writes "
        "are lost, and the API is down during the restore."
    )
    return RollbackPath(name=SNAPSHOT, description=how)


def _path(name: str, how: str) -> RollbackPath:
    return RollbackPath(name=name, description=how)


def path_after(action: Action, state: ClusterState) -> RollbackPath | None:
    """Return how the version change of a completed action is reverted, or None if it has none."""
    match action:
        case FinalizeApiServer() | UpgradeControlPlaneNode():
            return _previous_minor(Minor.parse(action.target) + -1, state)
        case ReplaceMachine() if action.member and not action.changes_version:
            return _stacked_etcd(action.member, state)
        case ComponentAction() | GroupAction() if action.source in ("", action.target):
            return None
        case EtcdMemberAction():
            return _etcd(action, state)
        case UpgradeApiServer() if action.members or len({m.version for m in state.members}) > 1:
            # The members are upgraded together with the API servers.
            path = _control_plane(Version.parse(action.source), state)
            return _path(path.name, f"{path.description} The upgraded etcd members return too.")
        case UpgradeApiServer() | UpgradeController():
            return _control_plane(Version.parse(action.source), state)
        case UpgradeNode():
            how = f"Nodes are drained again and rolled back to kubelet {action.source}."
            return _path("old-binary", how)
        case ComponentAction():
            how = f"{action.component} is rolled back to {action.source}, one node at a time."
            return _path("old-binary", how)
        case EnableEtcdDowngrade():
            return _CANCEL
        case PublishTemplate() | ReplaceMachine():
            return _group(action, state)
        case UpgradeAddOns():
            names = " and ".join(map(name_of, action.old))
            return _path("old-add-on", f"The previous images of {names} are restored.")
        case InstallAddOn() if not action.is_irreversible:
            how = f"{name_of(action.workload)} is rolled back to {action.old} by its installer."
            return _path("old-add-on", how)
    return None


def _etcd(action: EtcdMemberAction | GroupAction, state: ClusterState) -> RollbackPath:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source > target:  # The step is a downgrade.
        if any(m.downgrade_target and m.version == action.source for m in state.members):
            return _CANCEL
        return _path("upgrade", f"etcd is upgraded to {source} again.")
    if not needs_downgrade(state, source):
        how = f"etcd members are rolled back to {source} one at a time, keeping their data."
        return _path("old-binary", how)
    if blocker := etcd.downgrade_blocker(target.minor_line, source):
        return _path(NONE, blocker)
    return _path("downgrade", f"etcd is rolled back to {source} with an online downgrade.")


def _control_plane(source: Version, state: ClusterState) -> RollbackPath:
    if rollback_limits.is_canary_stage(state, source.minor_line):
        return _path("best-effort", describe_best_effort(source))
    if rollback_limits.serves_newer(state, source.minor_line):
        return _previous_minor(source.minor_line, state)
    how = f"API servers and controllers are rolled back to {source}, which can read all their data."
    return _path("old-binary", how)


def describe_best_effort(release: Version) -> str:
    """Describe the return of a canary API server to `release`."""
    return (
        f"The canary API server returns to {release} on the current data. This is best effort: "
        f"Kubernetes does not support downgrades, and fields that only {release.minor_line + 1} "
        "knows may be lost."
    )


def _previous_minor(minor: Minor, state: ClusterState) -> RollbackPath:
    if blocker := rollback_limits.downgrade_blocker(state, minor):
        return _path(NONE, blocker)
    how = f"The control plane returns to {minor} and keeps its data, if the readiness check passes."
    return _path(PREVIOUS_MINOR, how)


def _stacked_etcd(member: EtcdMemberAction, state: ClusterState) -> RollbackPath | None:
    if member.source in ("", member.target):
        return None
    if needs_downgrade(state, Version.parse(member.source)):
        return _path(NONE, membership.NO_DOWNGRADE)
    return _path("old-nodes", f"The new machines are replaced, with etcd {member.source}.")


def _group(action: GroupAction, state: ClusterState) -> RollbackPath:
    source = Version.parse(action.source)
    how = (
        f"The template of group {action.group} is published again for {source}, and the new "
        "machines are replaced."
    )
    if action.role == "etcd" and (path := _etcd(action, state)).name != "old-binary":
        return path
    if isinstance(action, ReplaceMachine) and action.member:
        member, own = action.member, _stacked_etcd(action.member, state)
        if own and own.name == NONE:
            if blocker := membership.join_blocker(source, Version.parse(member.target)):
                return _path(NONE, f"{blocker} {membership.NO_DOWNGRADE}")
            how += f" etcd keeps {member.target}, because a new member cannot be older."
    if action.role == "control-plane" and rollback_limits.serves_newer(state, source.minor_line):
        path = _control_plane(source, state)
        return path if path.name == NONE else _path(path.name, f"{how} {path.description}")
    return _path("old-nodes", how)
