"""A kubeadm control plane node returns to service automatically when pawl dies after a stop."""

import signal
import time
from pathlib import Path

from support.lab.fault_injection import Cluster, eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker
from support.lab.pawl_process import PawlRun
from support.versions import NEW, OLD

HOST = "cp-1"
LEFTOVERS = (
    "find /etc/systemd/system /var/lib/pawl -name '*pawl-watchdog*' -o -name '*.watchdog' "
    "-o -name record; systemctl list-units --no-legend 'pawl-watchdog-*'"
)
KUBELETS = "kubelet --version; /proc/$(systemctl show --value -p MainPID kubelet)/exe --version"
DATA = "/var/lib/containerd/member"
"""A directory outside the root overlay, whose directories get new inode numbers at each boot."""
STOP_UNIT = f"""set -e
mkdir -p {DATA}/snap
printf '%s\\n' '[Service]' 'ExecStart=/bin/sleep infinity' \\
    StandardOutput=file:{DATA}/snap/db '[Install]' WantedBy=multi-user.target \\
    >/etc/systemd/system/member.service
systemctl enable --now member.service
until [ -e {DATA}/snap/db ]; do sleep 1; done
sh /var/lib/pawl/guard-* /var/lib/pawl/unit 1 60 '' stop etcd member.service '' 1 '' '' </dev/null
mv {DATA} {DATA}.old
mkdir -p {DATA}/snap
sync"""
"""Stops an enabled unit that simulates etcd, and replaces its data directory."""
CORDON_NODE = f"""set -e
{" ".join(KUBECTL)} cordon {HOST}
{" ".join(KUBECTL)} annotate node {HOST} pawl.dev/cordoned-by=pawl/test
sh /var/lib/pawl/guard-* /var/lib/pawl/unit 1 60 '' cordon {HOST} pawl/test kubelet.service"""
"""Begins a drain as pawl does. pawl itself does not drain the only node of a cluster."""


def test_host_recovers_without_pawl(lab_maker: LabMaker, tmp_path: Path) -> None:
    lab = lab_maker("watchdog", layout="kubeadm", kubernetes=OLD, workers=0)
    cluster = Cluster(lab, tmp_path)
    pawl = cluster.operator()
    pawl.plan("--to", NEW, "--etcd", "keep")

    def is_serving() -> bool:
        command = " ".join([*KUBECTL, "--request-timeout=3s get --raw /readyz"])
        return cluster.ran(HOST, f"sleep 2; {command}").returncode == 0

    def wait_for_recovery(fault: str) -> None:
        began = time.monotonic()
        assert not is_serving()
        assert "pawl-watchdog" in cluster.ssh(HOST, LEFTOVERS)
        eventually(f"the API serves after {fault}", is_serving, 400)
        print(f"The API served {time.monotonic() - began:.0f} s after {fault}.")
        eventually("the watchdog is removed", lambda: not cluster.ssh(HOST, LEFTOVERS))

    run = PawlRun(pawl, hold=[f"before start {HOST}/kube-apiserver", f"after stop {HOST}/etcd"])
    run.until_held()
    run.process.send_signal(signal.SIGSTOP)
    wait_for_recovery("pawl was suspended")
    assert f'"v{OLD}"' in cluster.ssh(HOST, *KUBECTL, "get", "--raw", "/version")
    run.process.send_signal(signal.SIGCONT)
    run.go()

    run.until_held()  # All pods are stopped, and the new kubelet is installed but not running.
    assert "restarted its stopped components" in run.all_reasons()
    assert cluster.ssh(HOST, KUBELETS).split()[1::2] == [f"v{NEW}", f"v{OLD}"]
    renewal = "stat -c %y /var/lib/pawl/*.watchdog"
    first = cluster.ssh(HOST, renewal)
    eventually("pawl postpones the recovery", lambda: cluster.ssh(HOST, renewal) != first)
    run.kill()
    cluster.ssh(HOST, STOP_UNIT)
    lab.power_off(HOST)
    lab.power_on(HOST)
    assert cluster.ran(HOST, "systemctl start member").returncode != 0
    cluster.ssh(HOST, f"rm -r {DATA} /var/lib/pawl/unit.stopped")
    cluster.ssh(HOST, f"mv {DATA}.old {DATA}")
    started = cluster.ran(HOST, "systemctl start member && systemctl restart member")
    assert started.returncode == 0, cluster.ssh(HOST, "journalctl -b -u 'pawl-watchdog-*'")
    wait_for_recovery("a reboot")
    assert cluster.ssh(HOST, KUBELETS).split()[1::2] == [f"v{OLD}"] * 2

    resumed = PawlRun(pawl, "--no-probe")
    resumed.finish()  # The exit code also depends on the workloads' downtime on the only node.
    outcomes = [e["outcome"] for e in resumed.seen if e["event"] == "run-ended"]
    assert outcomes == ["done"], resumed.diagnostics()
    wait_until_healthy(lab)
    assert cluster.ssh(HOST, KUBELETS).split()[1::2] == [f"v{NEW}"] * 2
    eventually("the watchdog is removed", lambda: not cluster.ssh(HOST, LEFTOVERS))

    def is_cordoned() -> bool:
        return "SchedulingDisabled" in cluster.ssh(HOST, *KUBECTL, "get", "node", HOST)

    cluster.ssh(HOST, CORDON_NODE)
    assert is_cordoned()
    eventually("the watchdog uncordons the node", lambda: not is_cordoned(), 300)
    eventually("the watchdog is removed", lambda: not cluster.ssh(HOST, LEFTOVERS))
