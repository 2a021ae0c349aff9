"""Announce the files that a plan's steps change on the hosts, and kubeadm's migrations of Nodes.

pawl edits only the image and the flags of a component, and takes only the migrations that are
listed here from kubeadm (`adapters.kubeadm.kubelet_files`).
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.formats.diffs import flag_diff
from pawl.core.model.actions import MigrateKubeletConfig, UpgradeNode
from pawl.core.model.actions.action import Action
from pawl.core.model.changes import AnnouncedChange
from pawl.core.model.facts import edits, flags, kubeadm_flags
from pawl.core.model.facts.cluster import ClusterState, Installed, Node
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Plan
from pawl.core.model.settings.layout import KUBELET_CONFIG, STATIC_PODS, LayoutConfig
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.version_table import (
    KUBEADM_INSTANCE_CONFIG_SINCE,
    KUBEADM_LOCAL_KUBELET_SINCE,
)
from pawl.core.rules.kubeadm_migrations import MASTER_TAINT, has_obsolete_master_taint
from pawl.core.rules.skew import has_only_local_api_server

_API_SERVER = "kube-apiserver"
_SOCKET_ANNOTATION = f"metadata.annotations.{kubeadm_flags.SOCKET_ANNOTATION}"
_Diff = tuple[str, tuple[str, ...]]
"""A file, named "HOST:PATH", or a Node, named "Node/NAME", and its diff."""


def file_changes(plan: Plan, state: ClusterState, layout: LayoutConfig) -> list[AnnouncedChange]:
    """Return the changes to host files of each step. `state` is the state before the plan."""
    kubelets, graceful_stops = _Kubelets(state), dict(plan.graceful_stops)
    changes = []
    for step in plan.steps:
        action = step.action
        diffs = [*kubelets.diffs(action)] if layout.supports.kubeadm_phases else []
        if action.on_control_plane and (host := state.host(action.host)) and host.ssh:
            before, state = state, action.after(state)
            if action.leaves_balancer(before) and (added := graceful_stops.pop(host.name, None)):
                state = _with_graceful_stop(state, host.name, added)
            for name in STATIC_PODS:
                old, new = (side.installed(host.name, name) for side in (before, state))
                if path := layout.manifest_of(name) or old.flags_file:
                    diffs.append((f"{host.name}:{path}", _component_diff(old, new)))
        changes += [
            AnnouncedChange(
                step=step.id,
                kind="file" if ":" in subject else "object",
                subject=subject,
                diff=diff,
            )
            for subject, diff in diffs
        ]
    return changes


def _with_graceful_stop(state: ClusterState, host: str, added: GracefulStop) -> ClusterState:
    server = state.installed(host, _API_SERVER)
    grace = (added.grace or None) if server.grace is None else server.grace
    new_flags = flags.with_defaults(server.flags, added.flags)
    return edits.installed(state, host, _API_SERVER, flags=new_flags, grace=grace)


def _component_diff(old: Installed, new: Installed) -> tuple[str, ...]:
    lines = []
    if old.pod and old.selected_version != new.selected_version:
        lines += [f"- image version: {old.selected_version}"]
        lines += [f"+ image version: {new.selected_version}"]
    if new.grace != old.grace:
        lines += [f"+ terminationGracePeriodSeconds: {new.grace}"]
    return (*lines, *flag_diff(old.flags, new.flags))


class _Kubelets:
    """Follows kubeadm's migrations of each kubelet's files through a plan."""

    def __init__(self, state: ClusterState) -> None:
        self._node_hosts = {node.name: node.host or node.name for node in state.nodes}
        self._nodes = {node.host or node.name: node for node in state.nodes}
        self._flags = {host.name: host.component("kubelet").flags for host in state.hosts}
        self._minors = {n.host or n.name: m for n in state.nodes if (m := minor_of(n.kubelet))}
        self._remote_servers = {
            host.name: host.api_server_urls.get("kubelet", "")
            for host in (state.host(server.host) for server in state.api_servers)
            if host and not has_only_local_api_server(host.name, "kubelet", state)
        }

    def diffs(self, action: Action) -> Iterator[_Diff]:
        if isinstance(action, UpgradeNode):
            name, runs_kubeadm = self._node_hosts.get(action.node, ""), bool(action.kubeadm)
        elif isinstance(action, MigrateKubeletConfig):
            name, runs_kubeadm = action.host, True
        else:
            return
        if name not in self._flags or not action.target:
            return
        minor = Minor.parse(action.target)
        has_socket = flags.value_of(self._flags[name], kubeadm_flags.SOCKET_FLAG)
        source = minor_of(action.source) or minor
        node = self._nodes.get(name)
        if runs_kubeadm:
            if node:
                yield f"Node/{node.name}", self._upgrade_node(node, action.target)
            yield from self._upgrade(name, action.target)
        elif minor < KUBEADM_INSTANCE_CONFIG_SINCE <= source:
            if node:
                yield f"Node/{node.name}", (f"+ {_SOCKET_ANNOTATION}, if it is missing",)
            if not has_socket:
                line = f"+ {kubeadm_flags.SOCKET_FLAG}, with the socket from instance-config.yaml"
                yield f"{name}:{kubeadm_flags.FILE}", (line,)

    def _upgrade_node(self, node: Node, version: str) -> tuple[str, ...]:
        host, minor, lines = node.host or node.name, Minor.parse(version), []
        if has_obsolete_master_taint(node, version):
            self._nodes[host] = replace(node, taints=())  # The later steps find none to remove.
            lines.append(f"- spec.taints[]: {MASTER_TAINT.key}")
        # A kubelet that an OS update has upgraded still has its flag.
        has_flag = flags.value_of(self._flags[host], kubeadm_flags.SOCKET_FLAG)
        is_pending = has_flag or self._minors.get(host, minor) < KUBEADM_INSTANCE_CONFIG_SINCE
        if is_pending and minor >= KUBEADM_INSTANCE_CONFIG_SINCE:
            lines.append(f"- {_SOCKET_ANNOTATION}, if instance-config.yaml has the socket")
        return tuple(lines)

    def _upgrade(self, name: str, version: str) -> Iterator[_Diff]:
        minor, before = Minor.parse(version), self._flags[name]
        after = kubeadm_flags.left(before, version)
        socket = flags.value_of(before, kubeadm_flags.SOCKET_FLAG)
        if socket and minor >= KUBEADM_INSTANCE_CONFIG_SINCE:
            after = flags.without_flag(after, kubeadm_flags.SOCKET_FLAG)
            for path in (KUBELET_CONFIG, kubeadm_flags.INSTANCE_CONFIG):
                yield f"{name}:{path}", (f"+ {kubeadm_flags.SOCKET_FIELD}: {socket}",)
        elif self._minors.get(name, minor) < KUBEADM_INSTANCE_CONFIG_SINCE <= minor:
            line = f"+ {kubeadm_flags.SOCKET_FIELD}, if config.yaml has one"
            yield f"{name}:{kubeadm_flags.INSTANCE_CONFIG}", (line,)
        self._flags[name], self._minors[name] = after, minor
        yield f"{name}:{kubeadm_flags.FILE}", flag_diff(before, after)

        if minor >= KUBEADM_LOCAL_KUBELET_SINCE and (server := self._remote_servers.pop(name, "")):
            line = f"~ server: the host's own API server, if {server} is the controlPlaneEndpoint"
            yield f"{name}:{kubeadm_flags.KUBECONFIG}", (line,)
