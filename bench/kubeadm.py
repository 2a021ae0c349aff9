"""Compare pawl's upgrade of a kubeadm cluster with the procedure in the kubeadm documentation.

    tools/setup test python bench/kubeadm.py --runs 3

Requires root. Each run upgrades a new lab of three control plane nodes and three workers from
Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and 3.7.0. If micromamba is installed and
PAWL_TEST_NEWEST is not set, it upgrades the prebuilt 1.33.4 and etcd 3.5.33 to 1.34.3 and 3.6.14.
The clients connect to the lab's HAProxy. bench/_comparison.py describes the measurements.

With --staged, both methods download their packages and images in advance, and the duration counts
from the first change to a static pod manifest.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import anyio
from msgspec.structs import replace
from rolling_upgrade import ssh_of

from lab.artifacts import lab_store
from lab.cluster import Lab
from lab.kubeadm import mirror
from lab.kubeadm.releases import by_kubeadm, plan_options
from lab.labs import open_lab
from pawl.core.adapters.config import load_config
from pawl.core.model.settings.machines import HostConfig

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from _comparison import Clients, Metrics, Start, argument_parser, compare, measure, measure_pawl

from support.lab.discovery import run_init, with_lab_settings
from support.lab.health import wait_until_healthy
from support.lab.machines import lab_spec
from support.lab.pawl_process import Pawl
from support.versions import NEW, NEWEST, OLD

OLD_ETCD, NEW_ETCD = ("3.6.8", "3.7.0") if NEW in NEWEST else ("3.5.33", "3.6.14")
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
        minor = self.version.rpartition(".")[0]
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


def publish_default_etcd(lab: Lab) -> None:
    """Serve the new etcd under kubeadm's default tag, so that both methods install one binary."""
    fetch = lab_store().resolver.fetch
    kubeadm = anyio.run(fetch, "kubeadm", NEW).file("kubeadm").path
    version = mirror.default_tags(kubeadm, NEW)["etcd"].removesuffix("-0")
    root = Path(f"/proc/{lab.machine('mirror').leader()}/root")
    mirror.publish_etcd(root, replace(anyio.run(fetch, "etcd", NEW_ETCD), version=version))


def first_restart(lab: Lab) -> Start:
    """Return a check for whether a static pod manifest has been replaced or removed since now."""
    roots = (Path(f"/proc/{lab.machine(f'cp-{n}').leader()}/root") for n in (1, 2, 3))
    directories = [root / "etc/kubernetes/manifests" for root in roots]
    before = [path.stat().st_mtime_ns for path in directories]
    return lambda: [path.stat().st_mtime_ns for path in directories] != before


def run_once(method: str, directory: Path, *, staged: bool) -> Metrics:
    """Upgrade a new lab with one method, and delete the lab."""
    lab = open_lab(f"bench-{os.getpid()}")
    try:
        lab.up(by_kubeadm(lab_spec(lab.name, OLD, OLD_ETCD, control_planes=3, workers=3), to=[NEW]))
        wait_until_healthy(lab)
        balancer = str(lab.spec.network.load_balancer)
        clients = Clients(lab.dir.kubeconfig, api=balancer, applications=balancer)
        start = first_restart(lab) if staged else None
        if method == "pawl":
            known, _ = run_init(lab, directory)
            pawl = Pawl(lab, with_lab_settings(directory, known.artifacts))
            pawl.plan(*plan_options(lab.spec), f"--etcd={NEW_ETCD}")
            if staged:
                pawl("run", "--prepare")
            return measure_pawl(pawl, clients, NEW, start)
        publish_default_etcd(lab)
        procedure = DocumentedUpgrade(lab.dir.config, NEW)
        if staged:
            procedure.stage()
        return measure(procedure.run, clients, NEW, start)
    finally:
        lab.down()


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--staged", action="store_true", help="stage both methods in advance")
    args = parser.parse_args()
    compare(args, partial(run_once, staged=args.staged))
