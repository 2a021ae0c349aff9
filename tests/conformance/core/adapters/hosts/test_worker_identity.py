"""pawl runs no command on a host that does not confirm the identity of a worker from the API."""

import os
import socket
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import ApiWorker
from support.sshd import MOUNT_POINT, SSHD, Systemd, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]


@pytest.fixture
def ssh(tmp_path: Path) -> Iterator[SshConfig]:
    with sshd(tmp_path) as config:
        yield config


def local_worker(**changes: object) -> ApiWorker:
    """Return a worker that describes the machine on which the tests run."""
    files = (Path("/etc/machine-id"), Path("/var/lib/dbus/machine-id"))
    worker = ApiWorker(
        name=socket.gethostname().lower(),
        address="127.0.0.1",
        roles=("worker",),
        machine_id=next((f.read_text().strip() for f in files if f.exists()), ""),
        is_ambiguous=False,
        identity_files=("kubelet.service", "etcd.service", f"{MOUNT_POINT}/kube-apiserver.yaml"),
    )
    return replace(worker, **changes)


async def touch(ssh: SshConfig, worker: ApiWorker) -> None:
    inventory = Inventory(())
    inventory.set_api_hosts([worker])
    connections = Connections(ssh, inventory)
    try:
        await connections.run(worker.name, ["touch", f"{MOUNT_POINT}/changed"], timeout=60.0)
    finally:
        await connections.aclose()


@pytest.mark.parametrize("changes", [{}, {"name": "renamed"}])
async def test_host_that_confirms_the_nodes_identity_is_used(
    ssh: SshConfig, tmp_path: Path, changes: dict[str, str]
) -> None:
    (tmp_path / "kubelet.env").write_text('ARGS="--v=2 --hostname-override=renamed --x=1"\n')
    Systemd(ssh).define("kubelet", tmp_path / "kubelet.env", "$ARGS")
    await touch(ssh, local_worker(**changes))
    assert (tmp_path / "changed").exists()


@pytest.mark.parametrize(
    ("changes", "file", "error"),
    [
        ({"name": "evil"}, "", "neither its hostname"),
        ({"machine_id": "another"}, "", "machine ID differs"),
        ({}, "kube-apiserver.yaml", "runs an API server or etcd"),
        ({}, "known_hosts", "is not trusted"),
    ],
)
async def test_no_command_runs_on_a_host_that_is_not_the_node(
    ssh: SshConfig, tmp_path: Path, changes: dict[str, str], file: str, error: str
) -> None:
    (tmp_path / (file or "unrelated")).write_text("# empty\n")
    with pytest.raises(Unreachable, match=error):
        await touch(ssh, local_worker(**changes))
    assert not (tmp_path / "changed").exists()


async def test_host_with_an_etcd_unit_is_not_a_worker(ssh: SshConfig) -> None:
    Systemd(ssh).set_state("running", etcd="active")
    with pytest.raises(Unreachable, match="runs an API server or etcd"):
        await touch(ssh, local_worker())


@pytest.mark.parametrize("change", ["address", "machine_id"])
async def test_worker_is_verified_again_when_its_node_changes(ssh: SshConfig, change: str) -> None:
    inventory, worker = Inventory(()), local_worker()
    inventory.set_api_hosts([worker])
    async with aclosing(Connections(ssh, inventory)) as connections:
        assert not await connections.access_errors([worker.name], 60.0)
        inventory.set_api_hosts([local_worker(**{change: "127.0.0.66"})])
        assert await connections.access_errors([worker.name], 60.0)
        assert inventory.verified == {worker.name: "127.0.0.1"}
        inventory.set_api_hosts([worker])
        assert not await connections.access_errors([worker.name], 60.0)


async def test_worker_behind_an_alias_cannot_confirm_its_own_address(
    ssh: SshConfig, tmp_path: Path
) -> None:
    inventory, worker = Inventory(()), local_worker(name="renamed", address="127.0.0.66")
    inventory.set_api_hosts([worker])
    (tmp_path / "kubelet.env").write_text('ARGS="--hostname-override=renamed"\n')
    Systemd(ssh).define("kubelet", tmp_path / "kubelet.env", "$ARGS")
    (tmp_path / "sshd-bin/hostname").write_text("#!/bin/sh\necho 127.0.0.66\n")
    (tmp_path / "sshd-bin/hostname").chmod(0o755)
    (tmp_path / "aliases").write_text("Host renamed\nHostName 127.0.0.1\n")
    ssh = replace(ssh, config=str(tmp_path / "aliases"))
    async with aclosing(Connections(ssh, inventory)) as connections:
        assert not await connections.access_errors([worker.name], 60.0)
    assert inventory.verified == {"renamed": "renamed"}
