"""Kubelet flags that an earlier kubeadm wrote, and that pawl removes before a kubelet upgrade."""

from __future__ import annotations

import re
from collections.abc import Iterable

from pawl.core.model.facts.flags import name_of
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_KUBELET_FLAGS_REMOVED

FILE = "/var/lib/kubelet/kubeadm-flags.env"
"""Where `kubeadm init` and `join` write flags (kubeadm `app/constants`)."""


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
        value = r"""(?:\\"[^"]*\\"|[^\s"'])*"""
        text = re.sub(rf"[ \t]*--{name}(?:=|[ \t]+(?!-)){value}", "", text)
    return text
