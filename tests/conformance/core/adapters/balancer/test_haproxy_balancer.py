"""HAProxy behavior that the shared load balancer contract tests do not cover."""

import asyncio
import os
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.hosts import SshHosts
from pawl.core.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.ports.hosts import ENABLE_AFTER_SECONDS
from support.haproxy import HAPROXY, HaproxyEnvironment, running
from support.sshd import SSHD, USERS, sshd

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
async def rig(server: SshConfig, tmp_path: Path) -> AsyncIterator[HaproxyEnvironment]:
    async with running(server, tmp_path) as rig:
        yield rig


async def wait_for_member(rig: HaproxyEnvironment, name: str, **expected: object) -> None:
    end = time.monotonic() + 10
    while True:
        member = next((m for m in await rig.balancer.members() if m.name == name), None)
        if member and all(getattr(member, k) == v for k, v in expected.items()):
            return
        assert time.monotonic() < end, member
        await asyncio.sleep(0.05)


async def test_members_report_admin_state_and_health_check_result(rig: HaproxyEnvironment) -> None:
    await wait_for_member(rig, "cp-1", admin="ready", check="up", host="cp-1")
    await wait_for_member(rig, "cp-2", admin="ready", check="down", host="cp-2")


async def test_drain_is_rejected_after_the_safety_check_expires(rig: HaproxyEnvironment) -> None:
    await wait_for_member(rig, "cp-1", check="up")
    with pytest.raises(Temporary, match="the safety check expired"):
        await rig.balancer.drain("cp-1", 5, await rig.guard.uptime("lb") - 60.0)
    await wait_for_member(rig, "cp-1", admin="ready", check="up")
    assert await rig.guard.claim("lb", 6) == ()


async def test_drain_keeps_existing_sessions(rig: HaproxyEnvironment) -> None:
    await wait_for_member(rig, "cp-1", check="up")
    _, writer = await asyncio.open_connection("127.0.0.1", rig.front)
    await wait_for_member(rig, "cp-1", sessions=1)
    await rig.balancer.drain("cp-1", 1)
    await wait_for_member(rig, "cp-1", admin="drain", sessions=1)
    writer.close()
    await wait_for_member(rig, "cp-1", admin="drain", sessions=0)


async def test_fenced_runner_changes_nothing(rig: HaproxyEnvironment) -> None:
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


async def test_added_server_is_health_checked_and_survives_a_restart(
    rig: HaproxyEnvironment,
) -> None:
    for _ in range(2):
        await rig.balancer.add("cp-3", "127.0.0.2", 1)
    await wait_for_member(rig, "cp-3", admin="maint", check="unknown")
    await rig.balancer.enable("cp-3", 1)
    await wait_for_member(rig, "cp-3", admin="ready", check="up")
    lines = [line.split() for line in rig.file.read_text().splitlines()]
    servers = [words[1] for words in lines if words and words[0] == "server"]
    assert servers == ["cp-1", "cp-2", "cp-3"]
    result = subprocess.run([HAPROXY, "-c", "-f", str(rig.file)], capture_output=True)
    assert result.returncode == 0, result.stderr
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
async def test_members_report_whether_the_algorithm_accepts_new_servers(
    server: SshConfig, tmp_path: Path, balance: str, fixed: bool
) -> None:
    """The reported value predicts the result of `add`. Draining works with every algorithm."""
    async with running(server, tmp_path, balance) as rig:
        members = await rig.balancer.members()
        assert [(m.name, m.fixed) for m in members] == [("cp-1", fixed), ("cp-2", fixed)]
        if fixed:
            with pytest.raises(StepFailed, match="HAProxy failed to add server cp-3"):
                await rig.balancer.add("cp-3", "127.0.0.2", 1)
        else:
            await rig.balancer.add("cp-3", "127.0.0.2", 1)
        await rig.balancer.drain("cp-1", 1)
        await wait_for_member(rig, "cp-1", admin="drain")


