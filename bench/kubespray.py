"""Compare pawl with `upgrade-cluster.yml` on a cluster that Kubespray installed.

    PAWL_TEST_KUBESPRAY=~/kubespray tools/setup test python bench/kubespray.py --runs 3

Requires root and a checkout of Kubespray 2.31. Kubespray installs three nodes once. All of them run
etcd and workloads, and two run the control plane. Each run boots a copy of their disks, and
upgrades Kubernetes from 1.33.4 to 1.34.3 and etcd from 3.5 to 3.6.

The clients run in the third node's network, and reach the API through its nginx proxy.
bench/_comparison.py describes the measurements.
"""

import os
import shutil
import sys
from functools import partial
from pathlib import Path

from lab.cluster import Lab
from lab.kubeadm.releases import by_kubeadm
from lab.kubespray.installer import Kubespray
from lab.labs import open_lab
from lab.machines.network import NETNS, netns
from lab.shell import run
from lab.versions import ETCD

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from _comparison import Clients, Metrics, argument_parser, compare, measure, measure_pawl

from support.lab.kubespray import NODES, deploy, initialize, provided_checkout, wait_for_pods
from support.lab.machines import lab_spec
from support.versions import PREBUILT

OLD, NEW = PREBUILT


def boot_installed_disks(lab: Lab) -> None:
    """Reboot the nodes. The first call saves their disks, and later calls restore them."""
    for node in NODES:
        lab.power_off(node)
    for node in NODES:
        directory = lab.machine(node).dir
        for disk in (directory.upper, directory.scratch, directory.disks):
            saved = disk.with_suffix(".installed")
            source, target = (saved, disk) if saved.exists() else (disk, saved)
            if target.exists():
                shutil.rmtree(target)
            run(["cp", "--archive", str(source), str(target)], timeout=600)
    os.sync()
    for node in NODES:
        lab.power_on(node)


def run_once(kubespray: Kubespray, method: str, directory: Path) -> Metrics:
    """Upgrade the cluster from its installed state with one method."""
    lab, worker = kubespray.lab, NODES[-1]
    boot_installed_disks(lab)
    kubespray.prepare()
    deploy(lab, "backend", "redis")
    clients = Clients(
        kubespray.kubeconfig,
        api="127.0.0.1",
        applications=lab.machine(worker).address(),
        namespace=NETNS / netns(lab.name, worker),
    )
    if method == "pawl":
        pawl = initialize(kubespray, directory)
        pawl.plan("--to", NEW, "--etcd", ETCD["3.6"])
        return measure_pawl(pawl, clients, NEW)
    versions = f"--extra-vars=kube_version={NEW} etcd_version={ETCD['3.6']}"
    return measure(partial(kubespray.playbook, "upgrade-cluster.yml", versions), clients, NEW)


def main() -> None:
    args, checkout = argument_parser(__doc__).parse_args(), provided_checkout()
    lab = open_lab(f"bench-{os.getpid()}")
    try:
        lab.up(by_kubeadm(lab_spec(lab.name, OLD, "3.5", workers=len(NODES)), "bare", to=[NEW]))
        kubespray = Kubespray(lab, checkout, etcd_members=len(NODES))
        kubespray.install()
        wait_for_pods(lab)
        compare(args, partial(run_once, kubespray))
    finally:
        lab.down()


if __name__ == "__main__":
    main()
