"""Orders the releases of stacked etcd in machine groups.

Each release needs a rollout that replaces every control plane machine. The last release shares the
first Kubernetes rollout whose kubeadm can start it, so the usual upgrade replaces each machine
once. Any other release gets a rollout of its own, with the running Kubernetes version.
"""

from pawl.core.model.actions import BackupEtcd
from pawl.core.model.findings import Code
from pawl.core.model.version import Version
from pawl.core.planning import groups, joining
from pawl.core.planning.backups import back_up
from pawl.core.planning.draft import Draft
from pawl.core.planning.etcd import converge, needs_downgrade
from pawl.core.rules import etcd, membership
from pawl.core.rules.rollback_limits import api_server_versions


def plan_hop(draft: Draft, kubernetes: Version) -> None:
    """Add the rollout of a Kubernetes release, and those of the etcd releases before it."""
    pending, running = _pending_releases(draft), max(api_server_versions(draft.state))
    while len(pending) > 1 and not membership.join_blocker(running, pending[0]):
        _plan_own_rollout(draft, pending.pop(0))
    is_shared = pending and not membership.join_blocker(kubernetes, pending[0])
    _plan_rollout(draft, kubernetes, pending[0] if is_shared else None)


def plan_remaining(draft: Draft) -> None:
    """Add a rollout for each etcd release that no Kubernetes rollout has installed."""
    for release in _pending_releases(draft):
        _plan_own_rollout(draft, release)


def refuses_downgrade(draft: Draft) -> bool:
    """Refuse a target below etcd's cluster version, and return whether it is one."""
    release = draft.target.etcd
    if not (release and needs_downgrade(draft.state, Version.parse(release))):
        return False
    draft.refuse(f"{membership.NO_DOWNGRADE} Pass `--etcd keep`.", Code.INVALID_TARGET)
    return True


def _pending_releases(draft: Draft) -> list[Version]:
    running = joining.running_releases(draft.state)
    if not (draft.target.etcd and draft.includes("etcd") and running) or refuses_downgrade(draft):
        return []
    target = Version.parse(draft.target.etcd)
    path, problems = etcd.hops(running[0], target, draft.releases)
    for problem in problems:
        draft.refuse(problem)
    if path or problems or set(running) == {target}:
        return list(path)
    return [target]


def _plan_own_rollout(draft: Draft, release: Version) -> None:
    servers = sorted(set(api_server_versions(draft.state)))
    if len(servers) != 1:
        draft.refuse(
            f"etcd {release} needs a rollout of its own, but the API servers do not run one "
            "version. Complete or roll back their upgrade with `--etcd keep` first."
        )
        return
    if draft.is_rollback and not any(isinstance(s.action, BackupEtcd) for s in draft.steps):
        back_up(
            draft, f"etcd/{release}/backup", "Takes an etcd snapshot before any member changes."
        )
    draft.is_etcd_rollout = True
    _plan_rollout(draft, servers[0], release)
    draft.is_etcd_rollout = False


def _plan_rollout(draft: Draft, kubernetes: Version, release: Version | None) -> None:
    for group in draft.state.groups if release else ():
        if group.role == "control-plane":  # An earlier rollout may have had the same template.
            draft.published.pop((group.name, kubernetes), None)
    draft.joining_etcd = release
    groups.plan_control_plane_groups(draft, kubernetes, soaks=not draft.is_rollback)
    draft.joining_etcd = None
    if release and not draft.is_rollback:
        converge(draft, release, keep=True, phase="control-plane")
