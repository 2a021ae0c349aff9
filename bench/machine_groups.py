"""Compare pawl with applying a new version and terminating the instances one at a time.

    tools/setup test python bench/machine_groups.py [pawl] [terminate] [drain]

Each method upgrades a new lab with the `immutable` layout from Kubernetes 1.30 to 1.31 and from
etcd 3.4 to 3.5, and prints one line of JSON. The clients share no code with pawl.

`terminate` stops and replaces one etcd member at a time with a targeted apply. It then applies the
rest, and terminates each node once the previous node's replacement is healthy. `drain` also runs
`kubectl drain` before each termination.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import anyio

from lab.artifacts import lab_store
from lab.kubeadm.releases import by_kubeadm
from lab.labs import open_lab
from lab.probe import Prober, wait

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))
from support.lab.fault_injection import Cluster, Writer
from support.lab.health import wait_until_healthy
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import lab_spec
from support.lab.pawl_process import Pawl, PawlRun, kill_all_runs
from support.lab.service_user import ServiceUser

METHODS = ("pawl", "terminate", "drain")


def upgrade_with_pawl(pawl: Pawl) -> float:
    """Run the approved plan, and return the seconds spent in soaks."""
    run = PawlRun(pawl)
    run.assert_completes()
    signs = {"step-started": -1, "step-done": 1}
    soaks = (e for e in run.seen if e["event"] in signs and e["step"].endswith("soak"))
    return float(sum(signs[e["event"]] * e["at"] for e in soaks))


def upgrade_manually(aws: ImmutableCluster, kubectl: Path, *, drain: bool) -> float:
    """Replace every machine without pawl, and return the seconds spent in soaks."""
    lab = aws.lab

    def run(*command: object) -> None:
        subprocess.run([*map(str, command)], check=True, stdout=subprocess.DEVNULL)

    names = {tag["Value"]: i for i, found in aws.instances().items() for tag in found["Tags"]}
    with closing(Prober(lab.spec, lab.pki)) as client:
        for index, member in enumerate(m for m in lab.dir.machines() if m.has_etcd):
            ids = [names[f"{lab.name}-etcd-{index}"]]
            aws.ec2.stop_instances(InstanceIds=ids)
            polls = {"Delay": 1, "MaxAttempts": 120}
            aws.ec2.get_waiter("instance_stopped").wait(InstanceIds=ids, WaiterConfig=polls)
            attachments = ("aws_volume_attachment", "aws_network_interface_attachment")
            targets = (f"-target={kind}.etcd[{index}]" for kind in ("aws_instance", *attachments))
            # The module ignores changes to the members' user data.
            replacement = f"-replace=aws_instance.etcd[{index}]"
            aws.account.tofu("apply", "-auto-approve", replacement, *targets)
            wait(member.name, partial(client.etcd_serves, member))
    aws.account.tofu("apply", "-auto-approve")
    nodes, access = aws.nodes(), f"--kubeconfig={lab.dir.kubeconfig}"
    for old in sorted(nodes, key=lambda i: "taints" not in nodes[i]["spec"]):  # control plane first
        name = nodes[old]["metadata"]["name"]
        if drain:
            run(kubectl, access, "drain", name, "--ignore-daemonsets", "--delete-emptydir-data")
        aws.scaling.terminate_instance_in_auto_scaling_group(
            InstanceId=old, ShouldDecrementDesiredCapacity=False
        )
        while old in aws.instances():
            time.sleep(1)
        # On AWS, the cloud controller manager and the pod garbage collector delete these objects.
        run(kubectl, access, "delete", "node", name)
        on_node = f"--field-selector=spec.nodeName={name}"
        run(kubectl, access, "delete", "pods", "--all-namespaces", on_node, "--force")
        wait("the new node", lambda: len(aws.nodes()) == len(nodes), interval=1)
        wait_until_healthy(lab)
    return 0.0


def measure(method: str, aws: ImmutableCluster, directory: Path) -> dict[str, Any]:
    cluster = Cluster(aws.lab, directory)
    os.environ.update(aws.account.environment)
    aws.account.set_versions(NEW, NEW_ETCD)
    upgrade: Callable[[], float]
    if method == "pawl":
        pawl = aws.initialized_pawl(directory)
        pawl.plan("--to", NEW, "--etcd", NEW_ETCD)
        upgrade = partial(upgrade_with_pawl, pawl)
    else:
        kubectl = anyio.run(lab_store().resolver.fetch, "kubectl", NEW).file("kubectl").path
        upgrade = partial(upgrade_manually, aws, kubectl, drain=method == "drain")
    wait_until_healthy(aws.lab)
    api = cluster.api_user()
    with api.measuring(), Writer(cluster) as writer, ServiceUser(aws.lab) as services:
        started_at = time.monotonic()
        soaks = upgrade()
        seconds = time.monotonic() - started_at - soaks
        aws.assert_settled(NEW)
    return {
        "method": method,
        "seconds without soaks": round(seconds),
        "requests": {"api": api.requests, **services.requests},
        "failures": {"api": api.failures, **services.failures},
        "etcd writes": len(writer.acknowledged),
        "lost writes": len(writer.lost()),
    }


def main(methods: list[str]) -> None:
    if not set(methods) <= set(METHODS):
        sys.exit(__doc__)
    for method in methods or METHODS:
        lab = open_lab(f"groups-{os.getpid()}")
        spec = lab_spec(lab.name, OLD, OLD_ETCD, control_planes=2, etcd_members=3, workers=2)
        with tempfile.TemporaryDirectory() as directory:
            try:
                lab.up(by_kubeadm(spec, "immutable"))
                result = measure(method, ImmutableCluster(lab), Path(directory))
                print(json.dumps(result), flush=True)
            finally:
                kill_all_runs()
                lab.down()


if __name__ == "__main__":
    main(sys.argv[1:])
