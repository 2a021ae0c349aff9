"""Chooses the `etcd.local.imageTag` that kubeadm-config needs after a plan.

If the installed etcd is newer than the one that kubeadm would install, `kubeadm upgrade` skips
etcd, and with it the renewal of etcd's certificates (`performEtcdStaticPodUpgrade` in kubeadm's
phases/upgrade/staticpods.go). A joining node would also get the older release. pawl therefore
records a newer release as the tag, and removes that record once kubeadm's default has caught up.
"""

from pawl.core.model.actions import SetEtcdTag
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.images import REVISION
from pawl.core.model.facts.machines import has_stacked_etcd
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.default_etcd import DEFAULT, is_managed, pinned_tag, required, version_in
from pawl.core.rules.versions import running


def tag_change(
    state: ClusterState, target: Target, kubeadm_etcd: Version | None = None
) -> SetEtcdTag | None:
    """Return the change that kubeadm-config needs, or None if its tag is right.

    Args:
        state: The cluster before or after the plan.
        target: The plan's target.
        kubeadm_etcd: The release that the target's kubeadm installs, if pawl could run that binary.
    """
    config, final = state.kubeadm, final_versions(state, target)
    if not (config and config.exists and final and is_managed(state)):
        return None
    kubernetes, etcd = final
    changes_etcd = bool(target.etcd) and target.includes("etcd")
    if pinned := pinned_tag(state):
        version = version_in(pinned)
        # A newer tag prepares an upgrade that this plan does not include.
        if version is None or version == etcd or (version > etcd and not changes_etcd):
            return None
        return tag_for(state, etcd)
    default = kubeadm_etcd or required(default_release_data(), DEFAULT, kubernetes)
    if default is None:
        return None
    # The release data has only the default of kubeadm's first patch release. Without other
    # evidence, a newer patch release of etcd may be the default of a later kubeadm.
    is_certain = kubeadm_etcd or changes_etcd or config.etcd_tag
    is_newer = etcd > default if is_certain else etcd.minor_line > default.minor_line
    if has_stacked_etcd(state) and (config.etcd_tag or etcd != default):
        return tag_for(state, etcd)  # A group can launch a machine at any time.
    tag = f"{etcd}{REVISION}" if is_newer else ""
    return None if tag == config.etcd_tag else SetEtcdTag(image_tag=tag, is_recorded=is_newer)


def tag_for(state: ClusterState, etcd: Version) -> SetEtcdTag | None:
    """Return the change after which a joining node runs this release, or None if the tag is right
    or is the operator's own and names no version."""
    current = state.kubeadm.etcd_tag if state.kubeadm else ""
    if current and version_in(current) in (None, etcd):
        return None
    if not (pinned := pinned_tag(state)):
        return SetEtcdTag(image_tag=f"{etcd}{REVISION}", is_recorded=True)
    prefix, suffix = "v" * pinned.startswith("v"), REVISION * pinned.endswith(REVISION)
    return SetEtcdTag(image_tag=f"{prefix}{etcd}{suffix}", is_recorded=False)


def final_tag(state: ClusterState, target: Target, kubeadm_etcd: Version | None = None) -> str:
    """Return the tag in kubeadm-config after the plan, or "". See `tag_change`."""
    if change := tag_change(state, target, kubeadm_etcd):
        return change.image_tag
    return state.kubeadm.etcd_tag if state.kubeadm else ""


def final_versions(state: ClusterState, target: Target) -> tuple[Minor, Version] | None:
    """Return the versions of Kubernetes and etcd after the plan, or None if a plan cannot set the
    tag, for example because the members will differ."""
    versions = running(state)
    servers, members = versions.get("kube-apiserver", ()), versions.get("etcd", ())
    changes_control_plane = bool(target.kubernetes) and target.includes("control-plane")
    changes_etcd = bool(target.etcd) and target.includes("etcd")
    if not (
        servers and members and (changes_etcd or (changes_control_plane and len(members) == 1))
    ):
        return None
    kubernetes = target.kubernetes if changes_control_plane else servers[-1]
    return Minor.parse(kubernetes), Version.parse(target.etcd if changes_etcd else members[0])
