"""A machine of a kubeadm cluster: container runtime, installed packages, kubeadm at first boot."""

import json
import re
from contextlib import closing
from typing import Any

import yaml

from lab.kubeadm import crio, docker, packages, vm_node
from lab.kubeadm.releases import PAUSE
from lab.machines.cgroups import is_v2
from lab.machines.cloudinit import File, Files, Seed
from lab.machines.host import kernel_config
from lab.pki import Pki
from lab.probe import APPLY, Prober, wait
from lab.roles import control_plane, worker
from lab.spec import LabSpec
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor
from pawl.core.model.version_table import WATCH_TERMINATION_SINCE
from pawl.core.rules.graceful_stop import DELAY, WATCHES

_FILE = "/etc/kubernetes/kubeadm.yaml"
_AUDIT_POLICY, _AUDIT_LOGS = "/etc/kubernetes/audit-policy.yaml", "/var/log/kubernetes"
_ENCRYPTION = "/etc/kubernetes/encryption.yaml"
_PULL_FILE = "/root/kubeadm-images.yaml"
V1BETA4_SINCE = Minor(1, 31)
_REGISTRIES = ("registry.k8s.io", "k8s.gcr.io")
"""The default image repositories of kubeadm. Early 1.24 releases use the second."""

_UNIT = """\
[Unit]
Description=Make this machine a node of its cluster
After={runtime} pawl-containers.service
Requires={runtime}
ConditionPathExists=!/etc/kubernetes/kubelet.conf

[Service]
Type=oneshot
Restart=on-failure
RestartSec=5
{waits}ExecStart={kubeadm} {verb} --config {file}
"""
_WAIT = "ExecStartPre=/bin/bash -c 'until (: </dev/tcp/{}/{}) 2>/dev/null; do sleep 0.5; done'\n"

_REGISTRY = """\
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "/etc/containerd/certs.d"
"""


def render(seed: Seed, files: Files) -> None:
    """Add the first-boot files of a kubeadm node."""
    host(seed, files)
    files.text(
        "/etc/apt/sources.list.d/kubernetes.list",
        f"deb [signed-by={packages.KEYRING}] "
        f"http://pkgs.k8s.io/{packages.repository(str(seed.minor))}/ /\n",
    )
    if seed.machine.role == "control-plane":
        authorities(seed, files, "/etc/kubernetes/pki")
        if seed.lab.audit:
            files.text(_AUDIT_POLICY, control_plane.AUDIT_POLICY)
        if seed.lab.encryption:
            files.text(_ENCRYPTION, control_plane.encryption_config(seed), 0o600)
    first_boot(seed, files, init_configuration(seed), "/usr/bin/kubeadm")


def use_mirror(seed: Seed, files: Files) -> None:
    """Configure containerd to pull the Kubernetes images from the lab's mirror."""
    mirror = seed.lab.network.mirror
    files.text(
        "/etc/containerd/config.toml",
        worker.containerd(f"registry.k8s.io/pause:{PAUSE}") + _REGISTRY,
    )
    for registry in _REGISTRIES:
        files.text(
            f"/etc/containerd/certs.d/{registry}/hosts.toml",
            f'server = "https://{registry}"\n\n[host."http://{mirror}"]\n'
            '  capabilities = ["pull", "resolve"]\n',
        )


def host(seed: Seed, files: Files) -> None:
    """Add the files that configure the container runtime, the CNI and name resolution."""
    mirror = str(seed.lab.network.mirror)
    use_mirror(seed, files)
    if "cri-o" in seed.machine.versions:
        crio.render(seed, files, _REGISTRIES)
    runtime, socket = _runtime(seed)
    if runtime == docker.UNIT:
        docker.render(seed, files, _REGISTRIES)
    files.text("/etc/crictl.yaml", f"runtime-endpoint: {socket}\n")
    files.text("/etc/cni/net.d/10-lab.conflist", json.dumps(worker.cni(seed), indent=1))
    hosts = files["/etc/hosts"].content.decode()
    files.text("/etc/hosts", f"{hosts}{mirror} pkgs.k8s.io\n")
    # CoreDNS does not start without an upstream name server. Nothing listens at this address.
    files.text("/etc/resolv.conf", f"nameserver {seed.lab.network.gateway}\n")
    files.enable("pawl-cgroups.service", runtime, "kubeadm.service")
    if seed.machine.role == "worker":
        files.enable("pawl-containers.service")


def authorities(seed: Seed, files: Files, pki: str) -> None:
    """Add the lab's certificate authorities for kubeadm to use.

    This makes the certificates of pawl and the load balancer valid in the cluster, and lets control
    plane nodes join without --upload-certs.
    """
    for path, authority in (
        ("ca", "ca"),
        ("etcd/ca", "etcd-ca"),
        ("front-proxy-ca", "front-proxy-ca"),
    ):
        files.pair(f"{pki}/{path}", (seed.pki.ca(authority), seed.pki.ca_key(authority)))
    public, private = seed.pki.service_account_key()
    files[f"{pki}/sa.pub"] = File(public)
    files[f"{pki}/sa.key"] = File(private, 0o600)


