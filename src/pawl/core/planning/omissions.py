"""Describes the components that a completed run has left at another version than its target."""

from pawl.core.model.actions.controllers import CORE_CONTROLLERS
from pawl.core.model.facts.add_ons import (
    KUBEADM_ADD_ONS,
    differs_from_kubeadm,
    name_of,
    release_of,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.machines import is_release
from pawl.core.model.plan import Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Version
from pawl.core.planning.add_ons import kept_add_ons


def describe_omissions(state: ClusterState, target: Target, config: Config) -> list[str]:
    """Return a phrase, such as "kubelet 1.36.0 on worker-1", for each component that was excluded
    or skipped. `state` must include the skipped workers."""
    running = [("etcd", m.version, m.host) for m in state.members]
    running += [("kube-apiserver", a.version, a.host) for a in state.api_servers]
    running += [
        (c.component, c.version, c.host)
        for c in state.controllers
        if c.component in CORE_CONTROLLERS
    ]
    for node in (*state.nodes, *state.unmanaged_nodes):
        running += [
            ("kubelet", node.kubelet, node.name),
            ("kube-proxy", node.kube_proxy, node.name),
        ]
    hosts: dict[str, list[str]] = {}
    for component, version, host in running:
        release = target.etcd if component == "etcd" else target.kubernetes
        if version and release and not is_release(version, release):
            hosts.setdefault(f"{component} {version}", []).append(host)
    phrases = [f"{name} on {abbreviate(names)}" for name, names in hosts.items()]
    if target.kubernetes and config.layout.supports.bundled_add_ons:
        phrases += _kubeadm_omissions(state, Version.parse(target.kubernetes), config)
    return phrases


def _kubeadm_omissions(state: ClusterState, release: Version, config: Config) -> list[str]:
    phrases = []
    if state.kubeadm_version not in ("", str(release)):
        phrases.append(f"kubeadm-config {state.kubeadm_version}")
    kept = kept_add_ons(state, config, release)
    for add_on in (a for a in state.add_ons if a.workload in KUBEADM_ADD_ONS):
        name = name_of(add_on.workload)
        if add_on.workload in kept:
            phrases.append(f"{name} ({kept[add_on.workload]})")
        elif differs_from_kubeadm(add_on, state.kubeadm, release):
            phrases.append(f"{name} {release_of(add_on)}".rstrip())
        elif add_on.outdated:
            phrases.append(f"{add_on.outdated} of the {name} pods")
    return phrases
