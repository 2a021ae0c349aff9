"""What HAProxy does beyond what all balancers are asked (test_balancers.py)."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from support_haproxy import HAPROXY, Rig, running
from support_sshd import SSHD, USERS, sshd

from pawl.core.adapters.hosts import SshHosts
from pawl.core.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig

pytestmark = [
    pytest.mark.skipif(not HAPROXY, reason="needs haproxy"),
    pytest.mark.skipif(not Path(SSHD).exists() or os.geteuid() != 0, reason="needs sshd as root"),
    pytest.mark.anyio,
]


@pytest.fixture(scope="module", params=USERS)
def server(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user=request.param) as config:
        yield config


@pytest.fixture
async def rig(server: SshConfig, tmp_path: Path) -> AsyncIterator[Rig]:
    async with running(server, tmp_path) as rig:
        yield rig


async def until(rig: Rig, name: str, **wanted: object) -> None:
    end = time.monotonic() + 10
    while True:
        member = next((m for m in await rig.balancer.members() if m.name == name), None)
        if member and all(getattr(member, k) == v for k, v in wanted.items()):
            return
        assert time.monotonic() < end, member
        await asyncio.sleep(0.05)


async def test_members_with_what_was_ordered_and_what_is_seen(rig: Rig) -> None:
    await until(rig, "cp-1", admin="ready", check="up", host="cp-1")
    await until(rig, "cp-2", admin="ready", check="down", host="cp-2")


async def test_a_drain_on_an_old_look_is_not_ordered(rig: Rig) -> None:
    await until(rig, "cp-1", check="up")
    with pytest.raises(Temporary, match="the safety check expired"):
        await rig.balancer.drain("cp-1", 5, await rig.guard.uptime("lb") - 60.0)
    await until(rig, "cp-1", admin="ready", check="up")
    assert await rig.guard.claim("lb", 6) == ()


async def test_sessions_are_counted_and_a_drain_keeps_them(rig: Rig) -> None:
    await until(rig, "cp-1", check="up")
    _, writer = await asyncio.open_connection("127.0.0.1", rig.front)
    await until(rig, "cp-1", sessions=1)
    await rig.balancer.drain("cp-1", 1)
    await until(rig, "cp-1", admin="drain", sessions=1)
    writer.close()
    await until(rig, "cp-1", admin="drain", sessions=0)


async def test_a_fenced_operator_orders_nothing(rig: Rig) -> None:
    await rig.balancer.drain("cp-1", 5)
    before = rig.file.read_text()
    for attempt in (
        rig.balancer.enable("cp-1", 4),
        rig.balancer.add("cp-3", "127.0.0.4", 4),
        rig.balancer.remove("cp-1", 4),
    ):
        with pytest.raises(Fenced):
            await attempt
    assert rig.file.read_text() == before
    members = {m.name: m.admin for m in await rig.balancer.members()}
    assert members == {"cp-1": "drain", "cp-2": "ready"}


async def test_an_added_server_is_checked_and_survives_a_restart(rig: Rig) -> None:
    for _ in range(2):
        await rig.balancer.add("cp-3", "127.0.0.2", 1)
    await until(rig, "cp-3", admin="maint", check="unknown")
    await rig.balancer.enable("cp-3", 1)
    await until(rig, "cp-3", admin="ready", check="up")
    lines = [line.split() for line in rig.file.read_text().splitlines()]
    servers = [words[1] for words in lines if words and words[0] == "server"]
    assert servers == ["cp-1", "cp-2", "cp-3"]
    done = subprocess.run([HAPROXY, "-c", "-f", str(rig.file)], capture_output=True)
    assert done.returncode == 0, done.stderr
    with pytest.raises(StepFailed, match="already has a server cp-3"):
        await rig.balancer.add("cp-3", "127.0.0.9", 1)


@pytest.mark.parametrize(
    ("balance", "fixed"),
    [
        ("balance leastconn", False),
        ("balance static-rr", True),
        ("balance source", True),
        ("balance source\n    hash-type consistent", False),
    ],
)
async def test_whether_its_algorithm_takes_new_servers(
    server: SshConfig, tmp_path: Path, balance: str, fixed: bool
) -> None:
    """Told beforehand, it is what `add` meets; a drain goes with every algorithm."""
    async with running(server, tmp_path, balance) as rig:
        members = await rig.balancer.members()
        assert [(m.name, m.fixed) for m in members] == [("cp-1", fixed), ("cp-2", fixed)]
        if fixed:
            with pytest.raises(StepFailed, match="HAProxy failed to add server cp-3"):
                await rig.balancer.add("cp-3", "127.0.0.2", 1)
        else:
            await rig.balancer.add("cp-3", "127.0.0.2", 1)
        await rig.balancer.drain("cp-1", 1)
        await until(rig, "cp-1", admin="drain")


async def test_a_server_may_have_an_address_of_ipv6(rig: Rig) -> None:
    port = next(m for m in await rig.balancer.members() if m.name == "cp-1").address.partition(":")[
        2
    ]
    for _ in range(2):
        await rig.balancer.add("cp-3", "::1", 1)
    await until(rig, "cp-3", address=f"[::1]:{port}")
    done = subprocess.run([HAPROXY, "-c", "-f", str(rig.file)], capture_output=True)
    assert done.returncode == 0, done.stderr


async def test_a_removed_server_is_gone_from_both(rig: Rig) -> None:
    for _ in range(2):
        await rig.balancer.remove("cp-2", 1)
    assert [m.name for m in await rig.balancer.members()] == ["cp-1"]
    assert "cp-2" not in rig.file.read_text()
    assert "# the API servers" in rig.file.read_text()


@pytest.mark.parametrize(("times", "gone"), [(1, True), (100, False)])
async def test_a_server_that_somebody_sets_ready_meanwhile_is_not_taken_for_removed(
    rig: Rig, times: int, gone: bool
) -> None:
    """Such as an agent check that says `ready`. HAProxy then refuses: "Only servers in maintenance
    mode can be deleted."."""
    left = times

    class Meddled(SshHosts):
        async def guarded(self, host: str, epoch: int, *order: str, **how: Any) -> str:
            nonlocal left
            if how["stdin"].startswith("del server") and left:
                left -= 1
                ready = "set server apiservers/cp-2 state ready\n"
                await super().guarded(host, epoch, *order, **{**how, "stdin": ready})
            return await super().guarded(host, epoch, *order, **how)

    balancer = rig.on(Meddled)
    if gone:
        await balancer.remove("cp-2", 1)
    else:
        with pytest.raises(Temporary, match="cannot delete server cp-2 yet: Only servers in"):
            await balancer.remove("cp-2", 1)
    assert ("cp-2" not in {m.name for m in await balancer.members()}) == gone
    assert ("cp-2" not in rig.file.read_text()) == gone


