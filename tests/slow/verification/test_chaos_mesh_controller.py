"""`pawl verify pack` with the real Chaos Mesh controller and a real API server.

The controller injects these faults through the API alone, so no kubelet or chaos-daemon runs.
"""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from lab.sources.operators import CHAOS_MESH
from support.binaries import binaries
from support.kube_apiserver import Api, api_server, install_crds
from support.pki import Authority
from support.ports import free_ports
from support.third_party import chaos_controller_manager, go_module_directory
from support.versions import OLD

pytestmark = pytest.mark.full

IMAGE, FAULTY_IMAGE = "registry.example/web", "registry.example/pause"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    binary, directory = chaos_controller_manager(), tmp_path_factory.mktemp("controller")
    Authority(directory).issue("tls")
    with api_server(tmp_path_factory.mktemp("api")) as server:
        install_crds(server, *go_module_directory(*CHAOS_MESH, "config/crd/bases").glob("*.yaml"))
        webhook_port, metrics_port = free_ports(2)
        environment = os.environ | {
            "KUBECONFIG": str(server.kubeconfig),
            "CERTS_DIR": str(directory),
            "POD_FAILURE_PAUSE_IMAGE": FAULTY_IMAGE,
            **{"WEBHOOK_HOST": "127.0.0.1", "WEBHOOK_PORT": str(webhook_port)},
            **{"METRICS_HOST": "127.0.0.1", "METRICS_PORT": str(metrics_port)},
        }
        with (
            (directory / "log").open("wb") as log,
            subprocess.Popen([binary], env=environment, stdout=log, stderr=log) as controller,
        ):
            yield server
            controller.kill()


class Shop:
    """Two pods with the label `app=web`, and a pack with one experiment on them."""

    def __init__(self, api: Api, directory: Path) -> None:
        self._api, self._directory = api, directory
        kubectl = binaries("kubectl", OLD, directory / "bin") / "kubectl"
        self._kubectl = [str(kubectl), f"--kubeconfig={api.kubeconfig}"]
        self._list_images = ["get", "pods", "-o=jsonpath={.items[*].spec.containers[*].image}"]

    def kubectl(self, *arguments: str) -> list[str]:
        return subprocess.check_output([*self._kubectl, *arguments], text=True).split()

    def images(self) -> list[str]:
        return self.kubectl(*self._list_images)

    def verify(self, action: str, mode: str, exit_code: int) -> tuple[int, list[str]]:
        """Return pawl's exit code, and the images of the pods while the check's command ran."""
        seen = self._directory / "seen"
        script = f"{shlex.join([*self._kubectl, *self._list_images])} >{seen}; exit {exit_code}"
        check = {"name": "f", "chaos_mesh": "fault.yaml", "seconds": 3, "run": ["sh", "-c", script]}
        selector = {"namespaces": ["default"], "labelSelectors": {"app": "web"}}
        spec = {"action": action, "mode": mode, "selector": selector}
        access = {"endpoint": self._api.url, "kubeconfig": str(self._api.kubeconfig)}
        for name, content in (
            ("pawl", {"cluster": "shop", "api": access}),
            ("pack", {"pack": "shop", "checks": [check]}),
            ("fault", {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "PodChaos", "spec": spec}),
        ):
            (self._directory / f"{name}.yaml").write_text(yaml.safe_dump(content))
        command = [sys.executable, "-m", "pawl", "verify", "pack", "pack.yaml"]
        code = subprocess.call(command, cwd=self._directory)
        return code, seen.read_text().split()


@pytest.fixture
def shop(api: Api, tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(api, tmp_path)
    for name in ("web-1", "web-2"):
        shop.kubectl("run", name, f"--image={IMAGE}", "--labels=app=web")
    yield shop
    shop.kubectl("delete", "pods", "--all")
    assert shop.kubectl("get", "podchaos", "-o=name") == []


@pytest.mark.parametrize("exit_code", [0, 1])
def test_pods_fail_during_the_command_and_recover_afterward(shop: Shop, exit_code: int) -> None:
    assert shop.verify("pod-failure", "all", exit_code) == (exit_code, [FAULTY_IMAGE] * 2)
    assert shop.images() == [IMAGE] * 2


def test_one_shot_fault_is_injected_once(shop: Shop) -> None:
    assert shop.verify("pod-kill", "one", 0) == (0, [IMAGE])
    assert shop.images() == [IMAGE]
