"""The kubespray layout: a kubeadm control plane, etcd as a systemd unit, and no packages.

Paths, units and settings follow kubespray 2.31 (roles/etcd, roles/kubernetes/node). The one
difference is the API server proxy on each worker, which is a systemd unit here instead of a static
pod.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

from lab.kubeadm import node
from lab.kubeadm.releases import CRICTL
from lab.machines import image
from lab.machines.cloudinit import File, Files, Seed
from lab.roles import worker
from pawl.core.model.settings.layout import BinaryConfig
from pawl.core.model.version import Minor
from pawl.core.ports.artifacts import Artifact

BIN = "/usr/local/bin"
BINARIES = {name: BinaryConfig(file=f"{BIN}/{name}") for name in ("etcd", "kubelet")}
"""The `layout.binaries` setting for a kubespray cluster."""
_INSTALLED = ("kubelet", "kubeadm", "kubectl", "etcd", "etcdctl", "etcdutl", "crictl")
_PKI = "/etc/kubernetes/ssl"
_ETCD_PKI = "/etc/ssl/etcd/ssl"
_CONFIG = "/etc/kubernetes/kubelet-config.yaml"

_ETCD = """\
[Unit]
Description=etcd
After=network.target

[Service]
Type=notify
User=root
EnvironmentFile=/etc/etcd.env
ExecStart=/usr/local/bin/etcd
NotifyAccess=all
Restart=always
RestartSec=10s
LimitNOFILE=40000
"""
_KUBELET = """\
[Unit]
Description=kubelet
After=containerd.service
Wants=containerd.service

[Service]
EnvironmentFile=-/etc/kubernetes/kubelet.env
ExecStart=/usr/local/bin/kubelet $KUBE_LOG_LEVEL $KUBELET_ADDRESS $KUBELET_ARGS
Restart=always
RestartSec=10s
"""
_PROXY = """\
global
    maxconn 4000

defaults
    mode tcp
    option redispatch
    retries 5
    timeout connect 30s
    timeout client 5m
    timeout server 15m
    timeout check 30s

frontend kube_api_frontend
    bind 127.0.0.1:6443
    default_backend kube_api_backend

backend kube_api_backend
    balance leastconn
    default-server inter 15s downinter 15s rise 2 fall 2
    option httpchk GET /healthz
    http-check expect status 200
"""
_TO_THE_PROXY = """\
ExecStartPost=/bin/sed -i "s#server:.*#server: https://localhost:6443#" \\
  /etc/kubernetes/kubelet.conf
