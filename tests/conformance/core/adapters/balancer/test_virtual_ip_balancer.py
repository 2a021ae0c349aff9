"""A virtual IP address that a static pod such as kube-vip manages.

Draining removes the manifest and enabling restores it. tests/lab tests a real keepalived.
"""

import os
import socket
import subprocess
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.balancer import VirtualIpBalancer
from pawl.core.adapters.balancer.virtual_ip import STATUS_SCRIPT
from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import OutOfServiceRecord
from support.sshd import SSHD, sshd

pytestmark = pytest.mark.skipif(
    not Path(SSHD).exists() or os.geteuid() != 0, reason="needs sshd, and root for its logins"
)


def test_drain_saves_the_manifest_and_enable_restores_it(tmp_path: Path) -> None:
    manifest = tmp_path / "manifests" / "kube-vip.yaml"
    manifest.parent.mkdir()
    manifest.write_text("kind: Pod\n")
    manifest.chmod(0o600)
    epoch = tmp_path / "var" / "epoch"

    async def run() -> None:
        with sshd(tmp_path, ("127.0.0.1", "127.0.0.2")) as ssh:
            control_planes = [
                HostConfig(name=f"cp-{n}", address=f"127.0.0.{n}", roles=("control-plane",))
                for n in (1, 2)
            ]
            connections = Connections(ssh, Inventory(control_planes))
            guard = SshHosts(connections, LayoutConfig(epoch_file=str(epoch)), TimeoutConfig())
            # Both hosts are loopback addresses, so the other host has the address at once.
            config = LoadBalancerConfig(
                kind="virtual-ip", address="127.0.0.1", vip_service=str(manifest)
            )
            balancer = VirtualIpBalancer(config, guard, lambda: control_planes, 6443)
            try:
                for _ in range(2):
                    await balancer.drain("cp-1", 5)
                    assert not manifest.exists()
                    assert [m.admin for m in await balancer.members()] == ["drain"] * 2
                record = Path(f"{epoch}.drained", "cp-1")
                by, _, vip_service = record.read_text().splitlines()
                record.write_text(f"{by}\nanother boot\n{vip_service}\n")
                left = OutOfServiceRecord(what="drained", name="cp-1", epoch=5)
                assert await guard.claim("cp-1", 6) == (left,), "a reboot does not restore it"
                for _ in range(2):
                    await balancer.enable("cp-1", 6)
                    assert manifest.read_text() == "kind: Pod\n"
                    assert manifest.stat().st_mode & 0o777 == 0o600
                assert await guard.claim("cp-1", 6) == ()
            finally:
                await connections.aclose()

    anyio.run(run)


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_connections_to_the_virtual_ip_are_counted(address: str) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        server = socket.create_server((address, 0), family=family)
    except OSError:
        pytest.skip("this machine has no IPv6")
    port = server.getsockname()[1]
    with server, socket.create_connection((address, port)):
        argv = ["sh", "-c", STATUS_SCRIPT, "sh", address, str(port), "/nonexistent"]
        result = subprocess.run(argv, capture_output=True, text=True, check=True)
    assert result.stdout.split() == ["holds", "session"]
