"""The data that `pawl init` collects from the Kubernetes API and over SSH to write a pawl.yaml."""

import msgspec

from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.facts.fact import Fact
from pawl.core.model.facts.flags import value_of


class SurveyedNode(Fact, frozen=True, kw_only=True):
    """A node as the API reports it. `marks` holds its labels and annotations."""

    name: str
    address: str
    control_plane: bool = False
    kubelet: str = ""
    os_image: str = ""
    marks: dict[str, str] = msgspec.field(default_factory=dict)


class ApiSurvey(Fact, frozen=True, kw_only=True):
    """The data that `pawl init` collects from the Kubernetes API.

    `servers` are the host:port addresses that the API servers advertise. `control_plane_endpoint`
    is kubeadm's controlPlaneEndpoint, or "" if it is not set.
    """

    nodes: tuple[SurveyedNode, ...] = ()
    servers: tuple[str, ...] = ()
    control_plane_endpoint: str = ""


class SurveyedComponent(Fact, frozen=True, kw_only=True):
    """A component that runs on a host, as a systemd unit or as a static pod (`unit` is "").

    Attributes:
        start: The arguments of the unit's ExecStart.
        flags: The flags in use.
        read_only: Whether the binary is on a read-only file system.
        settings: For etcd, its settings from all sources.
    """

    component: str
    unit: str = ""
    start: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()
    read_only: bool = False
    settings: EtcdSettings | None = None

    def flag(self, name: str) -> str:
        """Return the value of a flag, or "" if it has none."""
        if self.settings and self.settings.given:
            return self.settings.value(name)
        return value_of(self.flags, name) or ""


class SurveyedHost(Fact, frozen=True, kw_only=True):
    """A host that pawl could log in to.

    Attributes:
        addresses: All current IP addresses of the host.
        manifests: The kubelet's static pod directory.
        api_server_url: The API server URL that the kubelet uses.
        vip_service: The unit or static pod manifest that may manage a virtual IP on this host.
        balancer: The socket, section and server lines of HAProxy's configuration, if it runs here.
        rpm: Whether the kubelet was installed from an RPM package.
        unpackaged: Whether the kubelet binary belongs to no package.
    """

    name: str
    addresses: tuple[str, ...] = ()
    manifests: str = ""
    api_server_url: str = ""
    vip_service: str = ""
    components: tuple[SurveyedComponent, ...] = ()
    balancer: str = ""
    balancer_file: str = ""
    socat: bool = False
    rpm: bool = False
    unpackaged: bool = False

    def component(self, component: str) -> SurveyedComponent | None:
        """Return the details of the named component if it runs on this host, and otherwise None."""
        return next((p for p in self.components if p.component == component), None)


class Survey(Fact, frozen=True, kw_only=True):
    """Everything that `pawl init` discovers about a cluster through the Kubernetes API and SSH.

    `hosts` is keyed by the address that pawl connected to, and `silent` maps each unreachable
    address to the error. `endpoint` is the kubeconfig's server, and `endpoint_addresses` are the
    addresses that its name resolves to.
    """

    cluster: str
    endpoint: str
    endpoint_addresses: tuple[str, ...] = ()
    api: ApiSurvey = msgspec.field(default_factory=ApiSurvey)
    hosts: dict[str, SurveyedHost] = msgspec.field(default_factory=dict)
    silent: dict[str, str] = msgspec.field(default_factory=dict)
