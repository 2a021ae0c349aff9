"""Replaces kube-proxy and the bridge network of a kubeadm lab with Cilium's Helm chart."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

from lab.cluster import Lab
from lab.shell import run
from support.lab.ecosystem.cluster import NODES, START_SECONDS, ApplicationCluster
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


class Cilium(ApplicationCluster):
    """The cluster and its chart repository, which the caller serves from `repository` at `url`."""

    def __init__(self, lab: Lab, directory: Path, files: Path, url: str) -> None:
        super().__init__(lab, directory)
        self._files, self._url = files, url
        self.repository = directory / "charts"
        self.old, self.new = sorted(p.stem.removeprefix("cilium-") for p in files.glob("*.tgz"))

    def helm(self, *words: str) -> str:
        options = (f"--kubeconfig={self.lab.dir.kubeconfig}", "--namespace=kube-system")
        return run(["helm", *words, *options], timeout=START_SECONDS)

    def publish_charts(self, *replacement: str) -> None:
        """Publish both charts, optionally with a text replacement in the new one's defaults."""
        self.repository.mkdir(exist_ok=True)
        for chart in self._files.glob("*.tgz"):
            shutil.copy(chart, self.repository)
        if replacement:
            run(["tar", "-xf", f"{self._files}/cilium-{self.new}.tgz", "-C", str(self._directory)])
            defaults = self._directory / "cilium/values.yaml"
            assert replacement[0] in defaults.read_text()
            defaults.write_text(defaults.read_text().replace(replacement[0], replacement[1]))
            self.helm("package", str(defaults.parent), f"--destination={self.repository}")
        self.helm("repo", "index", str(self.repository))
        self.helm("repo", "add", "--force-update", "cilium", self._url)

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
            shutil.copy(
                self._files / "images.tar", f"/proc/{self.lab.machine(node).leader()}/root/root"
            )
            self.ssh(node, "ctr -n k8s.io image import /root/images.tar && rm /root/images.tar")
            self.ssh(node, _PREPARE_NODE)
            self.ssh(node, f"ip route flush root {self.lab.spec.network.pods} dev eth0")
        self.publish_charts()
        values = self._directory / "values.json"
        values.write_text(json.dumps(self.values()))
        self.helm(
            "upgrade",
            "--install",
            "cilium",
            "cilium/cilium",
            f"--version={self.old}",
            f"--values={values}",
        )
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
