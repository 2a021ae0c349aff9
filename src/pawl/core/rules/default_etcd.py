"""Chooses the etcd version to upgrade to by default in clusters in which kubeadm manages etcd.

`kubeadm upgrade apply` upgrades a stacked etcd along with the control plane, and never downgrades
it (kubeadm, `phases/upgrade/staticpods.go`). pawl follows the same rule.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.release_data.known_problems import fixed_release
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules import versions

MINIMUM = "kubeadm minimum external"
DEFAULT = "kubeadm default"
"""The names under which the release data's `requirements` table lists kubeadm's minimum and default
etcd versions."""


def required(release_data: ReleaseData, requirement: str, minor: Minor) -> Version | None:
    """Look up the etcd version that kubeadm requires or installs by default for a Kubernetes minor
    version. `requirement` names the row in the release data."""
    for row in release_data.requirements:
        if (row.on, row.requirement, minor_of(row.minor)) == ("etcd", requirement, minor):
            return Version.parse(row.value)
    return None


def is_managed(state: ClusterState) -> bool:
    """Return whether etcd runs as kubeadm's static pods on the control plane hosts."""
    return not (state.kubeadm and state.kubeadm.external_etcd) and all(
        state.installed(m.host, "etcd").pod and state.api_server(m.host) for m in state.members
    )


def pinned_tag(state: ClusterState) -> str:
    """Return `etcd.local.imageTag` if the operator has set it, and otherwise ""."""
    config = state.kubeadm
    return config.etcd_tag if config and not config.is_etcd_tag_recorded else ""


def version_in(tag: str) -> Version | None:
    """Return the version in an etcd image tag, or None if it has none."""
    try:
        return Version.parse(tag.partition("-")[0])
    except ValueError:
        return None


def with_default(
    target: Target,
    state: ClusterState,
    release_data: ReleaseData,
    releases: Mapping[str, str],
) -> Target:
    """Return the requested upgrade with an etcd version added, if the target version of kubeadm
    would also upgrade etcd.

    Args:
        target: The target that the operator requested.
        state: The cluster.
        release_data: The release data.
        releases: The releases from `--release`, which replace the default patch release.
    """
    running = [v for m in state.members if (v := versions.version_of("etcd", m, state))]
    if not running or not _follows_kubeadm(target, state) or not is_managed(state):
        return target
    pinned = pinned_tag(state)
    minor = Minor.parse(target.kubernetes)
    version = version_in(pinned) if pinned else required(release_data, DEFAULT, minor)
    if version is None or version <= min(running):
        return target
    version = max(version, *running)
    if not pinned:
        requested = releases.get(str(version.minor_line))
        version = (
            max(Version.parse(requested), *running) if requested else fixed_release("etcd", version)
        )
    return replace(target, etcd=str(version), etcd_choice="kubeadm")


def _follows_kubeadm(target: Target, state: ClusterState) -> bool:
    """Return whether the operator requested a Kubernetes upgrade and left it to pawl to choose the
    etcd version."""
    if not target.kubernetes or target.etcd or target.etcd_choice == "keep":
        return False
    if target.only and not {"etcd", "control-plane"} <= set(target.only):
        return False
    if any(m.downgrade_target for m in state.members):
        return False  # a newer target would cancel the operator's downgrade
    goal, running = Version.parse(target.kubernetes), versions.running(state)
    servers = [Version.parse(v) for v in running.get("kube-apiserver", ())]
    if servers and (min(servers) > goal or max(servers).minor_line > goal.minor_line):
        return False  # The target is a downgrade.
    # Any sign of an unfinished upgrade counts, whichever tool began it.
    others = [*running.get("kubelet", ()), state.kubeadm_version]
    is_behind = any(v < goal for v in (*servers, *map(Version.parse, filter(None, others))))
    return is_behind or len({minor_of(v) for v in running.get("etcd", ())}) > 1
