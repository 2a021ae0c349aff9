"""Measure the time from the command until an API server of the previous version is ready.

    python bench/rescue.py                 # creates and upgrades a kubeadm lab
    python bench/rescue.py --lab NAME      # uses a lab that pawl has upgraded from 1.33 to 1.34
    python bench/rescue.py --simulated     # 3 and 300 workers, in virtual time

All API servers of the new version either crash at once, or flap: each is killed after 45 seconds.
With flapping, the operator runs `pawl status`, then the command that it prints, and confirms it.

The lab requires root. pawl alternates with the script of an operator who knows the cause, which
edits the image in each static pod manifest over SSH. The script takes no snapshot and no lock, and
verifies nothing. Both use the old image on the hosts.
"""

import argparse
import io
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, redirect_stdout
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from lab.kubeadm.releases import by_kubeadm, default_etcd
from lab.labs import open_lab
from pawl.simulator.virtual import run_virtual
from support.lab.discovery import workstation
from support.lab.fault_injection import Cluster
from support.lab.incidents import api_recovery, repair_as_advised, timing
from support.lab.machines import lab_spec
from support.lab.pawl_process import Pawl
from support.lab.rescue import CONTROL_PLANE, crashing, flapping, restore_version
from support.sim.drill import API, Drill
from support.versions import PREBUILT

OLD, NEW = PREBUILT
FAULTS = ("crash", "flap")
REPAIR = ("rollback", "--to", OLD, "--only", "control-plane", "--yes")
"""pawl refuses to continue after the repair, because this selection excludes the newer nodes."""


def edit_manifests(cluster: Cluster) -> None:
    for host in CONTROL_PLANE:
        cluster.ssh(host, f"sed -i 's/:v{NEW}/:v{OLD}/' /etc/kubernetes/manifests/{API}.yaml")


def measure(cluster: Cluster, fault: str, repair: Callable[[], object]) -> dict[str, float]:
    """Return the seconds until the first and until all API servers are repaired."""
    restore_version(cluster, NEW)
    broken = crashing(cluster, API, NEW, *CONTROL_PLANE) if fault == "crash" else flapping(cluster)
    with broken, timing(**api_recovery(cluster, OLD)) as seconds:
        repair()
    return seconds


def compare(cluster: Cluster, pawl: Pawl, fault: str, pairs: int) -> None:
    repairs = {"crash": lambda: pawl(*REPAIR, ok=(2,)), "flap": lambda: repair_as_advised(pawl)}
    ratios = []
    for _ in range(pairs):
        script = measure(cluster, fault, lambda: edit_manifests(cluster))
        ours = measure(cluster, fault, repairs[fault])
        ratios.append(ours["first"] / script["first"])
        for name in ("first", "all"):
            print(f"{fault}, {name}: script {script[name]:.1f} s, pawl {ours[name]:.1f} s")
    print(f"{fault}: median ratio {statistics.median(ratios):.2f}", flush=True)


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
    parser.add_argument("--fault", choices=FAULTS, help="measure only this fault")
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
        for fault in [args.fault] if args.fault else FAULTS:
            compare(Cluster(lab, directory), pawl, fault, args.pairs)


if __name__ == "__main__":
    main()
