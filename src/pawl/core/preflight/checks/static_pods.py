"""Checks of kubeadm's static pod manifests: manual edits, image tags and pull policies."""

from collections.abc import Iterator

from pawl.core.model.findings import Code, Finding, finding
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules.graceful_stop import managed_flags
from pawl.core.rules.kubeadm_manifests import manual_flags


@check(Exempt.CAN_WAIT)
def unknown_to_kubeadm(facts: Facts) -> Iterator[Finding]:
    """Report, in a single finding, the flags that a manual `kubeadm upgrade` would drop.

    Flags that pawl itself adds whenever they are missing are not reported.
    """
    config = facts.evidence.kubeadm if facts.evidence else None
    if config is None:
        return
    found: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for host in facts.ssh_hosts:
        for installed in host.installed:
            managed = managed_flags(installed, facts.config.load_balancer)
            others = [flag for flag in installed.flags if flag not in managed]
            if installed.pod and (names := manual_flags(installed.component, others, config)):
                found.setdefault((installed.component, names), []).append(host.name)
    if found:
        details = "; ".join(
            f"{component} on {', '.join(hosts)} {', '.join(names)}"
            for (component, names), hosts in found.items()
        )
        yield finding(
            Code.KUBEADM_FLAG_DRIFT,
            "ConfigMap kube-system/kubeadm-config",
            f"lacks these flags or has different values: {details}. This upgrade keeps them, but "
            "new control plane nodes would not get them, and a manual `kubeadm upgrade` drops "
            "them.",
        )


@check()
def released(facts: Facts) -> Iterator[Finding]:
    """Report static pods whose target image cannot be derived from the current image."""
    for host in facts.ssh_hosts:
        for installed in host.installed:
            touched = (
                facts.touches_etcd if installed.component == "etcd" else facts.touches_control_plane
            )
            if touched and installed.pod and not installed.selected_version:
                yield finding(
                    Code.IMAGE_UNTAGGED,
                    f"{installed.component} on {host.name}",
                    "has an image without a version tag: the manifest specifies only a digest, or "
                    "a tag that is not a version.",
                    where=facts.flags_at(host.name, installed.component),
                )


@check()
def pulled_again(facts: Facts) -> Iterator[Finding]:
    """Report static pods that would pull their image again after pawl has verified it.

    A digest prevents this only while the version is unchanged, because pawl refers to the new
    version by tag alone.
    """
    for host in facts.ssh_hosts:
        for installed in host.installed:
            is_etcd = installed.component == "etcd"
            touched = facts.touches_etcd if is_etcd else facts.touches_control_plane
            goal = facts.target.etcd if is_etcd else facts.target.kubernetes
            pinned = (
                installed.pulls == "digest"
                and installed.version == installed.selected_version == goal
            )
            if touched and installed.pulls and not pinned:
                yield finding(
                    Code.IMAGE_ALWAYS_PULLED,
                    f"{installed.component} on {host.name}",
                    "has `imagePullPolicy: Always`. The kubelet would pull the new tag again after "
                    "pawl has verified the image, so an unverified image could run.",
                    where=facts.flags_at(host.name, installed.component),
                )
