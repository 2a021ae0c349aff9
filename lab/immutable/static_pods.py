"""A control plane node whose kubelet runs the components as static pods, without kubeadm."""

import json
from typing import Any

from lab.kubeadm import node
from lab.machines.cloudinit import Files, Seed
from lab.roles import control_plane, worker
from pawl.core.model.settings.layout import CONTROL_PLANE

_MANIFESTS = "/etc/kubernetes/manifests"
_VOLUMES = {"config": "/etc/kubernetes", "logs": "/var/log/kubernetes"}
_ENABLED = "/etc/systemd/system/multi-user.target.wants"
_SHUTDOWN_UNIT = """\
[Unit]
After=network.target containerd.service
Before=kubelet.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=-/usr/bin/pkill --exact kube-apiserver
ExecStop=-/usr/bin/pidwait --exact kube-apiserver
TimeoutStopSec=30
"""
"""Replaces the kubelet's graceful node shutdown, which needs systemd-logind. Without either, a
shutdown kills the API server and breaks its open connections."""


def render(seed: Seed, files: Files) -> None:
    """Add the files of a worker and a control plane, and convert the latter's units to pods."""
    worker.render(seed, files)
    control_plane.render(seed, files)
    node.use_mirror(seed, files)
    del files[f"{_ENABLED}/pawl-containers.service"]
    files.text("/etc/systemd/system/graceful-shutdown.service", _SHUTDOWN_UNIT)
    files.enable("graceful-shutdown.service")
    if seed.lab.cloud_controller:
        # The remedy of PAWL-G008. A 1.31 kubelet that reaches a 1.30 API server starts only static
        # pods, and the cloud controller manager is a DaemonSet.
        kubeconfig = files["/etc/kubernetes/kubelet.kubeconfig"]
        url = f"https://127.0.0.1:{seed.lab.api_port}"
        local = kubeconfig.content.decode().replace(seed.api, url)
        files.text("/etc/kubernetes/kubelet.kubeconfig", local, kubeconfig.mode)
    path = "/etc/kubernetes/kubelet.json"
    files.text(path, json.dumps(json.loads(files[path].content) | {"staticPodPath": _MANIFESTS}))
    for component in CONTROL_PLANE:
        del files[f"{_ENABLED}/{component}.service"]
        line = files.pop(f"/etc/kubernetes/{component}.env").content.decode()
        flags = line.removeprefix("FLAGS=").split()
        pod = _pod(component, seed.machine.versions["kubernetes"], flags)
        files.text(f"{_MANIFESTS}/{component}.json", json.dumps(pod, indent=1))


def _pod(component: str, version: str, flags: list[str]) -> dict[str, Any]:
    container = {
        "name": component,
        "image": f"registry.k8s.io/{component}:v{version}",
        "command": [component, *flags],
        "volumeMounts": [{"name": name, "mountPath": path} for name, path in _VOLUMES.items()],
        "resources": {"requests": {"cpu": "250m"}},
    }
    labels = {"k8s-app": component, "tier": "control-plane"}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": component, "namespace": "kube-system", "labels": labels},
        "spec": {
            "hostNetwork": True,
            "priorityClassName": "system-node-critical",
            "containers": [container],
            "volumes": [{"name": n, "hostPath": {"path": path}} for n, path in _VOLUMES.items()],
        },
    }
