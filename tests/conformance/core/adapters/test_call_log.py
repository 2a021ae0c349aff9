"""The debug log and component logs, with a real sshd and an HTTPS server."""

import os
import re
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.apiserver import read_api_server
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.output.logs import log_to_file
from support.fake_api_server import fake_api
from support.sshd import SSHD, sshd

pytestmark = pytest.mark.anyio
HOST = HostConfig(name="cp-1", address="127.0.0.1", roles=("control-plane",))
SECRET = "s3cr3tvalue"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    if not Path(SSHD).exists() or os.geteuid() != 0:
        pytest.skip("needs sshd and root")
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


@pytest.fixture
async def hosts(server: SshConfig, tmp_path: Path) -> AsyncIterator[SshHosts]:
    connections = Connections(server, Inventory([HOST]))
    layout = LayoutConfig(kind="kubeadm", epoch_file=str(tmp_path / "host" / "epoch"))
    yield SshHosts(connections, layout, TimeoutConfig(), pod_logs=str(tmp_path))
    await connections.aclose()


async def test_ssh_commands_are_logged_without_secrets(hosts: SshHosts, tmp_path: Path) -> None:
    file, connections = str(tmp_path / "flags"), hosts.connections
    hostile = ["sh", "-c", r'printf "$1\n2026-forged\033[2J" >&2; exit 3', "sh", f"token={SECRET}"]
    with log_to_file(tmp_path, "run") as path:
        await hosts.write_file("cp-1", file, None, SECRET, 1)
        assert await hosts.read_file("cp-1", file) == SECRET
        await connections.run("cp-1", hostile, timeout=60)
        await connections.query("cp-1", ["env", f"DB_PASSWORD=a {SECRET}", "false"], timeout=60)
        with pytest.raises(Unreachable):
            await connections.run("cp-1", ["sleep", "5"], timeout=0.1)
    text = path.read_text()
    assert SECRET not in text
    assert "\x1b" not in text
    for expected in (
        "cp-1: /bin/sh script:ssh.INSTALL .* -> exit 0",
        f"cp-1: /bin/sh .*/guard-.* write {file} absent .* -> exit 0",
        f"cp-1: /bin/sh script:ssh._READ {file} -> exit 0",
        "-> exit 3, stderr: .*2026-forged.*",
        "cp-1: env .* false -> exit 1",
        "cp-1: sleep 5 -> Unreachable .*",
    ):
        assert re.search(rf"{expected} \(\d+\.\d+ s\)\n", text), text
    assert all(re.match(r"\d{4}-\d\d-\d\dT", line) for line in text.splitlines())


async def test_api_writes_are_logged_without_bodies_or_tokens(tmp_path: Path) -> None:
    secrets, body = "/api/v1/namespaces/a/secrets", {"kind": "Secret", "x": SECRET}
    async with fake_api(tmp_path, {secrets: (201, body)}, user={"token": SECRET}) as (api, config):
        client = KubeClient(config, "", 60)
        with log_to_file(tmp_path, "run") as path:
            await client.send("POST", secrets, body, dict[str, Any])
            await client.raw(secrets)
            await client.find("/missing", dict[str, Any])
        await client.aclose()
    write, failed_read = path.read_text().splitlines()
    assert f"POST https://127.0.0.1:{api.port}{secrets} -> HTTP 201 (" in write
    assert "/missing -> HTTP 404 (" in failed_read
    assert SECRET not in write + failed_read


@pytest.mark.parametrize(("readyz", "expected"), [(403, "it is starting"), (200, "forbidden")])
async def test_starting_api_server_is_not_reported_as_forbidden(
    tmp_path: Path, readyz: int, expected: str
) -> None:
    denial = {"message": 'forbidden: User "kubernetes-admin" cannot get path "/version"'}
    routes: dict[str, Any] = {"/version": (403, denial), "/readyz": (readyz, b"")}
    async with fake_api(tmp_path, routes) as (api, config):
        client = KubeClient(config, "", 60)
        _, (unread,) = await read_api_server(client, HOST, api.port, load=False)
        await client.aclose()
    assert expected in unread.why
    assert ("forbidden" in unread.why) == (readyz == 200)


async def test_static_pod_log_is_read_from_its_newest_pod(hosts: SshHosts, tmp_path: Path) -> None:
    assert await hosts.component_log("cp-1", "etcd") == ""
    logs = ["cp-1_old/etcd/7", *(f"cp-1_new/etcd/{n}" for n in (8, 9, 10)), "cp-10_x/etcd/0"]
    for age, name in enumerate(logs):
        file = tmp_path / f"kube-system_etcd-{name}.log"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"2026-01-01T00:00:00.1Z stderr F {name}\n")
        os.utime(file, (age, age))
    assert await hosts.component_log("cp-1", "etcd") == "cp-1_new/etcd/9\ncp-1_new/etcd/10\n"


async def test_unit_log_is_read_from_journald(hosts: SshHosts, server: SshConfig) -> None:
    journalctl = Path(server.key).parent / "sshd-bin" / "journalctl"
    journalctl.write_text('#!/bin/sh\necho "$@"\n')
    journalctl.chmod(0o755)
    assert "--unit=kubelet.service\n" in await hosts.component_log("cp-1", "kubelet")
