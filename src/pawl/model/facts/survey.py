"""What is seen of a cluster before there is a pawl.yaml: by its API, and on its hosts over SSH."""

from __future__ import annotations

import msgspec

from pawl.model.facts.cluster import Fact
from pawl.model.facts.etcd_settings import EtcdSettings
from pawl.model.facts.flags import value_of


class NodeSeen(Fact, frozen=True, kw_only=True):
    """A node as the API has it. `marks`: its labels and annotations."""

    name: str
    address: str
    control_plane: bool = False
    kubelet: str = ""
    os_image: str = ""
    marks: dict[str, str] = msgspec.field(default_factory=dict)


class ApiSeen(Fact, frozen=True, kw_only=True):
    """What the API tells. `servers` are the addresses that API servers announce, as host:port;
    `common` is kubeadm's controlPlaneEndpoint, "" where there is none."""

    nodes: tuple[NodeSeen, ...] = ()
    servers: tuple[str, ...] = ()
    common: str = ""


class ProgramSeen(Fact, frozen=True, kw_only=True):
    """A component that runs on a host: as a systemd unit, or as a static pod (`unit` is "").

    `start` is the unit's ExecStart as words, `files` are its environment files. `flags` are those
    in use. `read_only`: it lies where nobody can put another file. `settings`: those of etcd, from
    all of its sources.
    """

    component: str
    unit: str = ""
    start: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    flags: tuple[str, ...] = ()
    read_only: bool = False
    settings: EtcdSettings | None = None

    def flag(self, name: str) -> str:
        """Return a flag's value, "" where it has none."""
        if self.settings and self.settings.given:
            return self.settings.value(name)
        return value_of(self.flags, name) or ""


class HostSeen(Fact, frozen=True, kw_only=True):
    """A host that let pawl in. `addresses` are all that it has at the moment; `manifests` is the
    kubelet's directory of static pods, and `asks` where it reaches the API; `balancer` is HAProxy's
    configuration as far as it names sockets, sections and servers, where HAProxy runs. `mover` is
    what may give the host an address that others have too: a unit, or a static pod's manifest.
    `rpm`: its kubelet came in an RPM package; `loose`: no package has its file."""

    name: str
    addresses: tuple[str, ...] = ()
    manifests: str = ""
    asks: str = ""
    mover: str = ""
    programs: tuple[ProgramSeen, ...] = ()
    balancer: str = ""
    balancer_file: str = ""
    socat: bool = False
    rpm: bool = False
    loose: bool = False

    def of(self, component: str) -> ProgramSeen | None:
        """Return the component as it runs here; None where it does not."""
        return next((p for p in self.programs if p.component == component), None)


class Survey(Fact, frozen=True, kw_only=True):
    """Everything seen. `hosts` has them by the address at which they were asked; who did not answer
    is in `silent` with the reason. `endpoint` is the kubeconfig's server, and `endpoint_addresses`
    what its name resolves to."""

    cluster: str
    endpoint: str
    endpoint_addresses: tuple[str, ...] = ()
    api: ApiSeen = msgspec.field(default_factory=ApiSeen)
    hosts: dict[str, HostSeen] = msgspec.field(default_factory=dict)
    silent: dict[str, str] = msgspec.field(default_factory=dict)
