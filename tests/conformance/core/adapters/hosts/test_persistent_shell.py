"""Queries to a host share one persistent shell. These tests use a real sshd."""

import asyncio
import os
import signal
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.sshd import SSHD, USERS, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("worker",))
WORDS = ["", "'", '"', "\\", "a\nb", "}; echo x; {", "$(id) `id` $HOME", "%s%n", "-n", "é\x81", "*"]


@pytest.fixture(scope="module", params=USERS)
def server(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user=request.param) as config:
        yield config


@pytest.fixture
async def connections(server: SshConfig) -> AsyncIterator[Connections]:
    created = Connections(server, Inventory([H1]), max_bytes=4 << 20)
    yield created
    await created.aclose()


async def shell_pid(connections: Connections) -> int:
    """Return the PID of the shell that runs the next query."""
    return int((await connections.query("h1", ["sh", "-c", "echo $PPID"], timeout=20)).out)


async def test_all_queries_run_as_root_in_one_shell(connections: Connections) -> None:
    first = await shell_pid(connections)
    assert (await connections.query("h1", ["id", "-u"], timeout=20)).out == "0\n"
    assert (await connections.query("h1", ["no-such-command"], timeout=20)).code == 127
    assert (await connections.query("h1", ["sh"], timeout=20, stdin="cd /tmp; exit 3")).code == 3
    assert await shell_pid(connections) == first


@pytest.mark.parametrize(
    ("argv", "stdin"),
    [
        (["printf", "<%s>", *WORDS], ""),
        (["cat"], "".join(WORDS)),
        (["cat"], ""),
        (["cat"], "many\n" * 200_000),
        (["true"], "not read\n" * 200_000),
        (["sh", "-c", "printf 12; printf 3 >&2; exit 78"], ""),
    ],
    ids=["words", "input", "no input", "long", "input that is not read", "no line ends"],
)
async def test_query_result_matches_a_separate_session(
    connections: Connections, argv: list[str], stdin: str
) -> None:
    alone = await connections.run("h1", argv, timeout=60, stdin=stdin)
    for _ in range(2):
        assert await connections.query("h1", argv, timeout=60, stdin=stdin) == alone


async def test_concurrent_queries_get_their_own_results(connections: Connections) -> None:
    pending = [connections.query("h1", ["echo", str(n)], timeout=60) for n in range(6)]
    assert [int(result.out) for result in await asyncio.gather(*pending)] == list(range(6))


async def test_output_of_a_canceled_query_is_not_returned_for_the_next_query(
    connections: Connections,
) -> None:
    await shell_pid(connections)
    with anyio.move_on_after(0.2):
        await connections.query("h1", ["sh", "-c", "sleep 0.5; echo late"], timeout=20)
    assert (await connections.query("h1", ["echo", "next"], timeout=20)).out == "next\n"


async def test_canceled_query_does_not_leak_its_session(tmp_path: Path) -> None:
    with sshd(tmp_path, sessions=1) as config:
        connections = Connections(config, Inventory([H1]))
        for turns in range(1, 4):
            await connections.run("h1", ["true"], timeout=20)
            await asyncio.sleep(0.1)  # sshd counts a session briefly after it closes.
            pending = asyncio.create_task(connections.query("h1", ["true"], timeout=20))
            for _ in range(turns):
                await asyncio.sleep(0)
            pending.cancel()
            await asyncio.wait([pending])
            assert (await connections.run("h1", ["true"], timeout=20)).code == 0
        await connections.aclose()


async def test_nul_byte_is_rejected(connections: Connections) -> None:
    with pytest.raises(ValueError, match="NUL"):
        await connections.query("h1", ["cat"], timeout=20, stdin="a\0b")


async def test_killed_shell_is_replaced(connections: Connections) -> None:
    first = await shell_pid(connections)
    os.kill(first, signal.SIGKILL)
    assert await shell_pid(connections) != first


async def test_incomplete_output_is_an_error(connections: Connections) -> None:
    with pytest.raises(Unreachable, match="h1 returned incomplete output"):
        await connections.query("h1", ["sh", "-c", "echo half; kill -KILL $PPID"], timeout=20)
    assert (await connections.query("h1", ["echo", "back"], timeout=20)).out == "back\n"


@pytest.mark.parametrize("argv", [["yes"], ["sh", "-c", "yes >&2"]])
async def test_endless_output_hits_the_size_limit(
    connections: Connections, argv: list[str]
) -> None:
    with pytest.raises(Unreachable, match="exceeded the limit"):
        await connections.query("h1", argv, timeout=60)
    assert (await connections.query("h1", ["echo", "x"], timeout=20)).out == "x\n"


async def test_shell_is_closed_when_the_host_allows_only_one_session(tmp_path: Path) -> None:
    with sshd(tmp_path, sessions=1) as config:
        connections = Connections(config, Inventory([H1]))
        await shell_pid(connections)
        for _ in range(3):
            assert (await connections.run("h1", ["true"], timeout=20)).code == 0
            slow = connections.query("h1", ["sleep", "0.2"], timeout=20)
            both = await asyncio.gather(slow, connections.run("h1", ["true"], timeout=20))
            assert [result.code for result in both] == [0, 0]
        await connections.aclose()


async def test_late_output_of_a_leftover_process_is_discarded(connections: Connections) -> None:
    """The background process writes while the shell is idle between two commands."""
    with tempfile.TemporaryDirectory() as directory:
        run, done = Path(directory, "go"), Path(directory, "done")
        late = f"(until [ -e {run} ]; do sleep 0.05; done; echo a; echo b >&2; touch {done}) &"
        await connections.query("h1", ["sh", "-c", late], timeout=20)
        run.touch()
        with anyio.fail_after(60):
            while not done.exists():
                await anyio.sleep(0.05)
    result = await connections.query("h1", ["echo", "next"], timeout=20)
    assert (result.out, result.error_line) == ("next\n", "")
