"""The kubelet's API endpoint is read from the kubeconfig that its flags refer to."""

import os
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.hosts import Connections, HostReader, Inventory
from pawl.core.model.settings.layout import BinaryConfig, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from support.sshd import SSHD, Systemd, sshd

pytestmark = pytest.mark.skipif(
    not Path(SSHD).exists() or os.geteuid() != 0, reason="needs sshd, and root for its logins"
)
YAML = "clusters:\n- cluster:\n    server: https://localhost:6443\n  name: a\n"
JSON = '{"clusters": [{"name": "a", "cluster": {\n "server": "https://10.0.0.1:6443",\n "x": 1}}]}'


def test_api_endpoint_is_read_from_the_kubelet_kubeconfig(tmp_path: Path) -> None:
    flags, kubeconfig = tmp_path / "kubelet.env", tmp_path / "kubelet.conf"
    flags.write_text(
        f'# KUBELET_ARGS="--kubeconfig={tmp_path}/old.conf --tls-cert-file={tmp_path}/old.crt"\n'
        'KUBELET_ARGS="--bootstrap-kubeconfig=/nowhere \\\n'
        f'--root-dir=/nowhere \\\n--kubeconfig={kubeconfig}\\\n\t--v=2 \\\n "\n'
    )
    binary_config = BinaryConfig(file="/nowhere/kubelet")
    layout = LayoutConfig(
        kind="kubeadm", binaries={"kubelet": binary_config}, epoch_file=f"{tmp_path}/epoch"
    )
    host = HostConfig(name="h1", address="127.0.0.1", roles=("worker",))

    async def run() -> None:
        with sshd(tmp_path) as ssh:
            Systemd(ssh).set_state("running", kubelet="active")
            Systemd(ssh).define("kubelet", flags, "$KUBELET_ARGS")
            connections = Connections(ssh, Inventory([host]))
            reader = HostReader(connections, layout, "/nonexistent", 30.0)
            try:
                for text, server in (
                    (YAML, "https://localhost:6443"),
                    (JSON, "https://10.0.0.1:6443"),
                ):
                    kubeconfig.write_text(text)
                    facts = await reader.read(host)
                    assert facts.api_server_urls == {"kubelet": server}
                    assert facts.missing == {}
                    kubeconfig.write_text("")
                    assert (
                        await reader.read(host, facts)
                    ).api_server_urls == facts.api_server_urls, "the endpoint is cached"
                kubeconfig.unlink()
                facts = await reader.read(host)
                assert facts.missing == {str(kubeconfig): "kubelet"}
                kubeconfig.write_text(YAML)
                assert (await reader.read(host, facts)).missing == {}, "the file exists again"
            finally:
                await connections.aclose()

    anyio.run(run)
