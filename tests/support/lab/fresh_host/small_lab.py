"""The lab for an emulated host. As a script, builds its images for the given Kubernetes release."""

import sys

from lab.cli import DEFAULT
from lab.kubeadm.releases import by_kubeadm, default_etcd
from lab.labs import open_lab
from lab.spec import LabSpec


def spec(release: str) -> LabSpec:
    """Return a lab that has the same machine images as the lab of `up_command`."""
    versions = {"kubernetes": release, "etcd": default_etcd(release)}
    return by_kubeadm(LabSpec(name=DEFAULT, index=0, versions=versions, crictl=False), to=[release])


def up_command(release: str) -> str:
    """Return the command that creates one kubeadm node, a load balancer and a mirror."""
    return (
        f"tools/lab up --layout kubeadm --kubernetes {release} --to {release} --no-crictl "
        "--control-planes 1 --workers 0 --slow-host"
    )


if __name__ == "__main__":
    open_lab(DEFAULT).build_images(spec(sys.argv[1]))
