"""Run real kubeadm binaries through sshd, against a real API server."""

import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import yaml

from pawl.core.adapters.hosts import HostReader
from pawl.core.adapters.kube.kubeadm_config import for_listing_images
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBE_PROXY, KUBEADM_ADD_ONS
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from support.kube_apiserver import Api, api_server
from support.kubeadm_node import (
    CORE,
    HOST,
    SOCKET,
    Json,
    Node,
    kubeadm_node,
    path_of,
    upgrade_steps,
)
from support.sshd import SSHD
from support.versions import NEW, OLD

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
COREDNS = "kube-system/Deployment/coredns"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def rig(api: Api, tmp_path: Path) -> AsyncIterator[Node]:
    async with kubeadm_node(api, tmp_path) as node:
        yield node


@pytest.mark.conda
@pytest.mark.parametrize(
    ("old", "new", "coredns"),
    [
        ("1.24.3", "1.24.3", "k8s.gcr.io/coredns/coredns:v1.8.6"),
        ("1.24.3", "1.25.3", "registry.k8s.io/coredns/coredns:v1.9.3"),
        ("1.30.3", "1.31.4", "registry.k8s.io/coredns/coredns:v1.11.3"),
    ],
)
async def test_kubeadm_without_upgrade_phases_keeps_every_setting(
    rig: Node, old: str, new: str, coredns: str
) -> None:
    await rig.init(old)
    await rig.stage(new)
    settings = {"nodeSelector": {"pool": "system"}, "tolerations": [{"operator": "Exists"}]}
    for workload in KUBEADM_ADD_ONS:
        await rig.patch(workload, {"spec": {"template": {"spec": settings}}})
    kubeconfig = {"kubeconfig.conf": "server: https://127.0.0.1:6443\n"}
    await rig.patch("kube-system/ConfigMap/kube-proxy", {"data": kubeconfig})
    kube = ApiKube(rig.client)
    assert coredns in await rig.kubeadm.list_images(HOST, new, await kube.kubeadm_config())
    assert not any(update.conflicts for update in await rig.preview(new, *upgrade_steps(new)))

    await rig.upgrade(new)

    stored = yaml.safe_load(await kube.kubeadm_config())
    assert stored["kubernetesVersion"] == f"v{new}"
    assert stored["apiVersion"].endswith("v1beta4" if new == "1.31.4" else "v1beta3")
    assert "maxPods: 111" in (await rig.data("kubelet-config"))["kubelet"]
    assert "maxPods: 99" in (rig.directory / "lib/kubelet/config.yaml").read_text()
    left = (rig.directory / "lib/kubelet/kubeadm-flags.env").read_text()
    assert ("--container-runtime" in left) == (new < "1.26")
    assert kubeconfig.items() <= (await rig.data("kube-proxy")).items()
    registry = coredns.partition("/")[0]
    for workload, image in ((COREDNS, coredns), (KUBE_PROXY, f"{registry}/kube-proxy:v{new}")):
        pod = (await rig.get(workload))["spec"]["template"]["spec"]
        assert pod["containers"][0]["image"] == image
        assert pod["tolerations"] == settings["tolerations"]
        assert pod["nodeSelector"]["pool"] == "system"
    assert (await rig.get(KUBE_PROXY))["spec"]["minReadySeconds"] == 10
    node = await rig.client.get(f"/api/v1/nodes/{HOST}", Json)
    assert SOCKET.items() <= node["metadata"]["annotations"].items()
    assert not await rig.client.list_all(f"{CORE}/secrets", Json), "no bootstrap token"


@pytest.mark.parametrize("version", [OLD, NEW])
async def test_images_are_listed_before_the_configuration_is_converted(
    rig: Node, version: str
) -> None:
    await rig.stage(version)
    config = "apiVersion: kubeadm.k8s.io/v1beta2\nkind: ClusterConfiguration\n"
    config += "imageRepository: mirror.example\n"
    listed = await rig.kubeadm.list_images(HOST, version, config)
    assert f"mirror.example/kube-proxy:v{version}" in listed


