"""Run real kubeadm binaries through sshd and the guard, against a real API server."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kubeadm.port import LiveKubeadm
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease
from support.binaries import binaries
from support.kube_apiserver import Api, api_server
from support.sshd import SSHD, sshd
from support.versions import NEW, OLD

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
Json = dict[str, Any]
HOST = "admin"
"""kubeadm takes the node name from the client certificate in kubelet.conf."""
CORE, APPS = "/api/v1/namespaces/kube-system", "/apis/apps/v1/namespaces/kube-system"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
WORKLOADS = {"coredns": f"{APPS}/deployments", "kube-proxy": f"{APPS}/daemonsets"}
SOCKET = {"kubeadm.alpha.kubernetes.io/cri-socket": "unix:///run/crio/crio.sock"}
KUBELET = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: {}\n"
PROXY = {
    "config.conf": "apiVersion: kubeproxy.config.k8s.io/v1alpha1\n"
    "kind: KubeProxyConfiguration\nmode: ipvs\n",
    "kubeconfig.conf": "server: https://127.0.0.1:6443\n",
}
POD_SETTINGS = {
    "nodeSelector": {"pool": "system"},
    "tolerations": [{"operator": "Exists"}],
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]
        }
    },
}
NODE_LABELS = {
    "kubernetes.io/hostname": HOST,
    "node-role.kubernetes.io/control-plane": "",
    "node.kubernetes.io/exclude-from-external-load-balancers": "",
}
RESOURCES = {"limits": {"memory": "1Gi"}}
ISOLATE = """\
set -e
mkdir -p "$1/etc/kubernetes" "$1/lib/kubelet"
cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/alternatives /etc/ld.so.cache "$1/etc"
sed "s,ca.crt,${2%/*}/&," "$2" | tee "$1/etc/kubernetes/admin.conf" \
    >"$1/etc/kubernetes/kubelet.conf"
mount --bind "$1/etc" /etc
mount --bind "$1/lib" /var/lib
"""
"""Gives sshd's mount namespace its own /etc/kubernetes and /var/lib/kubelet."""


