"""Replaces kube-proxy and the bridge network of a kubeadm lab with Cilium's Helm chart."""

from typing import Any

from support.lab.chart_cluster import ChartCluster
from support.lab.ecosystem.cluster import NODES
from support.lab.health import wait_until_healthy

# The two checks protect the host. Cilium sets a kernel parameter that only a reboot resets, and
# attaches programs to the cgroup at this mount point. The host's root cgroup has no cgroup.type.
_PREPARE_NODE = """
set -ex
mkdir -p /run/cilium/cgroupv2 /sys/fs/bpf /lib/modules
mountpoint -q /run/cilium/cgroupv2 || mount -t cgroup2 none /run/cilium/cgroupv2
test -e /run/cilium/cgroupv2/cgroup.type
test /proc/sys/kernel/unprivileged_bpf_disabled -ef /run/sysctls/unprivileged_bpf_disabled
mountpoint -q /sys/fs/bpf || mount -t bpf bpf /sys/fs/bpf
mount --make-rshared /
iptables-save | grep -v -e KUBE- -e CNI- | iptables-restore
for bridge in $(ip -br link show type bridge | cut -d' ' -f1); do ip link delete $bridge; done
rm -f /etc/cni/net.d/10-lab.conflist
"""
_CAPABILITIES = [
    *("CHOWN", "KILL", "NET_ADMIN", "NET_RAW", "IPC_LOCK", "SYS_ADMIN", "DAC_OVERRIDE", "FOWNER"),
    *("SETGID", "SETUID", "SYSLOG"),
]
"""The chart's default without SYS_MODULE and SYS_RESOURCE, which some test hosts deny."""


class Cilium(ChartCluster):
    namespace, name = "kube-system", "cilium"

    def install(self) -> None:
        self.kubectl("-n", "pawl-lab", "delete", "deploy,sts,pdb,svc", "-l", "app!=web")
        self.kubectl(
            "-n",
            "kube-system",
            "delete",
            "ds,cm",
            "kube-proxy",
            "--cascade=foreground",
            "--ignore-not-found",
        )
        for node in NODES:
            self.import_images(node)
            self.ssh(node, _PREPARE_NODE)
            self.ssh(node, f"ip route flush root {self.lab.spec.network.pods} dev eth0")
        self.install_old_chart(self.values())
        self.kubectl("-n", "kube-system", "rollout", "status", "ds/cilium")
        self.kubectl("delete", "pods", "-A", "--field-selector=spec.hostNetwork=false")
        wait_until_healthy(self.lab)

    def values(self) -> dict[str, Any]:
        network = self.lab.spec.network
        pool = {"clusterPoolIPv4PodCIDRList": [str(network.pods)], "clusterPoolIPv4MaskSize": 26}
        containers = ("ciliumAgent", "cleanCiliumState")
        return {
            "kubeProxyReplacement": True,
            "kubeProxyReplacementHealthzBindAddr": "0.0.0.0:10256",
            "k8sServiceHost": str(network.load_balancer),
            "k8sServicePort": 6443,
            "ipam": {"operator": pool},
            "cni": {"binPath": "/usr/lib/cni"},
            "image": {"useDigest": False},
            "operator": {"image": {"useDigest": False}},
            "securityContext": {"capabilities": dict.fromkeys(containers, _CAPABILITIES)},
            # All nodes share the host's CPUs.
            **{name: {"enabled": False} for name in ("envoy", "hubble", "endpointHealthChecking")},
            "l7Proxy": False,
        }
