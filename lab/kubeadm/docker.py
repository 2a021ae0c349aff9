"""The files of lab machines that use Docker Engine and cri-dockerd."""

import json
from collections.abc import Sequence
from pathlib import Path

from lab.kubeadm.releases import PAUSE
from lab.machines.cloudinit import File, Files, Seed

UNIT, SOCKET = "cri-docker.service", "unix:///var/run/cri-dockerd.sock"
BINARIES = ("docker", "dockerd", "cri-dockerd")

_UNIT = """\
[Unit]
After={requires}
Requires={requires}

[Service]
Type=notify
ExecStart=/usr/local/bin/{command}
TimeoutStartSec=0
Restart=always
Delegate=yes
KillMode=process

[Install]
WantedBy=multi-user.target
"""
_CRI_DOCKERD = (
    "cri-dockerd --cni-bin-dir=/usr/lib/cni --streaming-bind-addr=127.0.0.1 "
    f"--pod-infra-container-image=registry.k8s.io/pause:{PAUSE}"
)


def render(seed: Seed, files: Files, registries: Sequence[str]) -> None:
    """Add the binaries, units and configuration. Docker pulls `registries` from the mirror."""
    for name in BINARIES:
        files[f"/usr/local/bin/{name}"] = File(Path(seed.lab.docker, name).read_bytes(), 0o755)
    for unit, requires, command in (
        ("docker.service", "containerd.service", "dockerd"),
        (UNIT, "docker.service", _CRI_DOCKERD),
    ):
        files.text(f"/etc/systemd/system/{unit}", _UNIT.format(requires=requires, command=command))
    config = {
        "containerd": "/run/containerd/containerd.sock",
        "data-root": "/var/lib/containers/docker",  # overlay2 does not work on overlayfs
        "bridge": "none",
        "iptables": False,
        "userland-proxy": False,
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "runtimes": {"lab": {"path": "/usr/local/lib/pawl/runc.sh"}},
        "default-runtime": "lab",
        "insecure-registries": registries,
    }
    files.text("/etc/docker/daemon.json", json.dumps(config))
    files.text("/etc/containerd/config.toml", 'disabled_plugins = ["cri"]\n')  # Docker's default
    hosts = files["/etc/hosts"].content.decode()
    files.text("/etc/hosts", f"{hosts}{seed.lab.network.mirror} {' '.join(registries)}\n")
