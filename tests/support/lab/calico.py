"""Replaces the bridge network of a kubeadm lab with Calico, which the Tigera operator installs."""

from typing import Any

from support.lab.chart_cluster import ChartCluster
from support.lab.ecosystem.cluster import NODES
from support.lab.ecosystem.workloads import Object
from support.lab.health import wait_until_healthy

# Calico installs its plugins in /opt/cni/bin, which the lab's containerd does not read. Since 3.31,
# its pods need a shared mount of /sys/fs even without the eBPF data plane.
_PREPARE_NODE = """
set -ex
mkdir -p /sys/fs/bpf /lib/modules
mountpoint -q /sys/fs/bpf || mount -t bpf bpf /sys/fs/bpf
mount --make-rshared /
ln -sf /opt/cni/bin/calico /opt/cni/bin/calico-ipam /usr/lib/cni
iptables-save | grep -v CNI- | iptables-restore
for bridge in $(ip -br link show type bridge | cut -d' ' -f1); do ip link delete $bridge; done
rm -f /etc/cni/net.d/10-lab.conflist
"""


class Calico(ChartCluster):
    namespace = name = "tigera-operator"

    def install(self) -> None:
        self.kubectl("-n", "pawl-lab", "delete", "deploy,sts,pdb,svc", "-l", "app!=web")
        for node in NODES:
            self.import_images(node)
            self.ssh(node, _PREPARE_NODE)
            self.ssh(node, f"ip route flush root {self.lab.spec.network.pods} dev eth0")
        self.install_old_chart(self.values())
        for condition in ("create", "condition=Available"):
            self.kubectl("wait", "tigerastatus/calico", f"--for={condition}", "--timeout=10m")
        self.kubectl("delete", "pods", "-A", "--field-selector=spec.hostNetwork=false")
        wait_until_healthy(self.lab)

    def values(self) -> dict[str, Any]:
        network = {
            "bgp": "Disabled",
            "ipPools": [{"cidr": str(self.lab.spec.network.pods), "encapsulation": "VXLAN"}],
            "nodeAddressAutodetectionV4": {"kubernetes": "NodeInternalIP"},
        }
        return {
            "installation": {"calicoNetwork": network, "flexVolumePath": "None"},
            "kubeletVolumePluginPath": "None",
            "defaultFelixConfiguration": {"enabled": True, "usageReportingEnabled": False},
            # All nodes share the host's CPUs.
            **{name: {"enabled": False} for name in ("apiServer", "goldmane", "whisker")},
        }


def calico_object(kind: str, name: str, **spec: Any) -> Object:
    api = "crd.projectcalico.org/v1"  # projectcalico.org/v3 needs Calico's API server.
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, "spec": spec}


def network_policy(namespace: str, name: str, selector: Object, **rules: list[Object]) -> Object:
    """Return a NetworkPolicy with the `ingress` and `egress` rules of the selected pods."""
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"podSelector": selector, "policyTypes": [*map(str.title, rules)], **rules},
    }
