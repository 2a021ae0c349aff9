"""Which releases the mirror holds, and what kubeadm of each installs beside Kubernetes."""

from __future__ import annotations

import msgspec

from pawl.lab.spec import LabSpec, Layout
from pawl.model.errors import Refused

PAUSE = "3.10.2"
"""Tag of the pause image that both releases name."""

ETCD_BETWEEN = "3.6.14"
"""A release that etcd asks for between those of the two kubeadms (etcd_rules.json)."""


class Release(msgspec.Struct, frozen=True, kw_only=True):
    """Versions that go with one release of Kubernetes (its cmd/kubeadm/app/constants)."""

    etcd: str
    coredns: str
    crictl: str


RELEASES = {
    "1.36.0": Release(etcd="3.6.8", coredns="1.14.2", crictl="1.36.0"),
    "1.37.0": Release(etcd="3.7.0", coredns="1.14.6", crictl="1.37.0"),
}


def by_kubeadm(lab: LabSpec, layout: Layout = "kubeadm") -> LabSpec:
    """`lab` as kubeadm makes it, alone or through kubespray: stacked, with the etcd that it brings.
    Raises `Refused`."""
    kubernetes = lab.versions["kubernetes"]
    if kubernetes not in RELEASES:
        known = " and ".join(RELEASES)
        raise Refused([f"the lab has packages of Kubernetes {known} only, not of {kubernetes}"])
    versions = {"kubernetes": kubernetes, "etcd": RELEASES[kubernetes].etcd}
    return msgspec.structs.replace(lab, layout=layout, topology="stacked", versions=versions)
