"""Logging in to a real sshd with a key, an agent, a jump host or the OpenSSH configuration."""

import asyncio
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import asyncssh
import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.login import NotTrusted
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from support.slow_link import SlowLink
from support.sshd import SSHD, keygen, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), ("127.0.0.1", "127.0.0.2"), user="ops") as config:
        yield config


async def whoami(ssh: SshConfig, host: HostConfig = H1) -> str:
    """Log in with these settings and return the user that pawl's commands run as."""
    connections = Connections(ssh, Inventory([host]))
    try:
        return (await connections.run(host.name, ["id", "-un"], timeout=20)).out.strip()
    finally:
        await connections.aclose()


async def test_login_through_a_jump_host(server: SshConfig) -> None:
    jump = f"root@127.0.0.2:{server.port}"
    assert await whoami(replace(server, jump=jump)) == "root"
    with pytest.raises(Unreachable, match="the jump host"):
        await whoami(replace(server, jump="127.0.0.2:1"))


async def test_login_has_its_own_timeout(server: SshConfig) -> None:
    """A host that accepts connections but never responds must not use up a long command timeout."""
    with socket.create_server(("127.0.0.1", 0)) as silent:  # The kernel accepts the connection.
        ssh = replace(server, port=silent.getsockname()[1])
        connections = Connections(ssh, Inventory([H1]), timeouts=TimeoutConfig(ssh=2))
        async with asyncio.timeout(30):
            with pytest.raises(Unreachable, match=r"login timed out after .*timeouts\.ssh"):
                await connections.run("h1", ["true"], timeout=300)


async def test_jump_host_key_is_verified(server: SshConfig, tmp_path: Path) -> None:
    own = [line for line in Path(server.known_hosts).read_text().splitlines() if "0.0.1]" in line]
    (tmp_path / "known").write_text("\n".join(own) + "\n")
    ssh = replace(server, known_hosts=str(tmp_path / "known"), jump=f"127.0.0.2:{server.port}")
    with pytest.raises(NotTrusted, match="the host key of the jump host"):
        await whoami(ssh)


@pytest.mark.parametrize("text", ["", None, "[127.0.0.1]:{port} {other}\n"])
async def test_unknown_host_key_is_rejected(
    server: SshConfig, tmp_path: Path, text: str | None
) -> None:
    """None means that the known_hosts file does not exist, as on a new workstation."""
    other = (Path(server.key).with_suffix(".pub")).read_text().strip()
    if text is not None:
        (tmp_path / "known").write_text(text.format(port=server.port, other=other))
    with pytest.raises(NotTrusted) as caught:
        await whoami(replace(server, known_hosts=str(tmp_path / "known")))
    key = Path(server.key).parent / "host.pub"
    fingerprint = subprocess.run(
        ["ssh-keygen", "-lf", key], capture_output=True, text=True, check=True
    )
    assert caught.value.shown.split()[1] in fingerprint.stdout
    assert caught.value.other == bool(text)


async def test_login_with_an_agent_or_the_openssh_configuration(
    server: SshConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "config").write_text(f"Host 127.*\n  IdentityFile {server.key}\n")
    assert await whoami(replace(server, key="", config=str(tmp_path / "config"))) == "root"
    socket = Path("/dev/shm") / f"agent-{os.getpid()}"
    with subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.DEVNULL) as agent:
        while not socket.exists():
            assert agent.poll() is None
        monkeypatch.setenv("SSH_AUTH_SOCK", str(socket))
        subprocess.run(["ssh-add", "-q", server.key], check=True)
        try:
            assert await whoami(replace(server, key="")) == "root"
        finally:
            agent.terminate()


async def test_next_key_is_offered_when_the_host_rejects_ed25519(tmp_path: Path) -> None:
    """Hosts in FIPS mode reject Ed25519 keys."""
    accepted = "PubkeyAcceptedAlgorithms ecdsa-sha2-nistp256,rsa-sha2-512\n"
    (mine := tmp_path / "ssh").mkdir()
    (host := tmp_path / "host").mkdir()
    with sshd(host, more=accepted) as config:
        authorized = host / "authorized"
        for kind in ("ed25519", "ecdsa"):
            keygen(mine / f"id_{kind}", kind)
            authorized.write_text(authorized.read_text() + (mine / f"id_{kind}.pub").read_text())
        ssh = replace(config, key=str(mine / "id_ed25519"))
        assert await whoami(ssh) == "root"
        (mine / "id_ecdsa").unlink()
        with pytest.raises(
            Unreachable, match="not accept ed25519 keys, only ecdsa and rsa"
        ) as caught:
            await whoami(ssh)
        assert "ssh-keygen -t ecdsa" in str(caught.value)


async def test_error_lists_the_key_types_that_the_host_advertises(tmp_path: Path) -> None:
    """sshd advertises its accepted key types since 9.6."""
    for name, kind in (("host", "ecdsa"), ("client", "ed25519")):
        keygen(tmp_path / name, kind)
    server = await asyncssh.listen(
        "127.0.0.1",
        0,
        server_host_keys=[str(tmp_path / "host")],
        authorized_client_keys=str(tmp_path / "host.pub"),
        signature_algs=["ecdsa-sha2-nistp256"],
    )
    port = server.get_port()
    known = tmp_path / "known"
    known.write_text(f"[127.0.0.1]:{port} {(tmp_path / 'host.pub').read_text()}")
    ssh = SshConfig(port=port, key=str(tmp_path / "client"), known_hosts=str(known))
    async with server:
        with pytest.raises(
            Unreachable, match="host does not accept ed25519 keys, only ecdsa: ssh-keygen"
        ):
            await whoami(ssh)


async def test_host_key_of_a_different_type_is_shown_in_the_error(
    server: SshConfig, tmp_path: Path
) -> None:
    keygen(tmp_path / "old", "ecdsa")
    known = tmp_path / "known"
    known.write_text(f"[127.0.0.1]:{server.port} {(tmp_path / 'old.pub').read_text()}")
    with pytest.raises(NotTrusted, match=r"\(ssh-ed25519 SHA256:") as caught:
        await whoami(replace(server, known_hosts=str(known)))
    assert caught.value.other


async def test_slow_host_is_reachable_until_it_stops_responding(tmp_path: Path) -> None:
    """A command may take longer than `timeouts.read`, because sshd responds to keepalives."""
    link, host = SlowLink(0.0), replace(H1, name="127.0.0.1", address="127.0.0.3")
    with sshd(tmp_path) as ssh:
        pool = Connections(ssh, Inventory([host]), timeouts=TimeoutConfig(read=3))
        async with link.listen(host.address, ssh.port), aclosing(pool):
            assert (await pool.run(host.name, ["sleep", "3.5"], timeout=600)).code == 0
            link.is_cut = True
            with pytest.raises(Unreachable, match="was lost"):
                await pool.run(host.name, ["true"], timeout=600)
