"""Upgrades and rolls back a release with the oldest supported Helm and a real kube-apiserver."""

from __future__ import annotations

import json
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import aclosing
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from typing import Any

import anyio
import pytest

from pawl.core.adapters.add_ons import LiveAddOns
from pawl.core.adapters.kube import KubeClient
from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.add_ons import AddOnConfig, with_version
from support.kube_apiserver import api_server
from support.third_party import conda_package

pytestmark = [pytest.mark.anyio, pytest.mark.conda]
ADD_ON = AddOnConfig(release="default/demo", chart="vendor/demo")
TEMPLATE = """
apiVersion: v1
kind: ConfigMap
metadata: {name: demo}
data: {{ toJson .Values }}
---
apiVersion: v1
kind: Service
metadata: {name: demo}
spec: {type: LoadBalancer, ports: [{port: 80}]}
"""
"""The Service never gets an address, so `helm upgrade --wait` runs until it is killed."""


@pytest.fixture
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Serve two versions of a chart, and install the first with one custom value."""

    def helm(*words: str) -> None:
        subprocess.run(["helm", *words], cwd=charts, check=True)

    monkeypatch.setenv("PATH", str(conda_package("kubernetes-helm", "3.14.4") / "bin"), os.pathsep)
    for name in ("HELM_CONFIG_HOME", "HELM_CACHE_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"):
        monkeypatch.setenv(name, str(tmp_path / "helm"))
    charts = tmp_path / "charts"
    (charts / "demo/templates").mkdir(parents=True)
    (charts / "demo/templates/demo.yaml").write_text(TEMPLATE)
    for minor, default in enumerate(("old", "new")):
        chart = {"apiVersion": "v2", "name": "demo", "kubeVersion": ">= 1.21.0-0"}
        chart |= {"version": f"4.{minor}.0", "appVersion": f"v1.{minor}.0"}
        (charts / "demo/Chart.yaml").write_text(json.dumps(chart))
        (charts / "demo/values.yaml").write_text(f"custom: {default}\ndefault: {default}")
        helm("package", "demo")
    helm("repo", "index", ".")
    handler = partial(SimpleHTTPRequestHandler, directory=str(charts))
    with HTTPServer(("127.0.0.1", 0), handler) as server, api_server(tmp_path) as api:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        helm("repo", "add", "vendor", f"http://127.0.0.1:{server.server_port}")
        options = ("--version=4.0.0", "--set=custom=mine", f"--kubeconfig={api.kubeconfig}")
        helm("install", "demo", ADD_ON.chart, *options)
        yield api.kubeconfig
        server.shutdown()


async def test_release_keeps_its_values_through_upgrade_rollback_and_a_killed_helm(
    kubeconfig: Path, tmp_path: Path
) -> None:
    async def observe() -> tuple[str, ...]:
        found = await port.read(ADD_ON.workload)
        assert found
        assert found.helm
        stored = await client.get("/api/v1/namespaces/default/configmaps/demo", dict[str, Any])
        return found.helm.version, found.helm.status, *stored["data"].values()

    old, new = ("1.0.0", "deployed", "mine", "old"), ("1.1.0", "deployed", "mine", "new")
    async with aclosing(KubeClient(kubeconfig, "", 60.0)) as client:
        port = LiveAddOns(
            client,
            directory=tmp_path,
            kubeconfig=kubeconfig,
            log=tmp_path / "log",
            configured=[ADD_ON],
        )
        assert await port.charts(ADD_ON, "1.0.0") == [("1.0.0", "4.0.0"), ("1.1.0", "4.1.0")]
        assert (await port.chart_metadata(ADD_ON, "4.1.0"))["kubeVersion"] == ">= 1.21.0-0"
        await port.install(ADD_ON, "4.1.0", dry_run=True)
        assert await observe() == old
        await port.install(ADD_ON, "4.1.0")
        assert await observe() == new
        await port.install(ADD_ON, "4.0.0")
        assert await observe() == old

        argv = [*with_version(ADD_ON.command, "4.1.0"), "--wait", f"--kubeconfig={kubeconfig}"]
        async with await anyio.open_process(argv) as process:
            while await observe() != ("1.1.0", "pending-upgrade", "mine", "new"):
                assert process.returncode is None
                await anyio.sleep(0.2)
            process.kill()
        with pytest.raises(StepFailed):
            await port.install(ADD_ON, "4.1.0")
        await port.unlock(ADD_ON)
        await port.install(ADD_ON, "4.1.0")
        assert await observe() == new
