"""Facts about the next start of a component, which may differ from how it runs now."""

from __future__ import annotations

from typing import Literal

import msgspec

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
        component: The component, or "kubeadm" for a file that `kubeadm upgrade` reads.
        path: The file on the host that is broken or that defines the setting.
        detail: The observed condition, as part of a sentence.
        recoverable: Whether the kubelet can try its bootstrap kubeconfig instead.
    """

    component: str
    kind: ProblemKind
    path: str
    detail: str
    recoverable: bool = False


class KubeletIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The node name that a kubelet would use after a restart.

    Attributes:
        node_name: The name from `--hostname-override` or the hostname; "" if it is unknown.
        override_file: The file that sets `--hostname-override`; "" if the hostname is used.
        certificate_node: The node that the client certificate is for; "" if it names none.
        certificate_file: The file of the client certificate.
    """

    node_name: str = ""
    override_file: str = ""
    certificate_node: str = ""
    certificate_file: str = ""
