"""Plans what a control plane machine needs before and after its own `kubeadm join`.

kubeadm takes the machine's versions from kubeadm-config, including that of stacked etcd. etcd's
cluster version rises when the last old member is removed, so its approval precedes that machine.
"""

from msgspec import UNSET, UnsetType

from pawl.core.model.actions import PublishTemplate, Soak
from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.actions.groups import MemberChange
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.version import Version, minor_of
from pawl.core.planning.backups import LAST_MEMBER, add_finalization, prepare_finalization
from pawl.core.planning.draft import Draft
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.rules import membership
from pawl.core.rules.default_etcd import version_in
from pawl.core.rules.etcd_tag import tag_for


def is_stacked(draft: Draft) -> bool:
    """Return whether the etcd members are replaced together with the control plane machines. If
    pawl.yaml does not allow that, PAWL-G007 refuses the plan."""
    return machines.has_stacked_etcd(draft.state)


def running_releases(state: ClusterState) -> list[Version]:
    return sorted(Version.parse(m.version) for m in state.voters if m.version)


def _requested_etcd(draft: Draft) -> Version | None:
    if draft.is_rollback and draft.target.etcd:
        return Version.parse(draft.target.etcd)
    return draft.joining_etcd


def etcd_release(draft: Draft) -> Version | None:
    """Return the release of stacked etcd on the next new machines, or None if they run none. Unless
    the plan changes etcd, this release leaves the cluster version as it is."""
    running = running_releases(draft.state) if is_stacked(draft) else []
    if not running:
        return None
    current = max(v for v in running if v.minor_line == running[0].minor_line)
    return _requested_etcd(draft) or current


def has_other_etcd(draft: Draft, host: str) -> bool:
    """Return whether a machine must be replaced for the release of its etcd member."""
    release, reported = _requested_etcd(draft), machines.stacked_etcd_version(draft.state, host)
    if not (release and reported and is_stacked(draft)):
        return False
    version = Version.parse(reported)
    return version != release if draft.is_last_hop(release) else version < release


def member_change(draft: Draft, host: str = "") -> MemberChange | UnsetType:
    """Return the change of stacked etcd on one machine or, by default, on the whole group."""
    if (release := etcd_release(draft)) is None:
        return UNSET
    versions = []
    for member in draft.state.members:
        if host in ("", member.host) and has_other_etcd(draft, member.host):
            versions.append(Version.parse(machines.stacked_etcd_version(draft.state, member.host)))
    return MemberChange(source=str(min(versions, default=release)), target=str(release))


def prepare(draft: Draft, prefix: str, target: Version) -> None:
    """Add the steps after which `kubeadm join` installs Kubernetes `target` and its etcd."""
    if not draft.state.has_api:
        return  # kubeadm-config is unavailable. The plan that follows the repair updates it.
    plan_kubeadm_config(draft, target)
    if (release := etcd_release(draft)) is None:
        return
    if blocker := membership.join_blocker(target, release):
        if draft.is_rollback:
            draft.refuse(f"{blocker} {membership.NO_DOWNGRADE}", Code.NO_ROLLBACK)
        else:
            remedy = "Choose another release with --etcd."
            draft.refuse(f"{blocker} {remedy}", Code.JOINING_NODE_FAILS)
    tag = draft.state.kubeadm.etcd_tag if draft.state.kubeadm else ""
    if tag and version_in(tag) is None and set(running_releases(draft.state)) != {release}:
        draft.refuse(
            f"etcd.local.imageTag in kubeadm-config is {tag}, from which pawl cannot derive the "
            f"tag of etcd {release}. Set a tag that begins with the version, or pass `--etcd keep`."
        )
    if change := tag_for(draft.state, release):
        why = (
            f"Sets etcd.local.imageTag in kubeadm-config to {change.image_tag}, which selects etcd "
            "on the new machines."
        )
        draft.add(f"{prefix}/etcd-tag", change, phase="control-plane", why=why)


def holding_back(draft: Draft) -> set[str]:
    """Return the hosts whose members keep the cluster version below that of the new machines."""
    state, release = draft.state, etcd_release(draft)
    reported = filter(None, (minor_of(m.cluster_version or "") for m in state.members))
    if release is None or any(minor >= release.minor_line for minor in reported):
        return set()
    return {m.host for m in state.voters if minor_of(m.version or "") != release.minor_line}


def approve_last_member(draft: Draft, host: str) -> None:
    """Add the soak, the snapshot and the approval that precede the last member of etcd's old minor
    version."""
    release, member = etcd_release(draft), draft.state.member(host)
    assert release is not None
    assert member is not None
    has_soaked = isinstance(draft.steps[-1].action, Soak)
    if len(draft.state.voters) > 1 and member.healthy and not has_soaked:
        why = "Monitors the cluster while one member keeps etcd's old cluster version."
        draft.soak(f"etcd/{release}/last-member/soak", "etcd", why, phase="control-plane")
    consequence = (
        f"Once the last old member is removed, etcd's cluster version is {release.minor_line}. "
        f"{membership.NO_DOWNGRADE}{_lost_rollback(draft, release)}"
    )
    condition = CheckpointCondition(component="etcd", version=str(release), held_back=(host,))
    # The last member still runs the old binary, which can restore its own snapshots.
    prepare_finalization(draft, "control-plane", [release], LAST_MEMBER, prefer=host)
    add_finalization(draft, "control-plane", release, LAST_MEMBER, consequence, condition)


def _lost_rollback(draft: Draft, release: Version) -> str:
    """Return a sentence if this etcd release rules out the rollback of the plan's latest Kubernetes
    rollout, or ""."""
    for action in (step.action for step in reversed(draft.steps)):
        if not isinstance(action, PublishTemplate) or action.role != "control-plane":
            continue
        if action.changes_version:
            why = membership.join_blocker(Version.parse(action.source), release)
            return f" Kubernetes then cannot return to {action.source}: {why}" if why else ""
    return ""
