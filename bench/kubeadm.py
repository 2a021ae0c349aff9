"""Compare pawl's upgrade of a kubeadm cluster with the procedure in the kubeadm documentation.

    tools/setup test python bench/kubeadm.py --runs 3

Requires root. Each run upgrades a new lab of three control plane nodes and three workers from
Kubernetes 1.36.0 and etcd 3.6.8 to 1.37.0 and 3.7.0. If micromamba is installed and
PAWL_TEST_NEWEST is not set, it upgrades the prebuilt 1.33.4 and etcd 3.5.33 to 1.34.3 and 3.6.14.
The clients connect to the lab's HAProxy. bench/_comparison.py describes the measurements.

With --staged, both methods download their packages and images in advance, and the duration counts
from the first change to a static pod manifest.

With --kubeadm-etcd, the lab starts with the etcd release that kubeadm installs, as most clusters
do. pawl may then need an intermediate etcd patch release.

With --minors 3, the lab starts three minor versions before the target, as in a yearly upgrade. pawl
runs one plan, and the baseline repeats the procedure for each minor version.

On a saturated host, lower --workers and --rate, which apply to both methods.
"""

import argparse
import os
import sys
from functools import partial
from pathlib import Path

import anyio
from msgspec.structs import replace

from lab.artifacts import lab_store
from lab.cluster import Lab
from lab.kubeadm import mirror
from lab.kubeadm.releases import by_kubeadm, default_etcd, installed_etcd, plan_options
from lab.labs import open_lab
from lab.versions import resolve
from pawl.core.model.version import Minor

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from _comparison import Clients, Metrics, Start, argument_parser, compare, measure, measure_pawl

from support.lab.discovery import run_init, with_lab_settings
from support.lab.documented_upgrade import DocumentedUpgrade
from support.lab.health import wait_until_healthy
from support.lab.machines import lab_spec
from support.lab.pawl_process import Pawl
from support.versions import NEW, NEW_MINOR, NEWEST, OLD

OLD_ETCD, NEW_ETCD = ("3.6.8", "3.7.0") if NEW in NEWEST else ("3.5.33", "3.6.14")


def publish_default_etcd(lab: Lab, release: str) -> None:
    """Serve the lab's etcd under the default tag of a kubeadm release, so that both methods install
    the same binaries."""
    fetch = lab_store().resolver.fetch
    kubeadm = anyio.run(fetch, "kubeadm", release).file("kubeadm").path
    version = mirror.default_tags(kubeadm, release)["etcd"].removesuffix("-0")
    root = Path(f"/proc/{lab.machine('mirror').leader()}/root")
    etcd = anyio.run(fetch, "etcd", default_etcd(release))
    mirror.publish_etcd(root, replace(etcd, version=version))


def first_restart(lab: Lab) -> Start:
    """Return a check for whether a static pod manifest has been replaced or removed since now."""
    roots = (Path(f"/proc/{lab.machine(f'cp-{n}').leader()}/root") for n in (1, 2, 3))
    directories = [root / "etc/kubernetes/manifests" for root in roots]
    before = [path.stat().st_mtime_ns for path in directories]
    return lambda: [path.stat().st_mtime_ns for path in directories] != before


def run_once(method: str, directory: Path, *, args: argparse.Namespace) -> Metrics:
    """Upgrade a new lab with one method, and delete the lab."""
    lab = open_lab(f"bench-{os.getpid()}")
    try:
        spec = lab_spec(lab.name, args.source, args.etcd, control_planes=3, workers=args.workers)
        lab.up(by_kubeadm(spec, to=[NEW]))
        wait_until_healthy(lab)
        balancer = str(lab.spec.network.load_balancer)
        clients = Clients(lab.dir.kubeconfig, api=balancer, applications=balancer, rate=args.rate)
        start = first_restart(lab) if args.staged else None
        if method == "pawl":
            known, _ = run_init(lab, directory)
            pawl = Pawl(lab, with_lab_settings(directory, known.artifacts))
            pawl.minors = (str(Minor.parse(args.source)), NEW_MINOR)
            pawl.plan(*plan_options(lab.spec), f"--etcd={NEW_ETCD}")
            if args.staged:
                pawl("run", "--prepare")
            return measure_pawl(pawl, clients, NEW, start)
        for release in lab.spec.targets:
            publish_default_etcd(lab, release)
        procedures = [DocumentedUpgrade(lab.dir.config, release) for release in lab.spec.targets]
        if args.staged:
            procedures[0].stage()

        def upgrade() -> None:
            for procedure in procedures:
                procedure.run()

        return measure(upgrade, clients, NEW, start)
    finally:
        lab.down()


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--staged", action="store_true", help="stage both methods in advance")
    parser.add_argument("--workers", type=int, default=3, help="the number of workers, at least 2")
    parser.add_argument("--rate", type=float, default=10, help="requests per second of each client")
    parser.add_argument(
        "--kubeadm-etcd", action="store_true", help="start from the etcd that kubeadm installs"
    )
    parser.add_argument(
        "--minors", type=int, choices=(1, 2, 3), default=1, help="the minor versions to upgrade by"
    )
    args = parser.parse_args()
    if args.workers < 2 or args.rate < 1:  # Slower clients cannot measure an outage of 2 s.
        parser.error("--workers must be at least 2, and --rate at least 1")
    if args.staged and args.minors > 1:
        parser.error("--staged requires --minors 1, because a host has only one kubeadm package")
    first = Minor.parse(NEW) + -args.minors
    args.source = OLD if args.minors == 1 else resolve("kubernetes", str(first))
    args.etcd = installed_etcd(args.source) if args.kubeadm_etcd else OLD_ETCD
    variant = f"etcd-{args.etcd}-workers-{args.workers}-rate-{args.rate:g}"
    variant += "-staged" if args.staged else ""
    variant += f"-minors-{args.minors}" if args.minors > 1 else ""
    print(f"Kubernetes {args.source} to {NEW}, {variant}\n", flush=True)
    compare(args, partial(run_once, args=args), variant)
