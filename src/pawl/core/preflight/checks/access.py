"""Checks that pawl has a way to change every component that the plan upgrades."""

from collections.abc import Iterator

from pawl.core.drain.planning.forecast import nodes_to_drain
from pawl.core.model.facts.cluster import Host
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.preflight.checks.facts import Exempt, Facts, check


def _changed_in_place(facts: Facts) -> Iterator[tuple[Host, str, bool]]:
    """Yield the host, name and health of each component to change outside machine groups."""
    state, target = facts.state, facts.target
    drained = set(nodes_to_drain(state, target, facts.config.hooks))
    found = [(n.host, "kubelet", n.ready) for n in state.nodes if n.name in drained]
    if facts.touches_etcd:
        found += [(m.host, "etcd", m.healthy) for m in state.members if m.version != target.etcd]
    if facts.touches_control_plane:
        servers = (a for a in state.api_servers if a.version != target.kubernetes)
        found += [(a.host, "kube-apiserver", a.ready) for a in servers]
    for name, component, healthy in found:
        if (host := state.host(name)) and not host.group:
            yield host, component, healthy


@check(Exempt.IN_PLANNER)
def upgrade_method(facts: Facts) -> Iterator[Finding]:
    if names := sorted({host.name for host, _, _ in _changed_in_place(facts) if not host.ssh}):
        yield finding(
            Code.NO_UPGRADE_METHOD,
            "pawl.yaml",
            f"has neither SSH access nor a machine group for {counted(len(names), 'machine')}: "
            f"{abbreviate(names)}.",
        )
    if not facts.state.etcd_access and (facts.touches_etcd or facts.target.defragment_etcd):
        yield finding(
            Code.NO_UPGRADE_METHOD,
            "etcd",
            "cannot be changed, because pawl.yaml has no `etcd` section.",
            "Add the section, or leave etcd out of the plan.",
        )


@check()
def managed(facts: Facts) -> Iterator[Finding]:
    """Report healthy components that do not run from the binary or manifest that `layout`
    describes. If that binary exists but another one runs, PAWL-H011 reports it."""
    is_stacked = any({"etcd", "control-plane"} <= set(h.roles) for h in facts.state.hosts)
    for host, component, healthy in _changed_in_place(facts):
        installed = host.component(component)
        # An interrupted package installation has no version, but its files are staged.
        is_found = installed.version or installed.pod or installed.staged
        is_upgraded = component != "kubelet" or facts.touches_nodes  # A reboot needs no binary.
        if is_upgraded and healthy and host.reachable and not is_found:
            yield finding(
                Code.UNKNOWN_INSTALLATION,
                Subject(component, host=host.name),
                "is running, but not from the binary or static pod that `layout` describes. pawl "
                "cannot upgrade a component in place if it runs under `docker run` or a wrapper.",
                "Correct `layout` in pawl.yaml, or upgrade the cluster with its installer."
                if is_stacked  # Only kubeadm lets pawl replace such machines (PAWL-G007).
                else "Correct `layout` in pawl.yaml, or replace the machines instead "
                "(docs/how-to/machine-groups.md).",
            )