async def test_edit_that_haproxy_rejects_changes_nothing(rig: Rig) -> None:
    text = f"{rig.file.read_text()}    use-server cp-2 if TRUE\n"
    rig.file.write_text(text)
    assert "refers to one of its servers" in str((await rig.balancer.members())[0].rewrite_blocker)
    with pytest.raises(StepFailed, match="Cannot add server cp-3"):
        await rig.balancer.add("cp-3", "127.0.0.2", 1)
    with pytest.raises(StepFailed, match="`haproxy -c` rejects the edit"):
        await rig.balancer.remove("cp-2", 1)
    assert [m.name for m in await rig.balancer.members()] == ["cp-1", "cp-2"]
    assert rig.file.read_text() == text
    assert not list(rig.directory.glob(".pawl-*"))


async def test_an_unknown_server_and_an_odd_name(rig: Rig) -> None:
    with pytest.raises(StepFailed, match="No such server"):
        await rig.balancer.drain("cp-9", 1)
    with pytest.raises(StepFailed, match="is not a valid HAProxy server name"):
        await rig.balancer.drain("cp-1 state ready; show info", 1)


async def test_a_dead_balancer_is_unreachable(rig: Rig) -> None:
    rig.balancer._config = LoadBalancerConfig(host="lb", socket=f"{rig.directory}/gone.sock")
    with pytest.raises(Unreachable, match=r"runtime socket .*gone.sock on lb does not respond"):
        await rig.balancer.members()
    with pytest.raises(
        Unreachable, match=r"\(nothing is listening\); check that HAProxy is running"
    ):
        await rig.balancer.drain("cp-1", 1)
