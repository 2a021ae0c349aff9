"""Check the cluster's version, the tools on its hosts, and kubeadm's prerequisites."""

from collections.abc import Iterator

from pawl.core.model.facts import stacked
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS, workloads_of
from pawl.core.model.facts.images import FROZEN_REGISTRY, REGISTRY, registry_of
from pawl.core.model.facts.machines import group_of
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Minor
from pawl.core.model.version_table import OLDEST_SUPPORTED
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import coredns, skew


@check(Exempt.NEW_VERSION)
def supported_version(facts: Facts) -> Iterator[Finding]:
    """Refuse a Kubernetes upgrade while an API server is older than the oldest supported minor
    version."""
    span = skew.api_range(facts.state)
    upgrades = facts.touches_control_plane or facts.touches_nodes
    if upgrades and span is not None and span[0] < OLDEST_SUPPORTED:
        yield finding(
            Code.CLUSTER_TOO_OLD,
            f"Kubernetes {span[0]}",
            f"is older than {OLDEST_SUPPORTED}, the oldest version that pawl upgrades.",
            f"Upgrade to {OLDEST_SUPPORTED} with the tool that installed the cluster.",
        )


@check(Exempt.NEW_VERSION)
def frozen_registry(facts: Facts) -> Iterator[Finding]:
    """Warn if the upgrade moves the cluster's images from k8s.gcr.io to the current registry."""
    if not facts.config.layout.supports.bundled_add_ons or not facts.target.kubernetes:
        return
    add_ons = (a for a in facts.state.add_ons if a.workload in KUBEADM_ADD_ONS)
    if any(registry_of(image) == FROZEN_REGISTRY for a in add_ons for _, image in a.images):
        yield finding(
            Code.REGISTRY_FROZEN,
            FROZEN_REGISTRY,
            f"is frozen, so the upgrade pulls new images from {REGISTRY}, as kubeadm does.",
            f"Allow {REGISTRY} in firewalls and registry mirrors. If an image cannot be pulled, "
            "the run stops before it changes anything.",
        )


@check()
def runtime_client(facts: Facts) -> Iterator[Finding]:
    """Find kubeadm nodes that have neither crictl nor a containerd that `ctr` can reach."""
    if not facts.config.layout.supports.static_pods:
        return
    for node in facts.state.nodes:
        host = facts.state.host(node.host)
        if host is None or "crictl" not in host.missing_tools or "ctr" in host.missing_tools:
            continue
        static_pods = bool(stacked.static_pods_of(host.name, facts.state))
        effect = "inspect its static pods" if static_pods else "pull images on it in advance"
        yield finding(
            Code.TOOL_MISSING,
            f"host {host.name}",
            f"has no crictl, and ctr cannot query its runtime, so pawl cannot {effect}.",
            "Install crictl (the cri-tools package).",
            warn=not static_pods or node.runtime.startswith("containerd:"),
        )


@check()
def required_tools(facts: Facts) -> Iterator[Finding]:
    """Report hosts that lack a tool that pawl's scripts use. `ctr` is required only on hosts with
    static pods."""
    for host in facts.state.hosts:
        optional = (
            {"crictl"} if stacked.static_pods_of(host.name, facts.state) else {"crictl", "ctr"}
        )
        if tools := ", ".join(tool for tool in host.missing_tools if tool not in optional):
            yield finding(
                Code.TOOL_MISSING,
                f"host {host.name}",
                f"lacks tools that the upgrade runs: {tools}.",
                f"Install {tools} on the host.",
            )


@check()
def executable_directories(facts: Facts) -> Iterator[Finding]:
    """Report `noexec` mounts on the hosts that the plan upgrades in place."""
    upgrades = {
        "etcd": facts.touches_etcd,
        "control-plane": facts.touches_control_plane or facts.touches_nodes,
        "worker": facts.touches_nodes,
    }
    for host in facts.ssh_hosts:
        if group_of(facts.state, host.name) or not any(upgrades.get(role) for role in host.roles):
            continue
        for path in host.noexec:
            if path == facts.config.layout.root or facts.touches_nodes:  # dpkg installs kubelets
                yield finding(
                    Code.NOEXEC_MOUNT,
                    f"host {host.name}",
                    f"cannot run programs in {path}, because it is mounted noexec.",
                )


@check(Exempt.NEW_VERSION)
def coredns_migration(facts: Facts) -> Iterator[Finding]:
    """Warn if the plan leaves CoreDNS unchanged because kubeadm would fail to migrate it."""
    found = facts.state.add_on(coredns.WORKLOAD)
    configured = coredns.WORKLOAD in workloads_of(facts.config.add_ons, facts.state)
    if not facts.touches_nodes or found is None or found.externally_managed or configured:
        return
    if obstacle := coredns.migration_obstacle(facts.state, Minor.parse(facts.target.kubernetes)):
        yield finding(
            Code.COREDNS_SKIPPED, "CoreDNS", f"{obstacle}, so the plan leaves it unchanged."
        )
