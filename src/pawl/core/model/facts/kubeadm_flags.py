"""Kubelet flags that kubeadm wrote, and that pawl migrates before it changes a kubelet."""

import re
from collections.abc import Iterable

from pawl.core.model.facts.flags import name_of
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_KUBELET_FLAGS_REMOVED

FILE = "/var/lib/kubelet/kubeadm-flags.env"
"""Where `kubeadm init` and `join` write flags (kubeadm `app/constants`)."""
INSTANCE_CONFIG = "/var/lib/kubelet/instance-config.yaml"
KUBECONFIG = "/etc/kubernetes/kubelet.conf"
SOCKET_FLAG, SOCKET_FIELD = "--container-runtime-endpoint", "containerRuntimeEndpoint"
SOCKET_ANNOTATION = "kubeadm.alpha.kubernetes.io/cri-socket"


def takes_out(minor: str, flag: str) -> bool:
    """Return whether an upgrade to this minor version removes a flag, named without dashes, from
    kubeadm-flags.env."""
    since = KUBEADM_KUBELET_FLAGS_REMOVED.get(flag)
    return since is not None and Minor.parse(minor) >= since


def left(flags: Iterable[str], version: str) -> tuple[str, ...]:
    """Return the kubelet flags that remain after a node is upgraded to `version`."""
    return tuple(f for f in flags if not takes_out(version, name_of(f).lstrip("-")))


def without_removed_flags(text: str, version: str) -> str:
    """Return the content of kubeadm-flags.env without the flags that an upgrade to `version`
    removes."""
    for name in (n for n in KUBEADM_KUBELET_FLAGS_REMOVED if takes_out(version, n)):
        text = without_flag(text, f"--{name}")
    return text


def without_flag(text: str, flag: str) -> str:
    """Return the content of kubeadm-flags.env without a flag and its value."""
    value = r"""(?:\\"[^"]*\\"|[^\s"'])*"""
    setting = rf"{flag}(?:=|[ \t]+(?!-)){value}"
    return re.sub(rf'(?<=ARGS="){setting}[ \t]*|[ \t]*{setting}', "", text)


def cri_socket(instance_config: str) -> str:
    """Return the CRI socket in instance-config.yaml, or "" if it has no plain socket path."""
    pattern = r'^containerRuntimeEndpoint: *"?((?:unix://)?/[\w./-]+)"? *$'
    found = re.search(pattern, instance_config, re.MULTILINE | re.ASCII)
    return found[1] if found else ""


def with_cri_socket(text: str, socket: str) -> str:
    """Return the content of kubeadm-flags.env with a flag for the CRI socket, unless it has one."""
    if SOCKET_FLAG in text:
        return text
    return re.sub(
        r'(?<=^KUBELET_KUBEADM_ARGS=").*(?="$)',
        lambda others: f"{SOCKET_FLAG}={socket} {others[0]}".rstrip(),
        text,
        flags=re.MULTILINE,
    )