@pytest.mark.parametrize("version", [pytest.param("1.30.3", marks=pytest.mark.conda), NEW])
async def test_recorded_etcd_tag_survives_kubeadm(rig: Node, version: str, tmp_path: Path) -> None:
    await rig.init(version)
    kube = ApiKube(rig.client)
    await kube.set_etcd_tag("3.6.14-0", is_recorded=True)
    config = tmp_path / "config.yaml"
    edited = await kube.kubeadm_config()
    config.write_text(
        for_listing_images(edited.replace("clusterName: kubernetes", "clusterName: shop"), version)
    )
    kubeadm = f"{tmp_path}/opt/kubelet/{version}/kubeadm"
    upload = [kubeadm, "init", "phase", "upload-config", "kubeadm", f"--config={config}"]
    await rig.hosts.run(HOST, [*upload, "--kubeconfig=/etc/kubernetes/admin.conf"])
    assert await kube.kubeadm_config() != edited, "kubeadm has rewritten the ConfigMap"
    state = await kube.kubeadm_state()
    assert (state.etcd_tag, state.is_etcd_tag_recorded) == ("3.6.14-0", True)
    await kube.set_etcd_tag("", is_recorded=False)
    assert "imageTag" not in await kube.kubeadm_config()
    assert "pawl.dev" not in str(await rig.client.get(f"{CORE}/configmaps/kubeadm-config", Json))


async def test_package_source_is_found_and_changed_on_a_host(rig: Node) -> None:
    path = "/etc/apt/sources.list.d/kubernetes.list"
    line = "deb https://user:hunter2@pkgs.k8s.io/core:/stable:/v{}/deb/ /\n"
    await rig.hosts.write_file(HOST, path, None, line.format("1.33"), 1)
    layout = LayoutConfig(kind="kubeadm", root=f"{rig.directory}/opt")
    reader = HostReader(rig.hosts.connections, layout, "/var/lib/etcd", 60.0)
    host = await reader.read(HostConfig(name=HOST, address="127.0.0.1", roles=("worker",)))
    assert host.package_sources == {path: ("1.33",)}
    assert "hunter2" not in repr(host)
    await rig.kubeadm.set_package_minor(HOST, path, "1.33", "1.34", 1)
    assert await rig.hosts.read_file(HOST, path) == line.format("1.34")


async def test_missing_kubelet_config_map_is_not_replaced_with_defaults(rig: Node) -> None:
    await rig.init(OLD)
    await rig.client.done("DELETE", f"{CORE}/configmaps/kubelet-config", None)
    with pytest.raises(StepFailed, match="kubelet-config is missing"):
        await rig.preview(OLD, *upgrade_steps(OLD))


@pytest.mark.conda
@pytest.mark.parametrize(("source", "is_bound"), [("1.28.4", True), ("1.29.4", False)])
async def test_cluster_admins_are_bound_if_the_upgrade_skips_kubeadm_1_29(
    rig: Node, source: str, is_bound: bool
) -> None:
    await rig.init("1.30.3")
    binding = "ClusterRoleBinding/kubeadm:cluster-admins"
    await rig.client.done("DELETE", path_of(binding), None, 404)
    await ApiKube(rig.client).set_kubeadm_version(source, lower=True)
    await rig.upgrade("1.30.3")
    assert (binding in await rig.objects()) == is_bound


async def test_old_kube_proxy_pods_are_deleted_only_on_control_planes(rig: Node) -> None:
    await rig.init(OLD)
    pods = {"old": (HOST, "0"), "new": (HOST, "1"), "worker": ("worker-1", "0")}
    for name, (node, generation) in pods.items():
        labels = {"k8s-app": "kube-proxy", "pod-template-generation": generation}
        spec = {"nodeName": node, "containers": [{"name": "a", "image": "a"}]}
        await rig.put(f"{CORE}/pods", name, {"spec": spec}, labels=labels)
    await rig.kubeadm.upgrade(
        HOST, "kube-proxy", rig.staged[OLD], 1, ObjectUpdate(version=OLD, before={}, after={})
    )
    found = [pod["metadata"] for pod in await rig.client.list_all(f"{CORE}/pods", Json)]
    assert [pod["name"] for pod in found if "deletionTimestamp" in pod] == ["old"]
