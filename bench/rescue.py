"""Measure the time from the command until the API serves again, after all API servers crash.

    python bench/rescue.py                 # creates and upgrades a kubeadm lab
    python bench/rescue.py --lab NAME      # uses a lab that pawl has upgraded from 1.33 to 1.34
    python bench/rescue.py --simulated     # 3 and 300 workers, in virtual time

The lab requires root. `pawl rollback` alternates with a script that edits the image in each static
pod manifest over SSH. The script takes no snapshot and no lock, and verifies nothing. Both use
the old image on the hosts.
"""

from __future__ import annotations

import argparse
import io
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, redirect_stdout
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from lab.kubeadm.releases import by_kubeadm, default_etcd
from lab.labs import open_lab
from lab.probe import wait
from pawl.simulator.virtual import run_virtual
from support.lab.discovery import workstation
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.machines import lab_spec
from support.lab.pawl_process import Pawl
from support.lab.rescue import CONTROL_PLANE, api_get, crashing
from support.sim.drill import API, Drill
from support.versions import PREBUILT

OLD, NEW = PREBUILT
REPAIR = ("rollback", "--to", OLD, "--only", "control-plane", "--yes")
"""pawl refuses to continue after the repair, because this selection excludes the newer nodes."""


def edit_manifests(cluster: Cluster) -> None:
    for host in CONTROL_PLANE:
        cluster.ssh(host, f"sed -i 's/:v{NEW}/:v{OLD}/' /etc/kubernetes/manifests/{API}.yaml")


def measure(cluster: Cluster, repair: Callable[[], object]) -> float:
    """Return the seconds until the load balancer serves again, and restore the new version."""
    balancer = str(cluster.lab.spec.network.load_balancer)
    with crashing(cluster, API, NEW, *CONTROL_PLANE), ThreadPoolExecutor() as threads:
        start = time.monotonic()
        command = threads.submit(repair)
        wait("the API", lambda: bool(api_get(cluster, balancer, "/readyz")), interval=0.2)
        seconds = time.monotonic() - start
        command.result()
    restore_new_version(cluster)
    return seconds


def restore_new_version(cluster: Cluster) -> None:
    """Start the new version in pods with new UIDs, because a kubelet remembers a pod's back-off."""
    annotate = rf"/ benchmark: /d; s/^  annotations:$/&\n    benchmark: t{time.time_ns()}/"
    for host in CONTROL_PLANE:
        script = f"{annotate}; s/:v{OLD}/:v{NEW}/"
        cluster.ssh(host, f"sed -i '{script}' /etc/kubernetes/manifests/kube-*.yaml")
    addresses = [str(cluster.lab.machine(host).address()) for host in CONTROL_PLANE]
    wait(NEW, lambda: all(NEW in str(api_get(cluster, a, "/version")) for a in addresses))
    wait_until_healthy(cluster.lab)


def compare(cluster: Cluster, pawl: Pawl, pairs: int) -> None:
    restore_new_version(cluster)
    ratios = []
    for _ in range(pairs):
        script = measure(cluster, lambda: edit_manifests(cluster))
        ours = measure(cluster, lambda: pawl(*REPAIR, ok=(2,)))
        ratios.append(ours / script)
        print(f"script: {script:.1f} s, pawl: {ours:.1f} s, ratio: {ratios[-1]:.2f}", flush=True)
    print(f"median ratio: {statistics.median(ratios):.2f}")


async def simulate(workers: int) -> float:
    """Return the virtual seconds until the first API server is ready, in steps of two seconds."""
    drill = Drill(kubernetes=NEW, workers=workers, workloads=False)
    drill.crash(API, *CONTROL_PLANE)
    await drill.wait(120)
    start, ends = drill.world.now, list[float]()
    drill.once(drill.serves, lambda: ends.append(drill.world.now))
    await drill.pawl(" ".join(REPAIR))
    return ends[0] - start


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lab", help="name of an existing lab, which is not deleted")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--simulated", action="store_true")
    args = parser.parse_args()
    if args.simulated:
        for workers in (3, 300):
            with redirect_stdout(io.StringIO()):
                seconds = run_virtual(simulate(workers))
            print(f"{workers} workers: {seconds:.0f} s")
        return
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        lab = open_lab(args.lab or "bench")
        if not args.lab:
            stack.callback(lab.down)
            shape = {"layout": "kubeadm", "control_planes": 3, "workers": 2}
            lab.up(by_kubeadm(lab_spec(lab.name, OLD, default_etcd(OLD), **shape), to=[NEW]))
        pawl = workstation(lab, directory / "pawl", ("1.33", "1.34"))
        if not args.lab:
            pawl.plan("--to", NEW, "--etcd", "keep")
            pawl.run()
        compare(Cluster(lab, directory), pawl, args.pairs)


if __name__ == "__main__":
    main()
