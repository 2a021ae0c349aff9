"""Manifests of static pods (kubeadm): what people have written there, and what pawl can read."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.model.facts.flags import name_of
from pawl.model.findings import Finding, finding
from pawl.model.version import Version, minor_of
from pawl.rules import etcd
from pawl.rules.checks.facts import Facts, check
from pawl.rules.graceful_stop import by_plan
from pawl.rules.kubeadm_manifests import by_hand


@check(H017="kubeadm does not know flags of static pods")
def unknown_to_kubeadm(facts: Facts) -> Iterator[Finding]:
    """Find flags that the next `kubeadm upgrade` by hand would drop; one finding for all. What
    a plan writes again wherever it is missing is left out."""
    config = facts.evidence.kubeadm if facts.evidence else None
    if config is None:
        return
    found: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for host in facts.state.hosts:
        for it in host.installed:
            own = by_plan(it, facts.config.load_balancer)
            others = [flag for flag in it.flags if flag not in own]
            if it.pod and (names := by_hand(it.component, others, config)):
                found.setdefault((it.component, names), []).append(host.name)
    if found:
        told = "; ".join(
            f"{component} on {', '.join(hosts)} {', '.join(names)}"
            for (component, names), hosts in found.items()
        )
        yield finding(
            "H017",
            "ConfigMap kube-system/kubeadm-config",
            f"does not know these flags, or their values: {told}. This upgrade keeps them; a "
            "control plane that joins gets none of them, and `kubeadm upgrade` by hand drops them.",
            "Add them to `extraArgs` of their component there, and the files that they name to "
            "`extraVolumes`: kubectl -n kube-system edit configmap kubeadm-config.",
            warn=True,
        )
    yield from _old_flags(facts, config.extra_args.get("etcd", ()))


def _old_flags(facts: Facts, extra: tuple[str, ...]) -> Iterator[Finding]:
    """Find flags by which a member that kubeadm makes would not start. In the manifests that are
    there pawl writes what has taken their place."""
    texts = [it.version for host in facts.state.hosts if (it := host.of("etcd")).pod]
    texts += [facts.target.etcd] if facts.touches_etcd else []
    newest = max((Version.parse(text) for text in texts if minor_of(text)), default=None)
    if newest and (refused := etcd.dropped_flags(extra, newest)):
        names = ", ".join(name_of(flag) for flag, _ in refused)
        remedies = "; ".join(
            f"for {name_of(flag)} {etcd.remedy(flag, row, newest)}" for flag, row in refused
        )
        yield finding(
            "H017",
            "ConfigMap kube-system/kubeadm-config, etcd.local.extraArgs",
            f"has flags that etcd {newest.minor_line} refuses: {names}. pawl changes manifests "
            "alone, so a control plane that joins gets them, and its member does not start.",
            f"Change them by kubectl -n kube-system edit configmap kubeadm-config: {remedies}.",
            warn=True,
        )


@check(H018="a manifest names no release")
def released(facts: Facts) -> Iterator[Finding]:
    """Find static pods whose next image cannot be told from the present one."""
    for host in facts.state.hosts:
        for it in host.installed:
            touched = facts.touches_etcd if it.component == "etcd" else facts.touches_control_plane
            if touched and it.pod and not it.chosen:
                yield finding(
                    "H018",
                    f"{it.component} on {host.name}",
                    "has a manifest that names no release: its image has a digest and no tag, or a "
                    "tag that is no version.",
                    "Name the image by the tag of the release that runs, as kubeadm does "
                    "(`kubeadm config images list`); a digest may stand behind it.",
                    where=facts.flags_at(host.name, it.component),
                )


@check(H019="a static pod pulls its image at each start")
def pulled_again(facts: Facts) -> Iterator[Finding]:
    """Find static pods that would ask the registry again after their image was compared. A digest
    prevents that only while the release stays: the next one is named by its tag alone."""
    for host in facts.state.hosts:
        for it in host.installed:
            member = it.component == "etcd"
            touched = facts.touches_etcd if member else facts.touches_control_plane
            goal = facts.target.etcd if member else facts.target.kubernetes
            pinned = it.pulls == "digest" and it.version == it.chosen == goal
            if touched and it.pulls and not pinned:
                yield finding(
                    "H019",
                    f"{it.component} on {host.name}",
                    "has `imagePullPolicy: Always`: its kubelet pulls the tag of the new release "
                    "again after pawl has compared the image, so the registry could start another "
                    "program.",
                    "Set `imagePullPolicy: IfNotPresent` in the manifest, as kubeadm does, on one "
                    "host after the other: the pod restarts.",
                    where=facts.flags_at(host.name, it.component),
                )
