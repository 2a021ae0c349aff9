"""pawl logs in wherever `ssh` does, with no settings of its own."""

import asyncio
import os
import select
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.login import Logins
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from support.sshd import SSHD, keygen, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
NODE = HostConfig(name="cp-1", address="127.0.0.1", roles=())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    """Yield a host that listens on two addresses, and reports the private address 127.0.0.9."""
    directory = tmp_path_factory.mktemp("sshd")
    more = "TrustedUserCAKeys /mnt/authorized\n"
    with sshd(directory, ("127.0.0.1", "127.0.0.2"), more=more) as config:
        for tool in (directory / "sshd-bin/hostname", directory / "sshd-bin/ip"):
            tool.write_text("#!/bin/sh\necho 127.0.0.9\n")
            tool.chmod(0o755)
        yield config


@pytest.fixture
def home(server: SshConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a ~/.ssh directory whose configuration includes the file `more`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (home := tmp_path / ".ssh").mkdir()
    shutil.copy(server.key, home / "work")
    (home / "known_hosts").write_text("broken\n" + Path(server.known_hosts).read_text())
    (home / "config").write_text(
        f"Include {home}/more\nHost Gate\nHostName 127.0.0.2\nHost *\nPort {server.port}\n"
        "IdentityFile ~/.ssh/missing\nIdentityFile ~/.ssh/work\nRemoteCommand tmux\n"
    )
    return home


async def log_in(host: HostConfig = NODE, **settings: str) -> str:
    """Return the user and the server address that the host reports for a login."""
    async with (
        aclosing(Connections(SshConfig(**settings), Inventory([host]))) as pool,
        await pool.logins.open(host) as connection,
    ):
        return str((await connection.run("set -- $SSH_CONNECTION; printf $USER@$3")).stdout)


@pytest.mark.parametrize(
    ("config", "logins"),
    [
        ("Host 127.0.0.1\nUser ops", 1),
        ("Host cp-*\nUser ops", 1),
        ("Host cp-1\nHostName 127.0.0.1\nUser ops", 1),
        ("Host master\nHostName=127.0.0.1\nUser ops", 1),
        ("Match host 127.0.0.1\nUser ops\nProxyJump Gate", 2),
        ("Host cp-1\nUser ops\nProxyJump Gate,ops@127.0.0.2", 3),
        ("Host 127.*\nUser ops\nProxyCommand sh -c 'printf x >&2; exec socat - TCP:%h:%p'", 1),
        ("Host cp-1\nHostName 127.0.0.2\nHost *\nUser ops", 2),  # the cp-1 of another cluster
    ],
)
async def test_configuration_selects_the_route(
    server: SshConfig, home: Path, config: str, logins: int
) -> None:
    (home / "more").write_text(config)
    log = Path(server.key).with_name("log")
    before = log.read_text().count("Accepted publickey")
    assert await log_in() == "ops@127.0.0.1"
    assert log.read_text().count("Accepted publickey") - before == logins


async def test_alias_with_a_public_address_is_used_only_for_its_own_host(home: Path) -> None:
    (home / "more").write_text("Host cp-1\nHostName 127.0.0.2")
    assert await log_in(replace(NODE, address="127.0.0.9")) == "root@127.0.0.2"
    other = replace(NODE, address="127.0.0.8")
    with pytest.raises(Unreachable, match=r"did not report the address 127\.0\.0\.8"):
        await log_in(other)
    assert await log_in(replace(other, ssh_host="Gate")) == "root@127.0.0.2"


async def test_host_settings_override_all_others(server: SshConfig, home: Path) -> None:
    (home / "more").write_text("User nobody\nPort 1")
    host = replace(NODE, ssh_user="ops", ssh_port=server.port)
    assert await log_in(host, user="root") == "ops@127.0.0.1"


@pytest.mark.parametrize(("name", "config"), [("cp-1", ""), ("shop", "HostKeyAlias shop")])
async def test_host_key_is_found_by_name(
    server: SshConfig, home: Path, name: str, config: str
) -> None:
    (home / "more").write_text(config)
    (home / "known_hosts").write_text(
        f"{name} {Path(server.key).with_name('host.pub').read_text()}"
    )
    assert await log_in() == "root@127.0.0.1"


async def test_encrypted_key_is_found_in_a_crowded_agent(
    server: SshConfig, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    subprocess.run(["ssh-keygen", "-qp", "-a1", "-N", "locked", "-f", home / "work"], check=True)
    with pytest.raises(Unreachable, match=f"run `ssh-add {home}/work`"):
        await log_in()
    others = [home / f"other-{n}" for n in range(7)]
    for key in others:
        keygen(key)
    socket = f"/dev/shm/crowded-agent-{os.getpid()}"
    monkeypatch.setenv("SSH_AUTH_SOCK", socket)
    with subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.PIPE) as agent:
        try:
            agent.stdout.readline()
            subprocess.run(["ssh-add", "-q", *others, server.key], check=True)
            assert await log_in() == "root@127.0.0.1"
        finally:
            agent.terminate()


async def test_user_certificate_is_offered(server: SshConfig, home: Path) -> None:
    (home / "work").unlink()
    keygen(home / "work")
    sign = ["ssh-keygen", "-qs", server.key, "-I", "test", "-n", "root", home / "work.pub"]
    subprocess.run(sign, check=True)
    assert await log_in() == "root@127.0.0.1"


@pytest.mark.parametrize(
    ("config", "error"),
    [
        ("User ops\nPort 1", "as ops@127.0.0.1:1: Connection refused"),
        (
            "Host cp-1\nProxyJump Gate:1",
            "jump host Gate .* as root@127.0.0.2:1: Connection refused",
        ),
        ("Host cp-1\nPort 1\nProxyJump Gate", "127.0.0.1:1 via root@127.0.0.2.*Connection refused"),
        ("ProxyCommand sh -c 'echo token expired >&2'", "via its ProxyCommand.*token expired"),
        ("ProxyJump Gate", "loop"),
        ("Prot 22", "more: line 1: Bad configuration option"),
        (
            "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nHostName localhost",
            "not trusted",
        ),
    ],
)
async def test_error_names_the_route_and_the_cause(home: Path, config: str, error: str) -> None:
    (home / "more").write_text(config)
    with pytest.raises(Unreachable, match=error):
        await log_in()


async def test_concurrent_logins_stay_below_the_bastions_max_startups(
    server: SshConfig, home: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with sshd(tmp_path_factory.mktemp("bastion"), more="MaxStartups 10\n") as bastion:
        login = f"-i {bastion.key} -o UserKnownHostsFile={bastion.known_hosts} -p {bastion.port}"
        options = "-F none -o KexAlgorithms=curve25519-sha256"  # the default is much slower
        (home / "more").write_text(f"ProxyCommand ssh {options} {login} -W %h:%p root@127.0.0.1")
        async with aclosing(Logins(SshConfig(), TimeoutConfig(read=600, ssh=600))) as logins:

            async def connect() -> None:
                async with await logins.open(NODE):
                    pass

            assert await asyncio.gather(*(connect() for _ in range(20))) == [None] * 20


async def test_hung_proxy_command_is_killed(home: Path) -> None:
    os.mkfifo(fifo := home / "fifo")
    hang = f"read banner; exec 3>{fifo}; printf started >&3; sleep 300"
    (home / "more").write_text(f"ProxyCommand sh -c '{hang}'")
    with open(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as pipe:

        async def read() -> bytes | None:
            await asyncio.to_thread(select.select, [pipe], [], [], 120)
            return pipe.read(100)

        async with aclosing(Logins(SshConfig(), TimeoutConfig(read=600, ssh=600))) as logins:
            login = asyncio.create_task(logins.open(NODE))
            assert await read() == b"started"
            login.cancel()
            await asyncio.wait([login])
            assert await read() == b"", "a process still has the pipe open"
