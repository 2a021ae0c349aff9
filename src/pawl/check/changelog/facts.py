"""The cluster facts that determine whether a release note applies."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Finding
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.release_data.queries import parse_feature_gates


@dataclass(frozen=True)
class Use:
    """One use of an API version and kind, with its location in a manifest or in the cluster."""

    api_version: str
    kind: str
    where: str


@dataclass(frozen=True)
class ApiFacts:
    """Data from the Kubernetes API that is needed to evaluate only a few release notes. A field is
    None if it could not be read.

    Attributes:
        log_readers: RBAC subjects with cluster-wide access to `nodes/log`, such as "User ana",
            excluding the control plane's own controllers.
        dynamic_resources: Whether any DeviceClass or ResourceSlice exists.
        proxies: The configuration of each kube-proxy DaemonSet in kube-system, represented as a
            host. In kubeadm clusters, the hosts have no kube-proxy configuration files.
        legacy_features: The objects that use each in-tree volume plugin, such as "rbd", the
            field "fileKeyRef", or the feature gate "IPv6DualStack". Volumes that a CSI driver has
            taken over are omitted.
        kubelet_config: The configuration that `kubeadm join` gives a node, represented as a host.
    """

    log_readers: tuple[str, ...] | None = None
    dynamic_resources: bool | None = None
    proxies: tuple[HostUse, ...] | None = None
    legacy_features: Mapping[str, Sequence[str]] | None = None
    kubelet_config: HostUse | None = None


NO_API_FACTS = ApiFacts()
REQUIRED_COMPONENTS = {"control-plane": "kube-apiserver", "worker": "kubelet"}
"""The component that always runs on a host, by host role."""


@dataclass(frozen=True)
class Facts:
    """The cluster state, API usage and component configuration used to evaluate release notes.

    Attributes:
        state: The cluster state. If None, notes about the cluster require manual review.
        uses: The APIs that objects use. None if objects were not inspected, and empty if none were
            found.
        in_use: The component configuration on each host, or None if it was not read.
        uses_unread: The manifest files that could not be read.
        scan: The findings of the cluster scan, or None if it was skipped or incomplete.
    """

    state: ClusterState | None = None
    uses: tuple[Use, ...] | None = None
    in_use: tuple[HostUse, ...] | None = None
    api: ApiFacts = NO_API_FACTS
    uses_unread: tuple[str, ...] = ()
    scan: tuple[Finding, ...] | None = None
    _flags: dict[str, list[tuple[str, str]]] = field(
        default_factory=dict, init=False, compare=False
    )
    _gates: dict[str, list[str]] = field(default_factory=dict, init=False, compare=False)

    def __post_init__(self) -> None:
        for host in self.state.hosts if self.state else ():
            for installed in host.installed:
                for flag in installed.flags:
                    name = flag.lstrip("-").partition("=")[0]
                    self._flags.setdefault(name, []).append((installed.component, host.name))
                self._record_gates(installed.component, host.name, installed.flags)
        for use in self.all_configurations:
            for flag_use in use.flags:
                users = self._flags.setdefault(flag_use.name, [])
                if (flag_use.component, use.host) not in users:
                    users.append((flag_use.component, use.host))
                self._record_gates(flag_use.component, use.host, [flag_use.flag])
            for document in use.documents:
                for setting in document.settings:
                    head, _, gate = setting.key.rpartition(".")
                    if head == "featureGates":
                        self._record_gate(document.component, use.host, gate, setting.value)

    def _record_gates(self, component: str, host: str, flags: Iterable[str]) -> None:
        for gate, value in parse_feature_gates(flags).items():
            self._record_gate(component, host, gate, str(value))

    def _record_gate(self, component: str, host: str, gate: str, value: str) -> None:
        message = f"{component} on {host} sets {gate}={value.lower()}"
        messages = self._gates.setdefault(gate, [])
        if message not in messages:
            messages.append(message)

    @property
    def all_configurations(self) -> tuple[HostUse, ...]:
        """Return the component configuration of all hosts and kube-proxy DaemonSets."""
        return (*(self.in_use or ()), *(self.api.proxies or ()))

    def unread_components(self, components: Iterable[str]) -> list[str]:
        """Return those of the given Kubernetes components whose flags and configuration were not
        read. The result does not depend on the overall `files_read` status.

        A component that was not found on any host is assumed to run somewhere else. The exception
        is kube-proxy, which is optional.
        """
        found = {component for use in self.in_use or () for component in use.components}
        if self.api.proxies is not None:
            found.add("kube-proxy")
        if any(use.unread for use in self.api.proxies or ()):
            found.discard("kube-proxy")
        return sorted(set(components) - found)

    @property
    def files_read(self) -> bool:
        """Whether the flags and configuration files of all Kubernetes components were read.

        Every node must be one of the inspected hosts, and each host must have the component that
        its role requires. A saved cluster state is not enough: it has the flags from only one file,
        and systemd units and configuration files can set more.
        """
        if self.in_use is None or self.state is None or any(u.unread for u in self.in_use):
            return False
        read = {u.host: u.components for u in self.in_use if not u.from_api}
        hosts = all(
            component in read.get(host.name, ())
            for host in self.state.hosts
            for role, component in REQUIRED_COMPONENTS.items()
            if role in host.roles
        )
        return hosts and self.nodes_read and all(n.host in read for n in self.state.nodes)

    def settings_read(self, *components: str) -> bool:
        """Return whether the feature gates and other effective settings of these components were
        read on every host. Without SSH, they come from mirror pods, DaemonSets and /configz."""
        if self.files_read:
            return True
        has_api_hosts = any(u.from_api for u in self.in_use or ())
        if self.state is None or not (has_api_hosts and self.nodes_read and components):
            return False
        uses = (u for u in self.in_use or () if not u.unread)
        read = {(u.host, c) for u in uses for c in u.components if c not in u.partly_read}
        servers = [h.name for h in self.state.hosts if "control-plane" in h.roles]
        nodes = [n.host for n in self.state.nodes]

        def is_read(component: str) -> bool:
            if component == "kube-proxy" and self.api.proxies:
                return not self.unread_components([component])
            hosts = servers if component in CONTROL_PLANE else nodes
            return bool(hosts) and all((host, component) in read for host in hosts)

        return all(map(is_read, components))

    def flags_read(self, *components: str) -> bool:
        """Return whether the command lines of these components were read on every host. /configz
        does not show a kubelet's flags."""
        return self.files_read if "kubelet" in components else self.settings_read(*components)

    @property
    def nodes_read(self) -> bool:
        """Whether the complete list of the cluster's nodes is known."""
        state = self.state
        if state is None or not state.nodes:
            return False
        return all(unread.source != "nodes" for unread in state.unread)

    def flag(self, name: str, components: set[str]) -> list[str]:
        """Describe each use of a flag by `components`, or by any component if that is empty."""
        return [
            f"{component} on {host} runs with --{name}"
            for component, host in self._flags.get(name, ())
            if not components or component in components
        ]

    def gate(self, name: str) -> list[str]:
        """Describe each place where a component sets the feature gate `name`."""
        return self._gates.get(name, [])
