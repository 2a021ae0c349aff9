"""Upgrade a kubeadm cluster by following the kubeadm documentation exactly.

    python bench/_manual_kubeadm.py pawl.yaml 1.37.0

Source: kubernetes.io, "Upgrading kubeadm clusters" and "Upgrading Linux nodes". On each host in
turn, the script upgrades the kubeadm package, runs `kubeadm upgrade apply` (first control plane
node) or `kubeadm upgrade node`, drains the node, upgrades and restarts the kubelet, and uncordons
the node. It deviates only by confirming kubeadm's prompt, ignoring the cgroup v1 preflight error
and draining pods that use emptyDir volumes.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path

from rolling_upgrade import ssh_of

from pawl.core.adapters.config import load_config
from pawl.core.model.settings.machines import HostConfig

KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/admin.conf"
IGNORE_PREFLIGHT_FLAG = "--ignore-preflight-errors=SystemVerification"
SOURCES = "/etc/apt/sources.list.d/kubernetes.list"


class DocumentedUpgrade:
    def __init__(self, path: Path, version: str) -> None:
        self.config, self.version = load_config(path, offline=True), version
        self.ssh = ssh_of(self.config)
        self.control_planes = self.config.with_role("control-plane")

    def run_on(self, host: HostConfig, command: str) -> None:
        """Print a shell command and run it on a host as root. Raise an exception if it fails."""
        print(f"{host.name}# {command}", flush=True)
        subprocess.run(self.ssh(host, shlex.join(["sudo", "sh", "-c", command])), check=True)

    def install_packages(self, host: HostConfig, *names: str) -> None:
        pinned = " ".join(f"{name}='{self.version}-*'" for name in names)
        package_names = " ".join(names)
        self.run_on(
            host,
            f"apt-mark unhold {package_names} && apt-get update -qq && apt-get install -qq -y "
            f"{pinned} && "
            f"apt-mark hold {package_names}",
        )

    def upgrade(self, host: HostConfig) -> None:
        minor = self.version.rpartition(".")[0]
        self.run_on(host, f"sed -i 's#/v[0-9.]*/deb#/v{minor}/deb#' {SOURCES}")
        self.install_packages(host, "kubeadm")
        if host == self.control_planes[0]:
            self.run_on(host, f"kubeadm upgrade plan {IGNORE_PREFLIGHT_FLAG}")
            self.run_on(
                host, f"kubeadm upgrade apply v{self.version} --yes {IGNORE_PREFLIGHT_FLAG}"
            )
        else:
            self.run_on(host, f"kubeadm upgrade node {IGNORE_PREFLIGHT_FLAG}")
        drain = "--ignore-daemonsets --delete-emptydir-data"
        self.run_on(self.control_planes[0], f"{KUBECTL} drain {host.node_name} {drain}")
        self.install_packages(host, "kubelet", "kubectl")
        self.run_on(host, "systemctl daemon-reload && systemctl restart kubelet")
        self.run_on(self.control_planes[0], f"{KUBECTL} uncordon {host.node_name}")

    def run(self) -> None:
        for host in (*self.control_planes, *self.config.with_role("worker")):
            self.upgrade(host)


if __name__ == "__main__":
    DocumentedUpgrade(Path(sys.argv[1]), sys.argv[2]).run()