ExecStartPost=/bin/systemctl restart kubelet.service
"""


def build(
    cache: Path, fetch: Callable[[str, str], Artifact], version: str, etcd: str, archive: Path
) -> Path:
    """Return the image with the binaries of a release, building it if it is not cached."""
    wanted = {"kubernetes": version, "kubeadm": version, "etcd": etcd, "crictl": CRICTL}
    files = {f.name: f for name, at in wanted.items() for f in fetch(name, at).files}

    def fill(draft: Path) -> None:
        for name in _INSTALLED:
            image.link(files[name].path, draft / BIN.lstrip("/") / name)

    inputs = [f"{BIN}/{name} {files[name].sha256}" for name in _INSTALLED]
    return image.make(cache, inputs, archive, fill)


def render(seed: Seed, files: Files) -> None:
    """Add the first-boot files of a kubespray node."""
    node.host(seed, files)
    _kubelet(seed, files)
    if seed.machine.role == "control-plane":
        node.authorities(seed, files, _PKI)
        _etcd(seed, files)
        node.first_boot(seed, files, _initial(seed), f"{BIN}/kubeadm")
        return
    planes = [m for m in seed.machines if m.role == "control-plane"]
    servers = [
        f"    server {m.name} {seed.address(m)}:6443 check check-ssl verify none\n" for m in planes
    ]
    files.text("/etc/haproxy/haproxy.cfg", _PROXY + "".join(servers))
    files.enable("haproxy.service")
    node.first_boot(seed, files, [], f"{BIN}/kubeadm", then=_TO_THE_PROXY)


def _kubelet(seed: Seed, files: Files) -> None:
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "staticPodPath": "/etc/kubernetes/manifests",
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": f"{_PKI}/ca.crt"},
        },
        "authorization": {"mode": "Webhook"},
        "clusterDomain": "cluster.local",
        "clusterDNS": [str(seed.lab.network.services[10])],
        **worker.runtime_settings(seed),
        "rotateCertificates": True,
        **worker.LAB_KUBELET_SETTINGS,
    }
    files.text(_CONFIG, yaml.safe_dump(config, sort_keys=False), 0o600)
    files.text(
        "/etc/kubernetes/kubelet.env",
        f'KUBE_LOG_LEVEL="--v=2"\nKUBELET_ADDRESS="--node-ip={seed.address()}"\n'
        'KUBELET_ARGS="--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \\\n'
        f"--config={_CONFIG} \\\n--kubeconfig=/etc/kubernetes/kubelet.conf \\\n"
        + "".join(f"{flag} \\\n" for flag in worker.runtime_flags(seed))
        + f'--node-labels=pawl.dev/pool={seed.machine.pool}  "\n',
        0o600,
    )
    files.text("/etc/systemd/system/kubelet.service", _KUBELET)
    files[f"{_PKI}/ca.crt"] = File(seed.pki.ca("ca"))
    files.enable("kubelet.service")


def _etcd(seed: Seed, files: Files) -> None:
    name, address = seed.machine.name, seed.address()
    files[f"{_ETCD_PKI}/ca.pem"] = File(seed.pki.ca("etcd-ca"))
    hosts = (name, address, "127.0.0.1", "localhost")
    pairs = {f"member-{name}": seed.pki.pair(f"etcd-{name}", "etcd-ca", name, hosts=hosts)}
    for m in seed.with_etcd():  # all API servers use the first member's certificate
        pairs[f"node-{m.name}"] = seed.pki.pair(f"etcd-node-{m.name}", "etcd-ca", m.name)
    for stem, (certificate, key) in pairs.items():
        files[f"{_ETCD_PKI}/{stem}.pem"] = File(certificate)
        files[f"{_ETCD_PKI}/{stem}-key.pem"] = File(key, 0o600)
    members = ",".join(f"{m.name}=https://{seed.address(m)}:2380" for m in seed.with_etcd())
    own = f"{_ETCD_PKI}/member-{name}"
    settings = {
        "DATA_DIR": "/var/lib/etcd",
        "ADVERTISE_CLIENT_URLS": f"https://{address}:2379",
        "INITIAL_ADVERTISE_PEER_URLS": f"https://{address}:2380",
        "INITIAL_CLUSTER_STATE": "new",  # ignored once there is data
        "LISTEN_CLIENT_URLS": f"https://{address}:2379,https://127.0.0.1:2379",
        "INITIAL_CLUSTER_TOKEN": "k8s_etcd",
        "LISTEN_PEER_URLS": f"https://{address}:2380",
        "NAME": name,
        "PROXY": "off",
        "INITIAL_CLUSTER": members,
        "TRUSTED_CA_FILE": f"{_ETCD_PKI}/ca.pem",
        "CERT_FILE": f"{own}.pem",
        "KEY_FILE": f"{own}-key.pem",
        "CLIENT_CERT_AUTH": "true",
        "PEER_TRUSTED_CA_FILE": f"{_ETCD_PKI}/ca.pem",
        "PEER_CERT_FILE": f"{own}.pem",
        "PEER_KEY_FILE": f"{own}-key.pem",
        "PEER_CLIENT_CERT_AUTH": "True",
    }
    if Minor.parse(seed.machine.versions["etcd"]) < Minor(3, 7):  # 3.7 removed the flag
        settings["EXPERIMENTAL_INITIAL_CORRUPT_CHECK"] = "True"
    lines = "".join(f"ETCD_{key}={value}\n" for key, value in settings.items())
    files.text("/etc/etcd.env", f"{lines}ETCDCTL_ENDPOINTS=https://127.0.0.1:2379\n")
    files.text("/etc/systemd/system/etcd.service", _ETCD)
    files.enable("etcd.service")


def _initial(seed: Seed) -> list[dict[str, Any]]:
    """Return the `kubeadm init` configuration for an external etcd cluster."""
    documents = node.init_configuration(seed)
    (cluster,) = (d for d in documents if d["kind"] == "ClusterConfiguration")
    own = f"{_ETCD_PKI}/node-{seed.machine.name}"
    cluster["certificatesDir"] = _PKI
    cluster["etcd"] = {
        "external": {
            "endpoints": [f"https://{seed.address(m)}:2379" for m in seed.with_etcd()],
            "caFile": f"{_ETCD_PKI}/ca.pem",
            "certFile": f"{own}.pem",
            "keyFile": f"{own}-key.pem",
        }
    }
    cluster["apiServer"]["certSANs"] += ["localhost", "127.0.0.1"]
    return documents
