"""A worker: containerd, kubelet and kube-proxy, which reach the API through the load balancer."""

import json
from typing import Any

from lab.machines.cloudinit import File, Files, Seed
from pawl.core.model.version import Minor

PAUSE = "pawl.lab/pause:1"
SOCKET = "unix:///run/containerd/containerd.sock"
_ENDPOINT_SETTING_SINCE = Minor(1, 27)
"""The first release whose KubeletConfiguration has `containerRuntimeEndpoint`."""

_CONTAINERD = """\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "PAUSE"
  restrict_oom_score_adj = true
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "/etc/cni/net.d"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      NoNewKeyring = true
"""


LAB_KUBELET_SETTINGS: dict[str, Any] = {
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "failSwapOn": False,
    "enforceNodeAllocatable": [],
    "maxPods": 29,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {
        "memory.available": "10Mi",
        "nodefs.available": "1%",
        "nodefs.inodesFree": "1%",
        "imagefs.available": "1%",
    },
}
"""Kubelet settings required on lab machines, which share the host's resources."""


def containerd(pause: str) -> str:
    """containerd's configuration with `pause` as the image that holds a pod's namespaces."""
    return _CONTAINERD.replace("PAUSE", pause)


def runtime_settings(seed: Seed) -> dict[str, str]:
    """Return the kubelet setting for the containerd socket, if the kubelet supports it."""
    return {} if runtime_flags(seed) else {"containerRuntimeEndpoint": SOCKET}


def runtime_flags(seed: Seed) -> list[str]:
    """Return the kubelet flag for the containerd socket, if the kubelet lacks the setting."""
    is_old = seed.minor < _ENDPOINT_SETTING_SINCE
    return [f"--container-runtime-endpoint={SOCKET}"] if is_old else []


def render(seed: Seed, files: Files) -> None:
    name, address = seed.machine.name, seed.address()
    pki = "/etc/kubernetes/pki"
    files[f"{pki}/ca.crt"] = File(seed.pki.ca("ca"))
    files.text("/etc/containerd/config.toml", containerd(PAUSE))
    files.text("/etc/crictl.yaml", f"runtime-endpoint: {SOCKET}\n")
    files.text("/etc/cni/net.d/10-lab.conflist", json.dumps(cni(seed), indent=1))
    node_user = f"system:node:{name}"
    own, proxy = (f"/etc/kubernetes/{c}.kubeconfig" for c in ("kubelet", "kube-proxy"))
    files.kubeconfig(seed, own, f"kubelet-{name}", node_user, group="system:nodes")
    files.kubeconfig(seed, proxy, "kube-proxy", "system:kube-proxy")
    serving = f"kubelet-serving-{name}"
    pair = seed.pki.pair(serving, "ca", node_user, hosts=(name, address), client=False)
    files.pair(f"{pki}/kubelet", pair)
    files.text("/etc/kubernetes/kubelet.json", json.dumps(_kubelet(seed), indent=1))
    files.flags(
        seed,
        "kubelet",
        [
            "--config=/etc/kubernetes/kubelet.json",
            f"--kubeconfig={own}",
            f"--hostname-override={name}",
            f"--node-ip={address}",
            *runtime_flags(seed),
            f"--node-labels=pawl.dev/pool={seed.machine.pool}",
        ],
    )
    files.flags(
        seed,
        "kube-proxy",
        [
            f"--kubeconfig={proxy}",
            f"--hostname-override={name}",
            f"--cluster-cidr={seed.lab.network.pods}",
            "--proxy-mode=iptables",
            # The conntrack table belongs to the host's kernel, so do not resize it.
            "--conntrack-max-per-core=0",
            "--healthz-bind-address=0.0.0.0:10256",
            f"--metrics-bind-address={address}:10249",
        ],
    )
    files.enable("pawl-cgroups.service", "containerd.service", "pawl-containers.service")
    files.enable("kubelet.service", "kube-proxy.service")


def cni(seed: Seed) -> dict[str, object]:
    return {
        "cniVersion": "0.4.0",
        "name": "lab",
        "plugins": [
            {
                "type": "bridge",
                "bridge": "cni0",
                "isGateway": True,
                "hairpinMode": True,
                "ipam": {
                    "type": "host-local",
                    "subnet": str(seed.lab.network.node_pods(seed.machine.role, seed.machine.slot)),
                    "routes": [{"dst": "0.0.0.0/0"}],
                    # In /run, so that a power cut leaks no address.
                    "dataDir": "/run/cni",
                },
            },
            {"type": "portmap", "capabilities": {"portMappings": True}},
        ],
    }


def _kubelet(seed: Seed) -> dict[str, object]:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": "/etc/kubernetes/pki/ca.crt"},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": "/etc/kubernetes/pki/kubelet.crt",
        "tlsPrivateKeyFile": "/etc/kubernetes/pki/kubelet.key",
        **runtime_settings(seed),
        **LAB_KUBELET_SETTINGS,
        "resolvConf": "",
        "nodeStatusUpdateFrequency": "5s",
        "shutdownGracePeriod": "0s",
    }
