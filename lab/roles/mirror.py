"""The machine with the packages and container images of a lab (lab/kubeadm/mirror.py)."""

from lab.kubeadm.mirror import ROOT
from lab.machines.cloudinit import Files, Seed

_UNIT = f"""\
[Unit]
Description=Packages and container images of Kubernetes

[Service]
ExecStart=/usr/local/bin/labapp mirror /{ROOT}
Restart=always
"""


def render(_: Seed, files: Files) -> None:
    files.text("/etc/systemd/system/mirror.service", _UNIT)
    files.enable("mirror.service")