@dataclass
class Rig:
    """One node and its cluster."""

    client: KubeClient
    hosts: SshHosts
    kubeadm: LiveKubeadm
    directory: Path

    async def stage(self, version: str, script: str = "") -> HostRelease:
        """Stage the real kubeadm of a version, or a script in its place."""
        binary = self.directory / f"opt/kubelet/{version}/kubeadm"
        binary.parent.mkdir(parents=True, exist_ok=True)
        binary.unlink(missing_ok=True)
        if script:
            binary.write_text(f"#!/bin/sh\n{script}\n")
            binary.chmod(0o755)
        else:
            await asyncio.to_thread(binaries, "kubeadm", version, binary.parent)
        digest = hashlib.sha256(binary.read_bytes()).hexdigest()
        return HostRelease(component="kubelet", version=version, files={"kubeadm": digest})

    async def put(self, collection: str, name: str, body: Json, **metadata: Any) -> None:
        await self.client.done("DELETE", f"{collection}/{name}", None, 404)
        body = {**body, "metadata": {"name": name, **metadata}}
        await self.client.send("POST", collection, body, IgnoredResponse)

    async def data(self, name: str) -> Json:
        return dict((await self.client.get(f"{CORE}/configmaps/{name}", Json))["data"])

    async def spec(self, add_on: str) -> Json:
        return dict((await self.client.get(f"{WORKLOADS[add_on]}/{add_on}", Json))["spec"])

    async def populate(self, api_version: str = "v1beta3", registry: str = "k8s.gcr.io") -> None:
        """Create the objects of a customized kubeadm 1.24 cluster."""
        cluster = {
            "apiVersion": f"kubeadm.k8s.io/{api_version}",
            "kind": "ClusterConfiguration",
            "kubernetesVersion": "v1.24.0",
            "imageRepository": registry,
            "networking": {"serviceSubnet": "198.18.128.0/24"},
        }
        for name, data in {
            "kubeadm-config": {"ClusterConfiguration": yaml.safe_dump(cluster)},
            "kubelet-config": {"kubelet": KUBELET.format(111)},
            "kube-proxy": PROXY,
            "coredns": {"Corefile": ".:53 {\n    errors\n}\ncorp.example:53 {\n    errors\n}\n"},
        }.items():
            await self.put(f"{CORE}/configmaps", name, {"data": data})
        await self.put("/api/v1/nodes", HOST, {}, annotations=SOCKET, labels=NODE_LABELS)
        for name, label, tag in (("coredns", "kube-dns", "1.8.6"), ("kube-proxy", "", "1.24.0")):
            labels = {"k8s-app": label or name}
            container = {"name": name, "image": f"k8s.gcr.io/{name}:v{tag}", "resources": RESOURCES}
            pod = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
            spec = {"template": pod | {"spec": pod["spec"] | POD_SETTINGS}}
            spec["selector"] = {"matchLabels": labels}
            await self.put(WORKLOADS[name], name, {"spec": spec}, labels=labels)
            if name == "coredns":  # kubeadm reads the running release from the pods
                await self.put(f"{CORE}/pods", name, pod, labels=labels)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def rig(api: Api, tmp_path: Path) -> AsyncIterator[Rig]:
    layout = LayoutConfig(
        kind="kubeadm",
        manifests=f"{tmp_path}/manifests",
        root=f"{tmp_path}/opt",
        epoch_file=f"{tmp_path}/var/epoch",
    )
    (tmp_path / "manifests").mkdir()
    container = {
        "name": "kube-apiserver",
        "image": "k8s.gcr.io/kube-apiserver:v1.24.0",
        "command": ["kube-apiserver", "--advertise-address=198.18.0.11", "--secure-port=8443"],
    }
    manifest = yaml.safe_dump({"kind": "Pod", "spec": {"containers": [container]}})
    (tmp_path / "manifests/kube-apiserver.yaml").write_text(manifest)
    (tmp_path / "sshd").mkdir()
    with sshd(tmp_path / "sshd") as server:
        host = HostConfig(name=HOST, address="127.0.0.1", roles=("control-plane",))
        connections = Connections(server, Inventory([host]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        client = KubeClient(api.kubeconfig, api.url, 10.0)
        await hosts.run(HOST, ["sh", "-c", ISOLATE, "sh", str(tmp_path), str(api.kubeconfig)])
        yield Rig(client, hosts, LiveKubeadm(hosts, client, layout, TimeoutConfig()), tmp_path)
        await client.aclose()
        await connections.aclose()


@pytest.mark.parametrize(
    ("version", "api_version", "coredns"),
    [
        pytest.param(
            "1.24.3", "v1beta3", "k8s.gcr.io/coredns/coredns:v1.8.6", marks=pytest.mark.conda
        ),
        pytest.param(
            "1.25.3", "v1beta2", "registry.k8s.io/coredns/coredns:v1.9.3", marks=pytest.mark.conda
        ),
        pytest.param(
            "1.30.3", "v1beta3", "registry.k8s.io/coredns/coredns:v1.11.1", marks=pytest.mark.conda
        ),
        pytest.param(
            "1.31.4", "v1beta3", "registry.k8s.io/coredns/coredns:v1.11.3", marks=pytest.mark.conda
        ),
    ],
)
async def test_kubeadm_without_upgrade_phases_keeps_every_setting(
    rig: Rig, version: str, api_version: str, coredns: str
) -> None:
    release = await rig.stage(version)
    await rig.populate(api_version)
    await rig.hosts.write_file(HOST, KUBELET_CONFIG, None, KUBELET.format(99), 1)
    flags = 'KUBELET_KUBEADM_ARGS="--v=2 --container-runtime=remote"\n'
    await rig.hosts.write_file(HOST, kubeadm_flags.FILE, None, flags, 1)
    kube = ApiKube(rig.client)
    assert coredns in await rig.kubeadm.list_images(HOST, version, await kube.kubeadm_config())

    await kube.set_kubeadm_version(version)
    for part in ("apply", "kube-proxy", "coredns"):
        await rig.kubeadm.upgrade(HOST, part, release, 1)

    stored = yaml.safe_load(await kube.kubeadm_config())
    assert stored["kubernetesVersion"] == f"v{version}"
    assert stored["apiVersion"].endswith("v1beta4" if version == "1.31.4" else "v1beta3")
    assert "maxPods: 111" in (await rig.data("kubelet-config"))["kubelet"]
    assert "maxPods: 99" in (rig.directory / "lib/kubelet/config.yaml").read_text()
    left = (rig.directory / "lib/kubelet/kubeadm-flags.env").read_text()
    assert ("--container-runtime" in left) == (version < "1.26")
    proxy = await rig.data("kube-proxy")
    assert "mode: ipvs" in proxy["config.conf"]
    assert proxy["kubeconfig.conf"] == PROXY["kubeconfig.conf"]
    assert "corp.example:53" in (await rig.data("coredns"))["Corefile"]
    registry = coredns.partition("/")[0]
    for name, image in (("coredns", coredns), ("kube-proxy", f"{registry}/kube-proxy:v{version}")):
        pod = (await rig.spec(name))["template"]["spec"]
        assert pod["containers"][0]["image"] == image
        assert pod["containers"][0]["resources"] == RESOURCES
        assert {key: pod[key] for key in POD_SETTINGS} == POD_SETTINGS
    assert (await rig.spec("kube-proxy"))["minReadySeconds"] == 10
    node = await rig.client.get(f"/api/v1/nodes/{HOST}", Json)
    assert SOCKET.items() <= node["metadata"]["annotations"].items()
    assert not await rig.client.list_all(f"{CORE}/secrets", Json), "no bootstrap token"


@pytest.mark.parametrize("version", [OLD, NEW])
async def test_images_are_listed_before_the_configuration_is_converted(
    rig: Rig, version: str
) -> None:
    await rig.stage(version)
    await rig.populate("v1beta2", "mirror.example")
    config = await ApiKube(rig.client).kubeadm_config()
    listed = await rig.kubeadm.list_images(HOST, version, config)
    assert f"mirror.example/kube-proxy:v{version}" in listed


async def test_missing_kubelet_config_map_is_not_replaced_with_defaults(rig: Rig) -> None:
    await rig.populate()
    await rig.client.done("DELETE", f"{CORE}/configmaps/kubelet-config", None)
    with pytest.raises(StepFailed, match="kubelet-config is missing"):
        await rig.kubeadm.upgrade(HOST, "apply", await rig.stage("1.30.3", "true"), 1)


async def test_add_on_settings_survive_an_interruption_after_kubeadm(rig: Rig) -> None:
    await rig.populate()
    started = rig.directory / "started"
    slow = await rig.stage("1.30.3", f"touch {started}; sleep 2")
    interrupted = asyncio.create_task(rig.kubeadm.upgrade(HOST, "coredns", slow, 1))
    while not (started.exists() or interrupted.done()):
        await asyncio.sleep(0.01)
    assert interrupted.cancel()
    reset = {"spec": {"template": {"spec": {"nodeSelector": None}}}}
    await rig.client.send(
        "PATCH", f"{WORKLOADS['coredns']}/coredns", reset, IgnoredResponse, patch=True
    )
    await rig.kubeadm.upgrade(HOST, "coredns", await rig.stage("1.30.3", "true"), 1)
    assert (await rig.spec("coredns"))["template"]["spec"]["nodeSelector"] == {"pool": "system"}
    assert list((rig.directory / "var/epoch.add-ons").iterdir()) == []


@pytest.mark.parametrize(
    ("output", "fails"),
    [
        ("Skipping upgrade of addons because control plane instances [cp-2] have not been", True),
        ("Skipping the addon/coredns phase. The addon is disabled.", False),
    ],
)
async def test_add_on_that_kubeadm_skips_fails_the_step(rig: Rig, output: str, fails: bool) -> None:
    await rig.populate()
    release = await rig.stage("1.37.0", f"echo '[upgrade/addon] {output}'")
    if fails:
        with pytest.raises(StepFailed, match="did not upgrade coredns"):
            await rig.kubeadm.upgrade(HOST, "coredns", release, 1)
    else:
        await rig.kubeadm.upgrade(HOST, "coredns", release, 1)


async def test_old_kube_proxy_pods_are_deleted_only_on_control_planes(rig: Rig) -> None:
    await rig.populate()
    pods = {"old": (HOST, "0"), "new": (HOST, "1"), "worker": ("worker-1", "0")}
    for name, (node, generation) in pods.items():
        labels = {"k8s-app": "kube-proxy", "pod-template-generation": generation}
        spec = {"nodeName": node, "containers": [{"name": "a", "image": "a"}]}
        await rig.put(f"{CORE}/pods", name, {"spec": spec}, labels=labels)
    await rig.kubeadm.upgrade(HOST, "kube-proxy", await rig.stage("1.37.0", "true"), 1)
    found = [pod["metadata"] for pod in await rig.client.list_all(f"{CORE}/pods", Json)]
    assert [pod["name"] for pod in found if "deletionTimestamp" in pod] == ["old"]


@pytest.mark.parametrize(("installed", "bound"), [("1.28.4", False), ("1.29.4", True)])
async def test_cluster_admins_are_bound_before_kubeadm_1_29_renews_certificates(
    rig: Rig, installed: str, bound: bool
) -> None:
    path = f"{BINDINGS}/kubeadm:cluster-admins"
    await rig.client.done("DELETE", path, None, 404)
    kubeadm = rig.directory / "sshd/sshd-bin/kubeadm"
    kubeadm.write_text(f"#!/bin/sh\necho v{installed}\n")
    kubeadm.chmod(0o755)
    await rig.kubeadm.renew(HOST, 1)
    assert (await rig.client.find(path, Json) is not None) == bound