def first_boot(
    seed: Seed, files: Files, init: list[dict[str, Any]], kubeadm: str, *, then: str = ""
) -> None:
    """Add the unit that runs `kubeadm init` on the first control plane node, or `kubeadm join`.

    Control plane nodes join one at a time, because etcd accepts only one learner. `then` is
    appended to the unit file.
    """
    founders = {m.name for m in seed.lab.initial_machines()}
    planes = [m for m in seed.machines if m.role == "control-plane" and m.name in founders]
    waits = _WAIT.format(seed.lab.network.mirror, 80)
    runtime, _ = _runtime(seed)
    if seed.machine in planes[:1]:
        verb, documents = "init", init
    else:
        verb, documents = "join", [_join(seed)]
        if seed.machine in planes:
            # Pull images in parallel during `kubeadm init`, instead of serially during each join.
            files.text(_PULL_FILE, yaml.safe_dump_all(init), 0o600)
            waits += f"ExecStartPre={kubeadm} config images pull --config {_PULL_FILE}\n"
            waits += _WAIT.format(seed.address(planes[planes.index(seed.machine) - 1]), 6443)
    if seed.machine.name in seed.lab.vms:
        documents[0]["patches"] = {"directory": vm_node.PATCHES}
        documents[0]["nodeRegistration"]["ignorePreflightErrors"] = ["NumCPU"]
    elif (config := kernel_config()) and config.is_relative_to("/boot"):
        files[str(config)] = File(config.read_bytes())  # machines lack a separate /boot partition
    if flags := seed.machine.flags.get("etcd"):
        documents[0]["patches"] = {"directory": vm_node.PATCHES}
        patch = [{"op": "add", "path": "/spec/containers/0/command/-", "value": f} for f in flags]
        files.text(f"{vm_node.PATCHES}/etcd+json.json", json.dumps(patch))
    if seed.lab.slow_host:
        _adapt_to_slow_host(seed, files, documents)
        if verb == "init":  # kubeadm tries to create the DNS Service only once, for 10 seconds
            verb += " --skip-phases=addon"
            add_ons = f"{kubeadm} init phase addon all --config {_FILE}"
            then += f"ExecStartPost=/bin/sh -c 'until {add_ons}; do sleep 5; done'\n"
    files.text(_FILE, yaml.safe_dump_all(documents, sort_keys=False), 0o600)
    unit = _UNIT.format(runtime=runtime, waits=waits, kubeadm=kubeadm, verb=verb, file=_FILE)
    files.text("/etc/systemd/system/kubeadm.service", unit + then)


def _adapt_to_slow_host(seed: Seed, files: Files, documents: list[dict[str, Any]]) -> None:
    """Extend kubeadm's timeouts, use faster keys than RSA, and disable leases and probes."""
    documents[0]["patches"] = {"directory": vm_node.PATCHES}
    for name in ("etcd", *CONTROL_PLANE):
        container = {
            "name": name,
            **dict.fromkeys(("startupProbe", "livenessProbe", "readinessProbe")),
        }
        files.text(
            f"{vm_node.PATCHES}/{name}.json", json.dumps({"spec": {"containers": [container]}})
        )
    documents[0]["nodeRegistration"]["ignorePreflightErrors"].append("NumCPU")
    waits = ("controlPlaneComponentHealthCheck", "kubeletHealthCheck", "kubernetesAPICall")
    documents[0]["timeouts"] = dict.fromkeys(waits, "20m")
    for cluster in (d for d in documents if d["kind"] == "ClusterConfiguration"):
        cluster["encryptionAlgorithm"] = "ECDSA-P256"
        cluster["controllerManager"]["extraArgs"] += _flags(seed, {"leader-elect": "false"})
        cluster["scheduler"] = {"extraArgs": _flags(seed, {"leader-elect": "false"})}


def _runtime(seed: Seed) -> tuple[str, str]:
    """Return the systemd unit and the socket of the machine's container runtime."""
    if seed.lab.docker and seed.machine.role == "control-plane":
        return docker.UNIT, docker.SOCKET
    if "cri-o" in seed.machine.versions:
        return "crio.service", crio.SOCKET
    return "containerd.service", worker.SOCKET


def _token(seed: Seed) -> str:
    return f"{seed.lab.token[:6]}.{seed.lab.token}"


def _registration(seed: Seed) -> dict[str, Any]:
    return {
        "name": seed.machine.name,
        "criSocket": _runtime(seed)[1],
        "kubeletExtraArgs": _flags(
            seed, {"node-ip": seed.address(), "node-labels": f"pawl.dev/pool={seed.machine.pool}"}
        ),
        # This check rejects cgroup v1, and cannot run without the kernel's configuration.
        "ignorePreflightErrors": [] if is_v2() and kernel_config() else ["SystemVerification"],
    }


