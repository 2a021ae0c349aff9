"""Upgrades a kubeadm lab without pawl."""

import shlex
import subprocess
import time
from pathlib import Path

from rolling_upgrade import ssh_of

from pawl.core.adapters.config import load_config
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import Minor

KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/admin.conf"
IGNORE_PREFLIGHT_FLAG = "--ignore-preflight-errors=SystemVerification"
SOURCES = "/etc/apt/sources.list.d/kubernetes.list"
ATTEMPTS = 10


class DocumentedUpgrade:
    """The procedure in "Upgrading kubeadm clusters" and "Upgrading Linux nodes" on kubernetes.io.

    It deviates only by confirming kubeadm's prompt, ignoring the cgroup v1 preflight error,
    draining pods that use emptyDir volumes, and repeating a command that fails.
    """

    def __init__(self, path: Path, version: str) -> None:
        self.config, self.version = load_config(path, offline=True), version
        self.ssh = ssh_of(self.config)
        self.control_planes = self.config.with_role("control-plane")
        self.hosts = (*self.control_planes, *self.config.with_role("worker"))
        self.is_staged = False

    def run_on(self, host: HostConfig, command: str) -> None:
        """Print a shell command and run it on a host as root.

        A new kubelet restarts its node's API server, which can make the next commands fail. Raise
        an exception only if every attempt fails.
        """
        ssh = self.ssh(host, shlex.join(["sudo", "sh", "-c", command]))
        for attempt in range(1, ATTEMPTS + 1):
            print(f"{host.name}# {command}", flush=True)
            if subprocess.run(ssh, check=attempt == ATTEMPTS).returncode == 0:
                return
            time.sleep(1)

    def install_packages(self, host: HostConfig, *names: str) -> None:
        pinned = " ".join(f"{name}='{self.version}-*'" for name in names)
        package_names = " ".join(names)
        self.run_on(
            host,
            f"apt-mark unhold {package_names} && apt-get update -qq && apt-get install -qq -y "
            f"{pinned} && "
            f"apt-mark hold {package_names}",
        )

    def install_kubeadm(self, host: HostConfig) -> None:
        minor = str(Minor.parse(self.version))
        self.run_on(host, f"sed -i 's#/v[0-9.]*/deb#/v{minor}/deb#' {SOURCES}")
        self.install_packages(host, "kubeadm")

    def stage(self) -> None:
        """Install kubeadm, and download all other packages and images."""
        packages = f"kubelet='{self.version}-*' kubectl='{self.version}-*'"
        for host in self.hosts:
            self.install_kubeadm(host)
            self.run_on(host, f"apt-get install -qq -y -d --allow-change-held-packages {packages}")
            self.run_on(host, f"kubeadm config images pull --kubernetes-version=v{self.version}")
        self.is_staged = True

    def upgrade(self, host: HostConfig) -> None:
        if not self.is_staged:
            self.install_kubeadm(host)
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
        for host in self.hosts:
            self.upgrade(host)
