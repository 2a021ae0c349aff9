"""Determines how to roll back each kind of step, given the current cluster state.

These events end a rollback path:

- etcd: the old binary cannot start once the cluster version is past its minor version. After that,
  only an online downgrade remains, if etcd supports one.
- API servers: a finalized upgrade can return only to the previous minor version, and not below the
  minimum compatibility version, which determines the storage versions (KEP-4330).
- A canary API server: without emulation, the first API server can be rolled back as a best effort
  until a second component is upgraded.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from pawl.core.model.actions import (
    AnyAction,
    EnableEtcdDowngrade,
    FinalizeApiServer,
    InstallAddOn,
    NodeAction,
    PublishTemplate,
    ReplaceMachine,
    UpgradeAddOns,
    UpgradeApiServer,
    UpgradeApiServerAndEtcd,
    UpgradeController,
    UpgradeControlPlaneNode,
    UpgradeEtcdMember,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.actions.container_runtime import containerd_change
from pawl.core.model.actions.control_plane_node import included_member
from pawl.core.model.actions.etcd_member import EtcdMemberAction
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.actions.maintenance import NO_MAINTENANCE
from pawl.core.model.facts import flags, machines
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.plan import RollbackPath, Step
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning.etcd import needs_downgrade, pending_cluster_minor
from pawl.core.preflight import etcd, skew
from pawl.core.preflight.canary import canary_host
from pawl.core.preflight.versions import version_of

BEST_EFFORT = "best-effort"
"""The name of the rollback method for a canary API server, which is only best effort."""
PREVIOUS_MINOR = "previous-minor"
"""The name of the rollback method for a finalized upgrade."""


class StepRollback(NamedTuple):
    """Describes whether and how a step can be rolled back.

    Attributes:
        path: The rollback path.
        closed: Whether a rollback would lose data. If so, `path.description` gives the reason.
        stays: The reason why part of the step cannot be rolled back, or "" if all of it can.
        extends: The path to which this one adds another component, such as a stacked etcd member.
    """

    path: RollbackPath
    closed: bool = False
    stays: str = ""
    extends: RollbackPath | None = None

    @property
    def best_effort(self) -> bool:
        return self.path.name == BEST_EFFORT

    @property
    def is_finalized(self) -> bool:
        return self.path.name == PREVIOUS_MINOR


def _available(name: str, how: str) -> StepRollback:
    return StepRollback(RollbackPath(name=name, description=how))


def _unavailable(why: str) -> StepRollback:
    return StepRollback(RollbackPath(name="none", description=why), closed=True)


def detach_etcd(
    action: AnyAction, state: ClusterState
) -> tuple[AnyAction, UpgradeEtcdMember | None]:
    """Split the etcd upgrade from a combined restart if it has raised the cluster version.

    A Kubernetes rollback then keeps etcd's version, and the downgrade is a separate rollback path.

    Returns:
        The remaining action, and the etcd upgrade or None.
    """
    member = included_member(action)
    if member and member.is_minor_upgrade and needs_downgrade(state, Version.parse(member.source)):
        if isinstance(action, UpgradeControlPlaneNode):
            return replace(action, changes=tuple(c for c in action.changes if c != member)), member
        if isinstance(action, UpgradeApiServer):
            return action.with_member(None), member
    return action, None


def rollback_of(action: AnyAction, state: ClusterState) -> StepRollback | None:
    """Return how to roll back an action, or None if none of its changes are in effect."""
    found = _kubernetes_rollback(detach_etcd(action, state)[0], state)
    change = containerd_change(action, action.on(state)) if isinstance(action, NodeAction) else None
    if change is None or not _has_effect(change, state) or (found and found.closed):
        return found
    if found is None:
        how = f"Nodes are drained again and rolled back to containerd {change.source}."
        return _available("old-binary", how)
    how = (
        f"{found.path.description} containerd is rolled back to {change.source} in the same drain."
    )
    return found._replace(path=replace(found.path, description=how), extends=found.path)


def _kubernetes_rollback(action: Action, state: ClusterState) -> StepRollback | None:
    """Return the result of `rollback_of` without regard to containerd."""
    match action:
        case FinalizeApiServer():
            return minor_rollback(Minor.parse(action.target) + -1, state)
        case UpgradeControlPlaneNode():
            return _control_plane_node(action, state)
        case UpgradeApiServerAndEtcd():
            server = _kubernetes_rollback(action.with_member(None), state)
            member = _kubernetes_rollback(action.member, state)
            if not (server and member) or server.closed:
                return server or member
            how = f"{server.path.description} {member.path.description}"
            return _available(server.path.name, how)._replace(extends=server.path)
        case ComponentAction() if not _has_effect(action, state):
            return None
        case EtcdMemberAction():
            return _etcd(action, state)
        case UpgradeApiServer():
            return _api_server(action, state)
        case UpgradeController():
            return _controller(action, state)
        case UpgradeNode():
            how = f"Nodes are drained again and rolled back to kubelet {action.source}."
            return _available("old-binary", how)
        case ComponentAction():
            how = f"{action.component} is rolled back to {action.source}, one node at a time."
            return _available("old-binary", how)
        case EnableEtcdDowngrade():
            return _CANCEL if _is_downgrading(state) else None
        case PublishTemplate() | ReplaceMachine() if action.changes_version:
            return _group(action, state)
        case UpgradeAddOns() if changed := action.changed(state):
            names = " and ".join(map(name_of, changed))
            return _available("old-add-on", f"The previous images of {names} are restored.")
        case InstallAddOn() if action.is_applied(state) and not action.is_irreversible:
            how = f"{name_of(action.workload)} is rolled back to {action.old} by its installer."
            return _available("old-add-on", how)
    return None


def rehearsed_rollback(step: Step, failed: Collection[str]) -> StepRollback | None:
    """Return the rollback that replaces a step's usual one after a rehearsal, or None to keep it.

    `failed` holds the Kubernetes versions whose rollback failed in the rehearsal. Their API servers
    are not rolled back. Controllers still are, because they store no data.
    """
    action = step.action
    version = next((v for v in failed if step.id.startswith(f"control-plane/{v}/")), "")
    why = f"The rollback of the API servers from {version} failed in the plan's rehearsal."
    if version and isinstance(action, FinalizeApiServer):
        return _unavailable(why)
    if version and isinstance(action, UpgradeApiServer | GroupAction):
        return _unavailable(
            f"{why} To attempt it regardless, plan a downgrade with `pawl plan --to "
            f"{action.source}`."
        )
    if version and isinstance(action, UpgradeControlPlaneNode):
        how = f"Nodes and controllers return to {action.source}; API servers keep their version."
        return _available("old-binary", how)._replace(stays=why)
    if version and isinstance(action, UpgradeController):
        how = f"Controllers are rolled back to {action.source}; API servers keep their version."
        return _available("old-binary", how)
    return None


def _has_effect(action: ComponentAction, state: ClusterState) -> bool:
    """Return whether an in-place upgrade has left any change to revert, even a partial one."""
    if action.source in ("", action.target):
        return False
    if isinstance(action, UpgradeApiServer) and state.api_server(action.host) is None:
        return any(_has_effect(replace(action, host=a.host), state) for a in state.api_servers)
    if state.host(action.on(state)) is None or (action.node and not state.node(action.node)):
        return False  # It has left the cluster.
    overrides: dict[str, object] = {"emulate": ""} if action.emulate else {}
    if action.maintenance:
        overrides["maintenance"] = NO_MAINTENANCE
    reverse = replace(action, source=action.target, target=action.source, **overrides)
    return reverse.is_complete(state) is not True


# -- etcd ------------------------------------------------------------------------------------------


def _etcd(action: EtcdMemberAction | GroupAction, state: ClusterState) -> StepRollback:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source > target:  # The step was a downgrade.
        if _is_downgrading(state):
            return _CANCEL
        return _available("upgrade", f"etcd is upgraded to {source} again.")
    cluster = pending_cluster_minor(state) or source.minor_line
    if cluster <= source.minor_line:
        return _available(
            "old-binary",
            f"etcd members are rolled back to {source} one at a time, keeping their data.",
        )
    newest = max([cluster, *(m for x in state.members if (m := minor_of(x.version or "")))])
    if blocker := etcd.downgrade_blocker(newest, source):
        return _unavailable(blocker)
    return _available("downgrade", f"etcd is rolled back to {source} with an online downgrade.")


def _is_downgrading(state: ClusterState) -> bool:
    """Return whether an etcd downgrade is enabled and a member still runs the newer binary."""
    pinned = [m for x in state.members if (m := minor_of(x.downgrade_target or ""))]
    running = [m for x in state.members if (m := minor_of(x.version or ""))]
    return bool(pinned) and (len(running) < len(state.members) or max(running) > min(pinned))


_CANCEL = _available(
    "downgrade-cancel",
    "The etcd downgrade is canceled, and downgraded members return to the newer binary.",
)


# -- the control plane -----------------------------------------------------------------------------


def newest_served(state: ClusterState) -> Minor | None:
    """Return the newest minor version that an API server serves, or would serve once started."""
    servers = (
        replace(a, version=str(version))
        for a in state.api_servers
        if (version := version_of("kube-apiserver", a, state))
    )
    return max((m for a in servers if (m := effective_api_server_minor(a, state))), default=None)


def minor_rollback(minor: Minor, state: ClusterState) -> StepRollback | None:
    """Return how the API servers return to `minor`, or None if none serves a later version."""
    served = newest_served(state)
    if served is None or served <= minor:
        return None
    for server in state.api_servers:
        binary = version_of("kube-apiserver", server, state)
        if binary and binary.minor_line - minor > 1:
            return _unavailable(
                f"The API servers run {binary.minor_line}, and pawl rolls back only one minor "
                f"version, not to {minor}."
            )
        in_use = state.installed(server.host, "kube-apiserver").flags
        flag = flags.value_of(in_use, "--min-compatibility-version") or ""
        for floor in map(minor_of, (server.min_compatibility_version or "", flag.split("=")[-1])):
            if floor and floor > minor:
                return _unavailable(
                    f"etcd contains data whose minimum compatibility version is {floor}, so "
                    f"{minor} may be unable to read it."
                )
    return _available(
        PREVIOUS_MINOR,
        f"The control plane returns to {minor} and keeps its data, if the readiness check passes.",
    )


def _api_server(action: UpgradeApiServer, state: ClusterState) -> StepRollback:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source.minor_line > target.minor_line:
        return _unavailable(f"This is already a rollback. To return to {source}, make a new plan.")
    if action.emulate:  # A stopped server may not have its emulation flag yet.
        state = replace(state, api_servers=tuple(a for a in state.api_servers if a.version))
    crosses = source.minor_line < target.minor_line and not action.emulate
    if crosses and canary_host(state, target.minor_line) == action.host:
        return _available(
            BEST_EFFORT,
            f"The canary API server on {action.host} returns to {source} on the current data. "
            "This is best effort: Kubernetes does not support downgrades, and fields that only "
            f"{target.minor_line} knows may be lost.",
        )
    return minor_rollback(source.minor_line, state) or _control_plane(source)


def _controller(action: UpgradeController, state: ClusterState) -> StepRollback:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source.minor_line > target.minor_line:
        return _unavailable(f"This is already a rollback. To return to {source}, make a new plan.")
    span = skew.api_range(state)
    if span is not None and span[1] > source.minor_line:
        finalized = minor_rollback(source.minor_line, state)
        if finalized and (not finalized.closed or span[1] - source.minor_line > 1):
            return finalized
        how = f"Controllers are rolled back to {source}; API servers keep their version."
        return _available("old-binary", how)
    return _control_plane(source)


def _control_plane_node(
    action: UpgradeControlPlaneNode, state: ClusterState
) -> StepRollback | None:
    blocked = minor_rollback(Minor.parse(action.target) + -1, state)
    if not any(_has_effect(part, state) for part in action.parts_without_api_server):
        return blocked
    how = (
        "Control plane nodes are drained again, and their kubelets and controllers are rolled back "
        f"to {action.source}"
    )
    if etcd := next((c.source for c in action.changes if isinstance(c, EtcdMemberAction)), ""):
        how = f"{how}, and etcd to {etcd}"
    if blocked is None:
        return _available("old-binary", f"{how}.")
    if not blocked.closed:
        return _available(PREVIOUS_MINOR, f"{how}. {blocked.path.description}")
    how = f"{how}; API servers keep their version."
    return StepRollback(
        RollbackPath(name="old-binary", description=how), stays=blocked.path.description
    )


def _control_plane(source: Version) -> StepRollback:
    how = f"API servers and controllers are rolled back to {source}, which can read all their data."
    return _available("old-binary", how)


# -- machine groups --------------------------------------------------------------------------------


def runs_source(action: GroupAction, state: ClusterState) -> bool:
    """Return whether all machines of the action's group run the version from before the action."""
    group = state.group(action.group)
    return group is not None and all(
        machines.running_version(state, group.role, m.name) == action.source for m in group.machines
    )


def _group(action: GroupAction, state: ClusterState) -> StepRollback | None:
    """Return the rollback of a group, unless its old machines match its template again."""
    group = state.group(action.group)
    is_current = group and group.machines and not any(m.outdated for m in group.machines)
    if is_current and runs_source(action, state):
        return None
    source = Version.parse(action.source)
    how = (
        f"The template of group {action.group} is published again for {source}, and the new "
        "machines are replaced."
    )
    if action.role == "etcd" and (rollback := _etcd(action, state)).path.name != "old-binary":
        return rollback
    if action.role == "control-plane" and (finalized := minor_rollback(source.minor_line, state)):
        if finalized.closed:
            return finalized
        old = [a for a in state.api_servers if minor_of(a.version or "") == source.minor_line]
        if not old or sum(bool(a.version) for a in state.api_servers) - len(old) > 1:
            return _available(PREVIOUS_MINOR, f"{how} {finalized.path.description}")
        caveat = "This is best effort, because Kubernetes does not support downgrades."
        return _available(BEST_EFFORT, f"{how} {caveat}")
    return _available("old-nodes", how)