def _endpoint(seed: Seed) -> dict[str, Any]:
    return {"advertiseAddress": seed.address(), "bindPort": 6443}


def _api_version(seed: Seed) -> str:
    return f"kubeadm.k8s.io/{'v1beta4' if seed.minor >= V1BETA4_SINCE else 'v1beta3'}"


def _flags(seed: Seed, flags: dict[str, str]) -> list[dict[str, str]] | dict[str, str]:
    """Return `extraArgs`, which is a map in v1beta3 and a list in v1beta4."""
    if seed.minor < V1BETA4_SINCE:
        return flags
    return [{"name": name, "value": value} for name, value in flags.items()]


def _join(seed: Seed) -> dict[str, Any]:
    discovery = {
        "apiServerEndpoint": f"{seed.lab.network.load_balancer}:6443",
        "token": _token(seed),
        "unsafeSkipCAVerification": True,
    }
    document = {
        "apiVersion": _api_version(seed),
        "kind": "JoinConfiguration",
        "discovery": {"bootstrapToken": discovery},
        "nodeRegistration": _registration(seed),
    }
    if seed.machine.role == "control-plane":
        document["controlPlane"] = {"localAPIEndpoint": _endpoint(seed)}
    return document


def _api_server(seed: Seed) -> dict[str, Any]:
    """Return the `apiServer` section of kubeadm's ClusterConfiguration."""
    # The same flags as in lab/roles/control_plane.py. With a single API server, a shutdown delay
    # only extends the downtime.
    shutdown = {DELAY.removeprefix("--"): "5s" if seed.lab.control_planes > 1 else "0s"}
    if seed.minor >= WATCH_TERMINATION_SINCE:
        shutdown[WATCHES.removeprefix("--")] = "2s"
    flags, volumes = dict(shutdown), []
    if seed.lab.audit:
        flags |= {"audit-policy-file": _AUDIT_POLICY, "audit-log-path": f"{_AUDIT_LOGS}/audit.log"}
        volumes += [
            ("audit-policy", _AUDIT_POLICY, "File"),
            ("audit-logs", _AUDIT_LOGS, "DirectoryOrCreate"),
        ]
    if seed.lab.encryption:
        flags["encryption-provider-config"] = _ENCRYPTION
        volumes.append(("encryption", _ENCRYPTION, "File"))
    mounts = [
        {"name": name, "hostPath": path, "mountPath": path, "pathType": kind}
        for name, path, kind in volumes
    ]
    return {
        "certSANs": [str(seed.lab.network.load_balancer), "lb"],
        "extraArgs": _flags(seed, flags),
        **({"extraVolumes": mounts} if mounts else {}),
    }


def init_configuration(seed: Seed) -> list[dict[str, Any]]:
    """Return the configuration documents for `kubeadm init`."""
    network = seed.lab.network
    return [
        {
            "apiVersion": _api_version(seed),
            "kind": "InitConfiguration",
            # The token never expires, so that a machine can be added at any time.
            "bootstrapTokens": [{"token": _token(seed), "ttl": "0s"}],
            "localAPIEndpoint": _endpoint(seed),
            "nodeRegistration": _registration(seed),
        },
        {
            "apiVersion": _api_version(seed),
            "kind": "ClusterConfiguration",
            "clusterName": seed.lab.name,
            "kubernetesVersion": f"v{seed.machine.versions['kubernetes']}",
            "controlPlaneEndpoint": f"{network.load_balancer}:6443",
            "etcd": {"local": {"imageTag": f"{seed.machine.versions['etcd']}-0"}},
            "networking": {
                "podSubnet": str(network.pods),
                "serviceSubnet": str(network.services),
            },
            "apiServer": _api_server(seed),
            # Each machine knows its pod range from its slot (lab/machines/addressing.py).
            "controllerManager": {"extraArgs": _flags(seed, {"allocate-node-cidrs": "false"})},
        },
        {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            **worker.LAB_KUBELET_SETTINGS,
        },
        {
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "iptables",
            # The conntrack table belongs to the host's kernel, so do not resize it.
            "conntrack": {"maxPerCore": 0, "min": 0},
        },
    ]


def unpin_etcd(lab: LabSpec, pki: Pki) -> None:
    """Remove `etcd.local.imageTag` from kubeadm-config, so that upgrades include etcd.

    The lab sets the tag only to choose the etcd that the cluster starts with.
    """
    path = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"
    balancer = str(lab.network.load_balancer)
    with closing(Prober(lab, pki)) as prober:

        def unpin() -> bool:
            item = prober.request(balancer, "GET", path)
            text = item["data"]["ClusterConfiguration"]
            item["data"]["ClusterConfiguration"] = re.sub(r"(?m)^ +imageTag: .*\n", "", text)
            item["metadata"].pop("managedFields", None)
            return bool(prober.request(balancer, "PATCH", path + APPLY, item))

        wait("the update of kubeadm-config", unpin)
