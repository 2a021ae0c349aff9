"""Generate a joining node's static pods with the target's kubeadm, and validate their flags."""

from pawl.core.adapters.kube.kubeadm_config import with_etcd_tag
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import FlagRejection, FlagUse, HostUse
from pawl.core.model.facts.images import version_of
from pawl.core.model.plan import Target
from pawl.core.model.version import Version, minor_of
from pawl.core.ports.inuse import FlagValidator, GeneratedPod, HostConfigSnapshot
from pawl.core.preflight.plan_evidence import JoiningNode
from pawl.core.rules.default_etcd import pinned_tag, version_in
from pawl.core.rules.etcd_tag import final_tag


async def try_joining_node(
    validator: FlagValidator, config: str, state: ClusterState, target: Target
) -> JoiningNode:
    """Return what the target's binaries do with kubeadm-config, as far as they are available.

    Raises:
        Unreachable: A binary did not produce a result.
        StepFailed: `config` is not a ClusterConfiguration.
    """
    # Without pawl's own tag, the manifest shows kubeadm's default, which decides if it is needed.
    is_pinned = bool(pinned_tag(state))
    if state.kubeadm and state.kubeadm.etcd_tag:
        config = with_etcd_tag(config, final_tag(state, target) if is_pinned else "")
    default: Version | None = None
    rejections: list[FlagRejection] = []
    for pod in await validator.generate_pods(config, target.kubernetes):
        version = target.kubernetes
        if pod.component == "etcd":
            generated = version_of(pod.image)
            default = None if is_pinned else version_in(generated)
            version = str(version_in(final_tag(state, target, default)) or generated)
            if not generated or minor_of(version) != minor_of(generated):
                continue  # kubeadm's flags depend on the minor version.
        rejections += await validator.validate([_snapshot(pod)], pod.component, version) or ()
    return JoiningNode(default_etcd=default, rejections=tuple(rejections))


def _snapshot(pod: GeneratedPod) -> HostConfigSnapshot:
    flags = tuple(
        FlagUse(component=pod.component, flag=flag, path="kubeadm-config")
        for flag in pod.flags
        if "$(" not in flag  # The kubelet replaces such a reference with an environment variable.
    )
    return HostConfigSnapshot(use=HostUse(host="a joining node", flags=flags))
