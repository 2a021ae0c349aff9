"""Facts about the next start of a component, which may differ from how it runs now."""

from typing import Literal

import msgspec
from msgspec.structs import force_setattr

from pawl.core.model.text import single_line

ProblemKind = Literal[
    "missing",
    "invalid",
    "manifest",
    "swap",
    "kernel-defaults",
    "checkpoint",
    "cgroup-driver",
    "runtime-socket",
    "static-pod-path",
]


class StartupProblem(msgspec.Struct, frozen=True, kw_only=True):
    """A condition on a host that would make a component's next start fail.

    Attributes:
        component: The component, or "kubeadm" for a file that only kubeadm reads.
        path: The file on the host that is broken or that defines the setting.
        detail: The observed condition, as part of a sentence.
        warning: If set, the problem is only a warning, and this describes its effect.
    """

    component: str
    kind: ProblemKind
    path: str
    detail: str
    warning: str = ""


class CrashEvidence(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a host has recorded about a component that fails. Times are those of the host's clock.

    Attributes:
        error: The last error in its log, redacted and escaped; "" if there is none.
        installed_at: The time at which its version was selected, or 0 if that is unknown. For a
            static pod, it is the last change of its manifest.
        changed: The time of the last change of each file that it needs, if that was later.
    """

    error: str = ""
    installed_at: float = 0.0
    changed: dict[str, float] = {}


BootProblemKind = Literal[
    "swap",
    "disabled",
    "unit-file",
    "firewall",
    "config",
    "initramfs",
    "cgroup",
    "selinux",
    "module",
    "sysctl",
    "hostname",
    "device",
    "mount",
]


class BootProblem(msgspec.Struct, frozen=True, omit_defaults=True):
    """A stored setting that would keep a host from returning to service after a reboot.

    Attributes:
        source: The file, mount point or systemd unit that needs a change.
        detail: The observed condition, as part of a sentence.
        runtime: If set, the problem affects only a node that uses this container runtime.
        component: If set, a restart of this component fails too, even without a reboot.
        warning: Whether the host may work despite the problem.
    """

    kind: BootProblemKind
    source: str
    detail: str
    runtime: str = ""
    component: str = ""
    warning: bool = False

    def __post_init__(self) -> None:
        """Escape control characters, because the text comes from a host."""
        for name in ("source", "detail"):
            force_setattr(self, name, single_line(getattr(self, name)))


class Authority(msgspec.Struct, frozen=True, kw_only=True):
    """A certificate authority, by its subject and its key identifier ("" if it has none)."""

    name: str
    key_id: str = ""

    def matches(self, other: Authority) -> bool:
        """Return whether this and `other` may be the same certificate authority."""
        same_key = self.key_id == other.key_id or not (self.key_id and other.key_id)
        return self.name == other.name and same_key


class ApiServerTrust(msgspec.Struct, frozen=True, kw_only=True):
    """The certificate authorities that an API server trusts for client certificates, and those that
    clients use to verify the API server. An empty field means that they are unknown.

    Attributes:
        client_cas: The authorities in its `--client-ca-file`.
        serving_anchors: Fingerprints of the certificates by which a client can verify it.
    """

    client_cas: tuple[Authority, ...] = ()
    serving_anchors: tuple[str, ...] = ()


class KubeletIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The node name and credentials that a kubelet would use after a restart.

    Attributes:
        node_name: The name from `--hostname-override` or the hostname; "" if it is unknown.
        override_file: The file that sets `--hostname-override`; "" if the hostname is used.
        certificate_node: The node that the client certificate is for; "" if it names none.
        certificate_file: The file of the client certificate.
        unknown_issuers: The issuers of the client certificate, if none is a CA on this host.
        kubeconfig: The path of its kubeconfig.
        server_cas: Fingerprints of the CAs in the kubeconfig.
    """

    node_name: str = ""
    override_file: str = ""
    certificate_node: str = ""
    certificate_file: str = ""
    unknown_issuers: tuple[Authority, ...] = ()
    kubeconfig: str = ""
    server_cas: tuple[str, ...] = ()
