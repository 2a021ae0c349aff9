"""Run the lab on a new Debian host with cgroup v2, a second disk, swap and a firewall.

With KVM, the guest runs `make demo`. An emulated CPU is only fast enough for a one-node cluster.
"""

import shlex
from pathlib import Path

import pytest

from support.lab.fresh_host import small_lab
from support.lab.fresh_host.guest import Guest, boot, has_kvm
from support.versions import OLD

HOST_STATE = """
iptables -S INPUT; iptables -S FORWARD; ip netns; ls /sys/class/net
sysctl fs.inotify kernel.pid_max kernel.panic vm.overcommit_memory
find /sys/fs/cgroup /sys/module -maxdepth 1 -name pawl -o -name br_netfilter
"""
LONG_TIME_SLICES = """
cd /sys/kernel/debug/sched
echo NO_WAKEUP_PREEMPTION >features
for name in base_slice_ns min_granularity_ns; do [ ! -e $name ] || echo 30000000 >$name; done
"""
"""Reduces context switches, each of which flushes the emulator's address translations."""
NODE_CHECKS = """
set -e
export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl wait --for=condition=Ready node/cp-1 --timeout=20m
dns='-n kube-system -l k8s-app=kube-dns'
timeout 20m sh -c "until kubectl get pods $dns | grep Running; do sleep 30; done"
kubectl get nodes,pods --all-namespaces -o wide
sysctl net.bridge.bridge-nf-call-iptables
cat /etc/kubernetes/kubeadm.yaml
head -1 </dev/tcp/198.18.0.1/22
"""


def check_one_node_cluster(guest: Guest) -> None:
    guest.run(LONG_TIME_SLICES)
    guest.run(small_lab.up_command(OLD))
    setting = "net.bridge.bridge-nf-call-iptables"
    assert guest.run(f"sysctl -n {setting}") == "0\n", "the host's bridges remain unfiltered"
    # Filter them now, as Docker does. kubectl must still reach the load balancer.
    guest.run(f"sysctl {setting}=1")
    node = guest.run(f"tools/lab ssh cp-1 -- {shlex.quote(NODE_CHECKS)}")
    assert f"{setting} = 1" in node
    assert "SystemVerification" not in node
    assert "SSH-2.0" in node, "machines can connect to the host"
    assert guest.run("cat /sys/fs/cgroup/pawl/lab/cp-1/cpu.max") == "20000 20000\n"
    remaining = guest.run(f"sysctl {setting}=0; tools/lab down 2>&1")
    assert "haproxy" in remaining


@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_lab_runs_on_debian(suite: str, tmp_path: Path) -> None:
    with boot(suite, tmp_path) as guest:
        guest.run(
            "test -e /sys/fs/cgroup/cgroup.controllers; mountpoint /boot; grep /dev /proc/swaps"
        )
        guest.run("test ! -e /sys/module/overlay; test ! -e /sys/module/br_netfilter")
        guest.run("ufw allow in on eth0; ufw --force enable")
        before = guest.run(HOST_STATE)
        assert "-P FORWARD DROP" in before
        assert "-P INPUT DROP" in before
        if has_kvm():
            guest.run("make demo")
        else:
            check_one_node_cluster(guest)
        assert guest.run(HOST_STATE) == before
