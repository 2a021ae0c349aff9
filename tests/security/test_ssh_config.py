"""No OpenSSH user configuration lets a host use the agent or run commands on the runner."""

from contextlib import chdir, suppress
from pathlib import Path

import asyncssh
import pytest

from pawl.core.adapters.hosts.login import Logins
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig


async def log_in(ssh: SshConfig, name: str, address: str) -> asyncssh.SSHClientConnection:
    return await Logins(ssh).open(HostConfig(name=name, address=address, roles=()))


@pytest.mark.anyio
async def test_agent_is_never_forwarded(tmp_path: Path) -> None:
    for name in ("host", "client"):
        key = asyncssh.generate_private_key("ssh-ed25519")
        key.write_private_key(tmp_path / name)
        key.write_public_key(tmp_path / f"{name}.pub")
    agent_paths: list[str | None] = []

    def serve(process: asyncssh.SSHServerProcess[str]) -> None:
        agent_paths.append(process.channel.get_agent_path())
        process.exit(0)

    server = await asyncssh.listen(
        "127.0.0.1",
        0,
        server_host_keys=[str(tmp_path / "host")],
        authorized_client_keys=str(tmp_path / "client.pub"),
        process_factory=serve,
    )
    port = server.get_port()
    (tmp_path / "known").write_text(f"[127.0.0.1]:{port} {(tmp_path / 'host.pub').read_text()}")
    (tmp_path / "config").write_text(f"ForwardAgent yes\nIdentityAgent {tmp_path}/agent\n")
    ssh = SshConfig(
        port=port,
        key=str(tmp_path / "client"),
        known_hosts=str(tmp_path / "known"),
        config=str(tmp_path / "config"),
    )
    async with server, await log_in(ssh, "w-1", "127.0.0.1") as connection:
        await connection.run("true")
    assert agent_paths == [None]


@pytest.mark.anyio
@pytest.mark.parametrize(
    "line", ['ProxyCommand sh -c "echo %h >seen"', 'Match exec "echo %h >seen"']
)
@pytest.mark.parametrize(
    ("address", "files"),
    [
        ("w_1.example", {"seen"}),
        ("fd00::1", {"seen"}),
        ("$(touch${IFS}ran)", set()),
        ("a;>ran", set()),
        ("fd00::1%`>ran`", set()),
        ("-oProxyCommand=x", set()),
    ],
)
async def test_address_is_never_executed_as_a_command(
    address: str, files: set[str], line: str, tmp_path: Path
) -> None:
    """Each kubelet reports its own node address, and the API accepts any text. The AWS Session
    Manager configuration passes the address to `sh -c`."""
    (tmp_path / "config").write_text(f"{line}\nHost *\nProxyCommand true\n")
    ssh = SshConfig(known_hosts=str(tmp_path / "known"), config=str(tmp_path / "config"))
    with chdir(tmp_path), suppress(Unreachable, OSError, asyncssh.Error):
        await log_in(ssh, "w-1", address)
    assert {file.name for file in tmp_path.iterdir()} == {"config", *files}