async def test_server_can_have_an_ipv6_address(rig: HaproxyEnvironment) -> None:
    port = next(m for m in await rig.balancer.members() if m.name == "cp-1").address.partition(":")[
        2
    ]
    for _ in range(2):
        await rig.balancer.add("cp-3", "::1", 1)
    await wait_for_member(rig, "cp-3", address=f"[::1]:{port}")
    result = subprocess.run([HAPROXY, "-c", "-f", str(rig.file)], capture_output=True)
    assert result.returncode == 0, result.stderr


async def test_removed_server_is_gone_from_the_runtime_and_the_config_file(
    rig: HaproxyEnvironment,
) -> None:
    for _ in range(2):
        await rig.balancer.remove("cp-2", 1)
    assert [m.name for m in await rig.balancer.members()] == ["cp-1"]
    assert "cp-2" not in rig.file.read_text()
    assert "# the API servers" in rig.file.read_text()


@pytest.mark.parametrize(("times", "gone"), [(1, True), (100, False)])
async def test_server_that_is_set_to_ready_concurrently_is_not_reported_as_removed(
    rig: HaproxyEnvironment, times: int, gone: bool
) -> None:
    """An agent check can set the state to `ready`. HAProxy then refuses to delete the server: "Only
    servers in maintenance mode can be deleted."
    """
    remaining = times

    class InterferingHosts(SshHosts):
        async def guarded(self, host: str, epoch: int, *order: str, **how: Any) -> str:
            nonlocal remaining
            if how["stdin"].startswith("del server") and remaining:
                remaining -= 1
                ready = "set server apiservers/cp-2 state ready\n"
                await super().guarded(host, epoch, *order, **{**how, "stdin": ready})
            return await super().guarded(host, epoch, *order, **how)

    balancer = rig.on(InterferingHosts)
    if gone:
        await balancer.remove("cp-2", 1)
    else:
        with pytest.raises(Temporary, match="cannot delete server cp-2 yet: Only servers in"):
            await balancer.remove("cp-2", 1)
    assert ("cp-2" not in {m.name for m in await balancer.members()}) == gone
    assert ("cp-2" not in rig.file.read_text()) == gone


async def test_edit_that_haproxy_rejects_changes_nothing(rig: HaproxyEnvironment) -> None:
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


async def test_unknown_server_and_invalid_name_are_rejected(rig: HaproxyEnvironment) -> None:
    with pytest.raises(StepFailed, match="No such server"):
        await rig.balancer.drain("cp-9", 1)
    with pytest.raises(StepFailed, match="is not a valid HAProxy server name"):
        await rig.balancer.drain("cp-1 state ready; show info", 1)


async def test_stopped_load_balancer_is_unreachable(rig: HaproxyEnvironment) -> None:
    rig.balancer._config = LoadBalancerConfig(host="lb", socket=f"{rig.directory}/gone.sock")
    with pytest.raises(Unreachable, match=r"runtime socket .*gone.sock on lb does not respond"):
        await rig.balancer.members()
    with pytest.raises(
        Unreachable, match=r"\(nothing is listening\); check that HAProxy is running"
    ):
        await rig.balancer.drain("cp-1", 1)


async def test_watchdog_enables_only_servers_that_are_still_drained(
    rig: HaproxyEnvironment, tmp_path: Path
) -> None:
    for name in ("cp-1", "cp-2"):
        await rig.balancer.drain(name, 1)
    (record,) = tmp_path.glob("**/*.backends/cp-2")
    _, socket, server = record.read_text().splitlines()
    await rig.guard.query_socket("lb", socket, f"set server {server} state maint", 60)
    armed = record.parent.with_suffix(".watchdog")
    armed.touch()
    renewal = (await rig.guard.run("lb", ["stat", "-c", "%y", str(armed)])).strip()
    await rig.guard.guarded("lb", 1, "expire", renewal, f"{ENABLE_AFTER_SECONDS - 1:.0f}")
    assert [m.admin for m in await rig.balancer.members()] == ["drain", "maint"]
    with pytest.raises(Temporary, match="systemd"):  # The fake systemd has no unit to remove.
        await rig.guard.guarded("lb", 1, "expire", renewal, f"{ENABLE_AFTER_SECONDS:.0f}")
    assert [m.admin for m in await rig.balancer.members()] == ["ready", "maint"]
