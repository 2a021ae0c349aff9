"""Tests the `Hosts` port over a real sshd: fencing, staging, links, flags and lost connections."""

import asyncio
import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.hosts import Connections, HostReader, Inventory, SshHosts, Units
from pawl.core.adapters.hosts.ssh import GUARD, INSTALL
from pawl.core.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import BinaryConfig, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease, OutOfServiceRecord, StagedFile
from support.fake_kubelet import kubelet
from support.sshd import SSHD, USERS, Systemd, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("control-plane", "etcd"))


@pytest.fixture(scope="module", params=USERS)
def server(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user=request.param) as config:
        yield config


@pytest.fixture
def layout() -> Iterator[LayoutConfig]:
    # Prefer tmpfs. The guard syncs every change to disk, and these tests should not depend on disk
    # latency.
    memory = Path("/dev/shm")
    with tempfile.TemporaryDirectory(dir=memory if memory.is_dir() else None) as base:
        yield LayoutConfig(
            root=f"{base}/opt",
            epoch_file=f"{base}/var/epoch",
        )


@pytest.fixture
async def connections(server: SshConfig) -> AsyncIterator[Connections]:
    created = Connections(server, Inventory([H1]))
    yield created
    await created.aclose()


@pytest.fixture
def hosts(connections: Connections, layout: LayoutConfig) -> SshHosts:
    return SshHosts(connections, layout, TimeoutConfig())


@pytest.fixture
def runtime(hosts: SshHosts, layout: LayoutConfig) -> Units:
    return Units(hosts, layout, TimeoutConfig())


@pytest.fixture
def flags_file(server: SshConfig, layout: LayoutConfig) -> Iterator[Path]:
    """Yield the environment file of etcd's unit."""
    file = Path(layout.root).with_name("etc") / "etcd.env"
    file.parent.mkdir()
    file.write_text("FLAGS=--name=initial\n")
    Systemd(server).define("etcd", file)
    yield file
    Systemd(server).remove_definitions()


def staged(path: Path, content: bytes) -> StagedFile:
    path.write_bytes(content)
    return StagedFile(name=path.name, path=path, sha256=hashlib.sha256(content).hexdigest())


def release(component: str, version: str, content: bytes) -> HostRelease:
    sha256 = hashlib.sha256(content).hexdigest()
    return HostRelease(component=component, version=version, files={component: sha256})


async def test_host_keeps_the_highest_epoch(hosts: SshHosts, layout: LayoutConfig) -> None:
    await hosts.claim("h1", 3)
    await hosts.claim("h1", 3)
    await hosts.claim("h1", 7)
    assert Path(layout.epoch_file).read_text().strip() == "7"
    with pytest.raises(Fenced, match="epoch 6 is behind 7"):
        await hosts.claim("h1", 6)


async def test_host_records_the_status_of_each_plan(hosts: SshHosts) -> None:
    item, other = "a" * 64, "b" * 64
    assert await hosts.plan_status("h1", item) is None
    await hosts.record_plan("h1", item, "running", 3)
    assert [await hosts.plan_status("h1", digest) for digest in (item, other)] == ["running", None]
    with pytest.raises(Fenced):
        await hosts.record_plan("h1", item, "ended", 2)
    await hosts.record_plan("h1", item, "ended", 3)
    assert await hosts.plan_status("h1", item) == "ended"


@pytest.mark.parametrize("held", ["3000000000", "99999999999999999999999", "", "7x"])
async def test_implausible_or_invalid_epoch_is_reported(
    hosts: SshHosts, layout: LayoutConfig, held: str
) -> None:
    """A tampered epoch file must not silently pass for a newer runner."""
    await hosts.claim("h1", 3)
    Path(layout.epoch_file).write_text(f"{held}\n")
    with pytest.raises((Fenced, StepFailed)) as refused:
        await hosts.claim("h1", 4)
    if isinstance(refused.value, Fenced):
        assert (refused.value.host, refused.value.epoch) == ("h1", 3_000_000_000)
    else:
        assert f"{layout.epoch_file} does not contain a valid epoch" in str(refused.value)


async def test_two_clusters_share_a_host_and_its_lock(
    connections: Connections, layout: LayoutConfig
) -> None:
    """Each cluster has its own epoch on the host, but they wait for the same lock."""
    both = msgspec.structs.replace(
        layout, epoch_file=layout.epoch_file.replace("epoch", "{cluster}.epoch")
    )
    shop, bank = (
        SshHosts(connections, both.for_cluster(n), TimeoutConfig()) for n in ("shop", "bank")
    )
    await shop.claim("h1", 3)
    await bank.claim("h1", 70_000)
    await shop.claim("h1", 3)
    shop.call_seconds = bank.call_seconds = 2.0
    with Path(layout.epoch_file).with_name("lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for item in (shop, bank):
            with pytest.raises(Temporary, match="another pawl process holds the lock"):
                await item.claim("h1", 70_000)


async def test_command_is_rejected_after_the_safety_check_expires(
    hosts: SshHosts, runtime: Units, systemd: Systemd
) -> None:
    """The cluster may have changed while the command was delayed, for example by the host lock."""
    systemd.set_state("masked")  # Any command that reaches systemd fails.
    now = await hosts.uptime("h1")
    for since in (now - 5.0, now + 5000.0):  # The second value simulates a reboot since the check.
        with pytest.raises(Temporary, match="the safety check expired"):
            await runtime.stop("h1", "etcd", 1, 20, checked_at_uptime=since)
    hosts._extended_ttl["h1"] = 600.0
    with pytest.raises(StepFailed, match="masked"):
        await runtime.stop("h1", "etcd", 1, 20, checked_at_uptime=now)


async def test_slow_connection_extends_the_safety_check_ttl(
    hosts: SshHosts, runtime: Units, systemd: Systemd
) -> None:
    """Each late command gives the next command to that host more time, up to a limit."""
    systemd.set_state("masked")  # Any command that reaches systemd fails.
    for refused in (True, True, False):
        error, why = (Temporary, "check expired") if refused else (StepFailed, "masked")
        with pytest.raises(error, match=why):
            await runtime.stop(
                "h1", "etcd", 1, 20, checked_at_uptime=await hosts.uptime("h1") - 2.5
            )
    with pytest.raises(Temporary, match="check expired"):
        await runtime.stop("h1", "etcd", 1, 20, checked_at_uptime=await hosts.uptime("h1") - 60.0)


async def stopped_by_pawl(connections: Connections, layout: LayoutConfig) -> bool:
    """Return whether the host facts show that pawl stopped etcd."""
    host = await HostReader(connections, layout, "/nonexistent", 5.0).read(H1)
    return host.component("etcd").stopped_by_pawl


@pytest.mark.parametrize(("job", "state"), [("", "down"), ("0", "down"), ("107", "starting")])
async def test_unit_that_is_queued_during_a_boot_is_starting(
    connections: Connections, layout: LayoutConfig, systemd: Systemd, job: str, state: str
) -> None:
    systemd.set_state("starting", etcd=f"inactive\nJob={job}")
    host = await HostReader(connections, layout, "/nonexistent", 5.0).read(H1)
    assert host.component("etcd").state == state


async def test_component_left_stopped_by_a_runner_restarts_with_its_previous_release(
    flags_file: Path,
    hosts: SshHosts,
    runtime: Units,
    connections: Connections,
    layout: LayoutConfig,
    systemd: Systemd,
    tmp_path: Path,
) -> None:
    """The runner crashed after it installed the new binary and flags but before it started them."""
    old, new = (release("etcd", v, b"e") for v in ("3.5.33", "3.6.14"))
    for each in (old, new):
        await runtime.stage("h1", "etcd", each.version, [staged(tmp_path / "etcd", b"e")], 5)
    await runtime.switch("h1", old, 5)
    await runtime.set_flags("h1", "etcd", ["--name=a"], 5)
    systemd.set_state("running", etcd="inactive")
    await runtime.stop("h1", "etcd", 1, 5, restart_release=old)
    await runtime.switch("h1", new, 5)
    await runtime.set_flags("h1", "etcd", ["--name=a", "--new"], 5)
    stopped = OutOfServiceRecord(what="stopped", name="etcd", epoch=5, version=old.version)
    assert await stopped_by_pawl(connections, layout)
    assert await hosts.claim("h1", 8) == (stopped,)
    systemd.set_state("running", etcd="activating")
    await runtime.recover("h1", "etcd", 8)
    assert not await stopped_by_pawl(connections, layout)
    assert os.readlink(f"{layout.root}/etcd/current") == old.version
    assert flags_file.read_text() == "FLAGS=--name=a\n"
    assert await hosts.claim("h1", 8) == ()
    await runtime.switch("h1", new, 8)
    await runtime.recover("h1", "etcd", 8)
    assert os.readlink(f"{layout.root}/etcd/current") == new.version, (
        "the component has already been restarted"
    )


@pytest.mark.parametrize(
    "why", ["permanently", "it runs again", "the host rebooted", "its record is damaged"]
)
async def test_component_is_not_reported_as_left_stopped(
    hosts: SshHosts,
    runtime: Units,
    connections: Connections,
    layout: LayoutConfig,
    systemd: Systemd,
    why: str,
) -> None:
    restart_release = None if why == "permanently" else release("etcd", "3.5.33", b"e")
    systemd.set_state("running", etcd="inactive")
    await runtime.stop("h1", "etcd", 1, 5, restart_release=restart_release)
    if why == "it runs again":
        systemd.set_state("running", etcd="active")
    for record in Path(f"{layout.epoch_file}.stopped").glob("*/record"):
        if why == "the host rebooted":
            record.write_text(
                "5\nanother boot\n/opt/pawl/etcd\n3.5.33\n/etc/etcd.env\netcd.service\n"
            )
        if why == "its record is damaged":
            record.write_text("5\n")
    assert not await stopped_by_pawl(connections, layout)
    assert await hosts.claim("h1", 5) == ()
    systemd.set_state("running", etcd="inactive")
    assert await hosts.claim("h1", 5) == (), "an operator stopped it this time"


async def test_connected_peers_lists_remote_clients_of_a_port(hosts: SshHosts) -> None:
    """Connections from the host itself and from pawl are ignored because they never close."""
    accepted = []  # Python closes a connection whose writer is unreferenced.
    listener = await asyncio.start_server(lambda _, w: accepted.append(w), "127.0.0.1", 0)
    port = listener.sockets[0].getsockname()[1]
    assert await hosts.connected_peers("h1", port) == frozenset()
    created = [
        await asyncio.open_connection("127.0.0.1", port, local_addr=(at, 0))
        for at in ("127.0.0.1", "127.0.0.7")
    ]
    peer = created[1][1].get_extra_info("sockname")
    assert await hosts.connected_peers("h1", port) == {f"127.0.0.7:{peer[1]}"}
    for _, writer in created:
        writer.close()
    listener.close()


async def test_server_drained_in_a_cloud_load_balancer_is_reported_to_the_next_runner(
    hosts: SshHosts,
) -> None:
    await hosts.record_drain_state("h1", 20, "drain", "cp-1")
    with pytest.raises(Fenced):
        await hosts.record_drain_state("h1", 19, "ready", "cp-1")
    assert await hosts.claim("h1", 21) == (
        OutOfServiceRecord(what="drained", name="cp-1", epoch=20),
    )
    await hosts.record_drain_state("h1", 21, "returning", "cp-1")
    assert await hosts.claim("h1", 21) == (
        OutOfServiceRecord(what="drained", name="cp-1", epoch=20),
    )
    await hosts.record_drain_state("h1", 21, "ready", "cp-1")
    assert await hosts.claim("h1", 21) == ()


async def test_fenced_runner_changes_nothing(
    flags_file: Path, runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    file = staged(tmp_path / "etcd", b"binary")
    await runtime.stage("h1", "etcd", "3.5.33", [file], 2)
    await runtime.set_flags("h1", "etcd", ["--name=a"], 2)
    for attempt in (
        runtime.stage("h1", "etcd", "3.6.14", [file], 1),
        runtime.switch("h1", release("etcd", "3.5.33", b"binary"), 1),
        runtime.set_flags("h1", "etcd", ["--name=b"], 1),
        runtime.stop("h1", "etcd", 1, 1),
        runtime.start("h1", "etcd", 1),
    ):
        with pytest.raises(Fenced):
            await attempt
    assert os.listdir(f"{layout.root}/etcd") == ["3.5.33"]
    assert flags_file.read_text() == "FLAGS=--name=a\n"


async def test_staging_verifies_on_the_host_and_is_idempotent(
    runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    files = [staged(tmp_path / n, n.encode() * 1000) for n in ("etcd", "etcdctl", "etcdutl")]
    for _ in range(2):
        await runtime.stage("h1", "etcd", "3.6.14", files, 1)
    at = Path(layout.root, "etcd", "3.6.14")
    assert sorted(f.name for f in at.glob("[!.]*")) == ["etcd", "etcdctl", "etcdutl"]
    assert os.access(at / "etcd", os.X_OK)
    # A corrupt binary is replaced even though its directory exists.
    (at / "etcdctl").write_bytes(b"rot")
    await runtime.stage("h1", "etcd", "3.6.14", files, 1)
    assert (at / "etcdctl").read_bytes() == b"etcdctl" * 1000
    assert os.listdir(at.parent) == ["3.6.14"]


async def test_checksum_mismatch_leaves_no_staged_files(
    runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    file = msgspec.structs.replace(staged(tmp_path / "etcd", b"good"), sha256="0" * 64)
    with pytest.raises(StepFailed, match="does not match the approved checksum"):
        await runtime.stage("h1", "etcd", "3.6.14", [file], 1)
    assert os.listdir(f"{layout.root}/etcd") == []


async def test_flag_check_timeout_is_not_a_flag_error(
    hosts: SshHosts, layout: LayoutConfig
) -> None:
    binary = Path(layout.root, "kubelet", "1.37.0", "kubelet")
    binary.parent.mkdir(parents=True)
    binary.write_text("#!/bin/sh\nexec sleep 300\n")
    binary.chmod(0o755)
    runtime = Units(hosts, layout, TimeoutConfig(), probe_seconds=1.0)
    with pytest.raises(Unreachable, match=r"kubelet 1\.37\.0 on h1 did not finish .* within 1 s"):
        await runtime.flag_errors("h1", "kubelet", "1.37.0", ())


async def test_noexec_install_directory_is_reported(
    runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    binary = Path(layout.root, "kubelet", "1.37.0", "kubelet")
    binary.parent.mkdir(parents=True)
    binary.write_text("#!/bin/sh\n")
    binary.chmod(0o644)
    (message,) = await runtime.flag_errors("h1", "kubelet", "1.37.0", ())
    assert "Permission denied" in message
    assert "Check whether `layout.root` is mounted noexec" in message


async def test_switch_is_atomic_and_requires_a_staged_version(
    runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    for version in ("1.36.0", "1.37.0"):
        await runtime.stage("h1", "kubelet", version, [staged(tmp_path / "kubelet", b"k")], 1)
    link = Path(layout.root, "kubelet", "current")
    for version in ("1.36.0", "1.37.0", "1.37.0"):
        await runtime.switch("h1", release("kubelet", version, b"k"), 1)
        assert os.readlink(link) == version
    with pytest.raises(StepFailed, match=r"1\.38\.0 does not exist"):
        await runtime.switch("h1", release("kubelet", "1.38.0", b"k"), 1)
    assert os.readlink(link) == "1.37.0"


async def test_switch_requires_the_approved_checksums(
    runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    """In every case the version's directory exists and contains a runnable etcd."""
    await runtime.stage("h1", "etcd", "3.5.33", [staged(tmp_path / "etcd", b"old")], 1)
    await runtime.switch("h1", release("etcd", "3.5.33", b"old"), 1)
    files = [staged(tmp_path / n, n.encode()) for n in ("etcd", "etcdctl")]
    await runtime.stage("h1", "etcd", "3.6.14", files, 1)
    expected = HostRelease(
        component="etcd", version="3.6.14", files={f.name: f.sha256 for f in files}
    )
    binary, tool = (Path(layout.root, "etcd", "3.6.14", f.name) for f in files)
    binary.write_bytes(b"etcd and more")
    with pytest.raises(StepFailed, match="does not match the approved checksum"):
        await runtime.switch("h1", expected, 1)
    binary.write_bytes(b"etcd")
    tool.unlink()
    with pytest.raises(StepFailed, match="does not match the approved checksum"):
        await runtime.switch("h1", expected, 1)
    with pytest.raises(StepFailed, match="does not match the approved checksum"):
        await runtime.switch("h1", msgspec.structs.replace(expected, files={}), 1)
    assert os.readlink(f"{layout.root}/etcd/current") == "3.5.33"
    await runtime.stage("h1", "etcd", "3.6.14", files, 1)
    await runtime.switch("h1", expected, 1)
    assert os.readlink(f"{layout.root}/etcd/current") == "3.6.14"


async def test_facts_report_verified_checksums_until_the_file_changes(
    runtime: Units, connections: Connections, layout: LayoutConfig, tmp_path: Path
) -> None:
    reader = HostReader(connections, layout, str(tmp_path), 5.0)

    async def known() -> object:
        return (await reader.read(H1)).component("etcd").staged["3.6.14"]

    binary = Path(layout.root, "etcd", "3.6.14", "etcd")
    binary.parent.mkdir(parents=True)
    binary.write_bytes(b"etcd")
    assert await known() == {}, "the file has not been verified"
    file = staged(tmp_path / "etcd", b"etcd")
    await runtime.stage("h1", "etcd", "3.6.14", [file], 1)
    assert await known() == {"etcd": file.sha256}
    before = binary.stat()
    binary.write_bytes(b"ETCD")
    os.utime(binary, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert await known() == {}, "the size and mtime are unchanged"
    assert await runtime.checksums("h1", "etcd", "3.6.14") == release("etcd", "", b"ETCD").files
    await runtime.stage("h1", "etcd", "3.6.14", [file], 1)
    assert await known() == {"etcd": file.sha256}
    binary.unlink()
    assert await known() == {}
    assert await runtime.checksums("h1", "etcd", "3.6.14") == {}
    assert await runtime.checksums("h1", "etcd", "3.7.1") == {}


async def test_running_checksum_is_taken_from_the_running_process(
    runtime: Units, systemd: Systemd, tmp_path: Path
) -> None:
    """The file on disk is replaced while the process runs."""
    binary = tmp_path / "etcd"
    shutil.copy("/bin/sh", binary)  # Rust's `sleep` does not run under another name.
    sha256 = hashlib.sha256(binary.read_bytes()).hexdigest()
    running = subprocess.Popen([binary], stdin=subprocess.PIPE)
    try:
        systemd.runs(running.pid)
        binary.unlink()
        binary.write_bytes(b"another")
        assert await runtime.running_checksum("h1", "etcd") == sha256
    finally:
        running.communicate()
    systemd.runs(0)
    assert await runtime.running_checksum("h1", "etcd") == ""
    systemd.set_state("silent")
    with pytest.raises(StepFailed, match="Failed to connect"):
        await runtime.running_checksum("h1", "etcd")


async def test_running_checksum_follows_a_process_that_executes_another_binary(
    runtime: Units, systemd: Systemd
) -> None:
    argv = ["/bin/sh", "-c", "read -r line; exec /bin/cat"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as shell:
        assert shell.stdin
        assert shell.stdout
        systemd.runs(shell.pid)
        for binary in ("/bin/sh", "/bin/cat"):
            sha256 = hashlib.sha256(Path(binary).read_bytes()).hexdigest()
            assert [await runtime.running_checksum("h1", "etcd") for _ in range(2)] == [sha256] * 2
            shell.stdin.write(b"\n\n")
            shell.stdout.readline()


async def test_modified_guard_script_is_reinstalled(
    hosts: SshHosts, connections: Connections, layout: LayoutConfig
) -> None:
    await hosts.claim("h1", 5)
    guard = next(Path(layout.epoch_file).parent.glob("guard-*"))
    guard.write_text("exit 0\n")
    with pytest.raises(Fenced):
        await SshHosts(connections, layout, TimeoutConfig()).claim("h1", 4)
    assert guard.read_text() == GUARD


async def test_flags_keep_mode_and_other_lines(
    flags_file: Path, runtime: Units, layout: LayoutConfig
) -> None:
    file = flags_file
    file.write_text("# ours\nFLAGS=--v=2 \\\n  --secure-port=6443\nHTTPS_PROXY=x\n")
    file.chmod(0o640)
    await runtime.set_flags("h1", "etcd", ["--v=2", "--emulated-version=1.36"], 1)
    assert file.read_text() == "# ours\nFLAGS=--v=2 \\\n  --emulated-version=1.36\nHTTPS_PROXY=x\n"
    assert file.stat().st_mode & 0o777 == 0o640
    with pytest.raises(StepFailed, match="whitespace"):
        await runtime.set_flags("h1", "etcd", ["--a=b c"], 1)


async def test_concurrent_edit_is_not_overwritten(
    flags_file: Path, hosts: SshHosts, runtime: Units, layout: LayoutConfig
) -> None:
    await runtime.set_flags("h1", "etcd", ["--name=a"], 1)
    with pytest.raises(Temporary, match=rf"{flags_file} on h1 was changed outside pawl at 2"):
        await hosts.write_file("h1", str(flags_file), "FLAGS=--old\n", "FLAGS=--new\n", 1)
    assert flags_file.read_text() == "FLAGS=--name=a\n"
    times = await hosts.change_times("h1", Installed(component="etcd", flags_file=str(flags_file)))
    assert times[str(flags_file)] == int(flags_file.stat().st_ctime)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


@pytest.mark.parametrize("arrived", ["", "FLAGS=--na"])
async def test_incomplete_upload_does_not_replace_the_file(
    flags_file: Path, hosts: SshHosts, runtime: Units, layout: LayoutConfig, arrived: str
) -> None:
    """pawl or the network can fail after the command starts and before its input arrives."""
    await runtime.set_flags("h1", "etcd", ["--name=a"], 1)
    before, after = "FLAGS=--name=a\n", "FLAGS=--name=b\n"
    args = (str(flags_file), digest(before), digest(after))
    with pytest.raises(Temporary, match="was incomplete"):
        await hosts.guarded("h1", 1, "write", *args, stdin=arrived)
    assert flags_file.read_text() == before
    assert os.listdir(flags_file.parent) == ["etcd.env"]
    await hosts.guarded("h1", 1, "write", *args, stdin=after)
    assert flags_file.read_text() == after


async def test_write_preserves_a_symlink(hosts: SshHosts, tmp_path: Path) -> None:
    """An operator may keep the file elsewhere, such as in a repository, and link to it."""
    target, link = tmp_path / "kept.cfg", tmp_path / "haproxy.cfg"
    target.write_text("old")
    link.symlink_to(target.name)
    await hosts.write_file("h1", str(link), "old", "new", 1)
    assert (link.readlink(), target.read_text()) == (Path(target.name), "new")


async def test_file_that_is_not_utf_8_is_rejected(hosts: SshHosts, tmp_path: Path) -> None:
    (tmp_path / "haproxy.cfg").write_bytes("# für die API\n".encode("latin-1"))
    with pytest.raises(StepFailed, match="is not valid UTF-8"):
        await hosts.read_file("h1", str(tmp_path / "haproxy.cfg"))


async def test_temporary_file_is_private_while_it_is_written(
    hosts: SshHosts, layout: LayoutConfig, connections: Connections
) -> None:
    """A load balancer configuration contains passwords, even before its final mode is set."""
    await hosts.claim("h1", 1)
    path = f"{layout.root}/secret.cfg"
    writing = hosts._argv(1, 10.0, "write", path, "absent", digest("x"))
    async with connections.process("h1", writing, timeout=20) as process:
        while not Path(f"{path}.pawl").exists():
            await asyncio.sleep(0.01)
        assert Path(f"{path}.pawl").stat().st_mode & 0o777 == 0o600
        process.stdin.write_eof()
        await process.wait()


@pytest.mark.parametrize("part", [0, 0.5])
async def test_truncated_guard_script_is_not_installed(
    hosts: SshHosts, layout: LayoutConfig, part: float
) -> None:
    """A truncated shell script exits with 0, so its command would appear to have succeeded."""
    await hosts.claim("h1", 5)
    guard = next(Path(layout.epoch_file).parent.glob("guard-*"))
    guard.unlink()
    install = [
        "/bin/sh",
        "-c",
        INSTALL,
        "sh",
        str(guard),
        hashlib.sha256(GUARD.encode()).hexdigest(),
    ]
    half = GUARD[: int(part * len(GUARD))]
    result = await hosts.connections.run("h1", install, timeout=5, stdin=half)
    assert (result.code, guard.exists()) == (75, False)
    with pytest.raises(Fenced):
        await hosts.claim("h1", 4)


async def test_unreadable_epoch_is_an_error(hosts: SshHosts, layout: LayoutConfig) -> None:
    await hosts.claim("h1", 5)
    epoch = Path(layout.epoch_file)
    epoch.unlink()
    epoch.mkdir()
    with pytest.raises(StepFailed, match="cannot be read"):
        await hosts.claim("h1", 4)


async def test_timed_out_command_is_not_executed_later(
    hosts: SshHosts, runtime: Units, layout: LayoutConfig, tmp_path: Path
) -> None:
    """Another process holds the host lock for longer than `call_seconds`, the command timeout."""
    for version in ("1.36.0", "1.37.0"):
        await runtime.stage("h1", "kubelet", version, [staged(tmp_path / "kubelet", b"k")], 1)
    await runtime.switch("h1", release("kubelet", "1.36.0", b"k"), 1)
    hosts.call_seconds = 2.0
    with Path(layout.epoch_file).with_name("lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Temporary, match="another pawl process holds the lock"):
            await runtime.switch("h1", release("kubelet", "1.37.0", b"k"), 1)
    assert os.readlink(f"{layout.root}/kubelet/current") == "1.36.0"


async def test_arguments_are_never_interpreted_by_a_shell(
    hosts: SshHosts, runtime: Units, tmp_path: Path
) -> None:
    evil = "$(touch pwned); `touch pwned` ' \" \n*"
    result = await hosts.connections.run("h1", ["printf", "%s", evil], timeout=5)
    assert result.out == evil
    with pytest.raises(StepFailed):
        await runtime.switch("h1", release("etcd", evil, b""), 1)
    assert not (tmp_path / "pwned").exists()


async def test_timeout_raises_unreachable_and_the_next_call_succeeds(
    connections: Connections,
) -> None:
    with pytest.raises(Unreachable, match=r"within 0\.2 s"):
        await connections.run("h1", ["sleep", "5"], timeout=0.2)
    assert (await connections.run("h1", ["echo", "back"], timeout=5)).out == "back\n"


async def test_host_facts_are_read_and_static_facts_are_cached(
    flags_file: Path,
    hosts: SshHosts,
    runtime: Units,
    connections: Connections,
    layout: LayoutConfig,
    tmp_path: Path,
) -> None:
    await runtime.stage("h1", "etcd", "3.5.33", [staged(tmp_path / "etcd", b"e")], 4)
    await runtime.switch("h1", release("etcd", "3.5.33", b"e"), 4)
    await runtime.set_flags(
        "h1", "etcd", ["--name=a", f"--cert-file={tmp_path}/etcd.crt", f"--data-dir={tmp_path}"], 4
    )
    created = shutil.which("openssl")
    if created:
        subprocess.run(
            [created, "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
             "-nodes", "-keyout", f"{tmp_path}/etcd.key", "-out", f"{tmp_path}/etcd.crt",
             "-subj", "/CN=etcd-a", "-days", "9"],
            check=True, capture_output=True,
        )  # fmt: skip
    reader = HostReader(connections, layout, str(tmp_path), 5.0)
    host = await reader.read(H1)
    assert host.reachable
    assert host.epoch == 4
    (etcd,) = host.installed
    assert (etcd.component, etcd.selected_version) == ("etcd", "3.5.33")
    assert etcd.staged == {"3.5.33": release("etcd", "", b"e").files}
    assert etcd.flags[0] == "--name=a"
    assert host.clock_offset == 0.0
    assert host.kernel == os.uname().release
    assert host.architecture == Platform.here().arch
    assert host.disk_free["/"] > 0
    assert host.disk_free[str(tmp_path)] > 0
    old = msgspec.structs.replace(host, disk_free={"/": 7})
    again = await reader.read(H1, old)
    assert again.disk_free == {"/": 7}, "static facts are cached"
    assert again.architecture == host.architecture
    again = await reader.read(H1)
    assert (again.disk_free.keys(), again.certificates) == (
        host.disk_free.keys(),
        host.certificates,
    )
    assert host.etcd_data == "", "the disk has no member directory"
    (tmp_path / "member").mkdir()
    (tmp_path / "member" / "wal").mkdir()
    first = (await reader.read(H1)).etcd_data
    assert first
    assert (await reader.read(H1)).etcd_data == first
    (tmp_path / "member").rename(tmp_path / "gone")
    (tmp_path / "member").mkdir()
    assert (await reader.read(H1)).etcd_data not in ("", first)
    if created:
        assert [c.subject for c in host.certificates] == ["CN=etcd-a"]
    (tmp_path / "etcd.crt").unlink(missing_ok=True)
    await hosts.claim("h1", 7)
    again = await reader.read(H1, host)
    assert again.epoch == 7, "dynamic facts are read again"
    assert again.certificates == host.certificates, "cached certificates are not read again"
    assert again.disk_free == host.disk_free
    rebooted = msgspec.structs.replace(host, boot_id="another")
    assert (await reader.read(H1, rebooted)).certificates == (), "a reboot clears the cache"


@pytest.fixture
def systemd(server: SshConfig) -> Iterator[Systemd]:
    created = Systemd(server)
    yield created
    created.set_state("running")


async def test_polls_run_a_binary_again_only_after_it_changes(
    connections: Connections, layout: LayoutConfig, tmp_path: Path
) -> None:
    binary = tmp_path / "etcd"
    layout = msgspec.structs.replace(layout, binaries={"etcd": BinaryConfig(file=str(binary))})
    reader, host = HostReader(connections, layout, "/none", 60.0), None
    for version in ("3.5.33", "3.6.14"):
        binary.write_text(f"#!/bin/sh\necho etcd Version: {version} | tee -a $0.calls\n")
        binary.chmod(0o755)
        for _ in range(2):
            host = await reader.read(H1, host)
            assert host.component("etcd").selected_version == version
    assert len((tmp_path / "etcd.calls").read_text().splitlines()) == 2


async def test_running_units_that_require_a_component_start_with_it(
    runtime: Units, hosts: SshHosts, server: SshConfig, systemd: Systemd
) -> None:
    properties = Path(server.key).parent / "sshd-bin/kubelet.service.properties"
    properties.write_text("RequiredBy=used.service unused.service\n")
    systemd.set_state("running", kubelet="active", used="active", unused="inactive")
    await runtime.stop("h1", "kubelet", 60, 1)
    systemd.set_state("running", kubelet="inactive", used="inactive", unused="inactive")
    await runtime.stop("h1", "kubelet", 60, 1)  # a retry must not lose the record
    properties.unlink()
    await runtime.start("h1", "kubelet", 1)
    for unit, state in (("used", "active\n"), ("unused", "inactive\n")):
        assert await hosts.query("h1", ["systemctl", "is-active", "--", unit]) == state


async def test_controllers_that_want_the_api_server_stop_and_start_with_it(
    runtime: Units, hosts: SshHosts, server: SshConfig, systemd: Systemd
) -> None:
    properties = {
        "kube-apiserver": "WantedBy=multi-user.target scheduler.service proxy.service",
        "scheduler": "ExecStart={ path=/usr/local/bin/kube-scheduler ; }",
        "proxy": "ExecStart={ path=/usr/sbin/haproxy ; }",
    }
    files = {n: Path(server.key).parent / f"sshd-bin/{n}.service.properties" for n in properties}
    for name, file in files.items():
        file.write_text(f"{properties[name]}\n")

    async def states() -> str:
        return "".join(
            [await hosts.query("h1", ["systemctl", "is-active", "--", n]) for n in files]
        )

    units: dict[str, Any] = dict.fromkeys(properties, "active")
    systemd.set_state("running", **units)
    await runtime.stop("h1", "kube-apiserver", 60, 1)
    for file in files.values():
        file.unlink()
    assert await states() == "inactive\ninactive\nactive\n"
    await runtime.start("h1", "kube-apiserver", 1)
    assert await states() == "active\n" * 3


@pytest.mark.parametrize(("job", "error"), [("", "was started again"), ("7", "is still active")])
async def test_restarted_unit_is_distinguished_from_a_queued_stop(
    runtime: Units, systemd: Systemd, job: str, error: str
) -> None:
    systemd.set_state("degraded", etcd=f"active\nJob={job}")
    with pytest.raises(Temporary, match=error):
        await runtime.stop("h1", "etcd", 0, 1)
    systemd.set_state("running")


async def test_unit_states_are_read_from_systemd(
    connections: Connections, layout: LayoutConfig, systemd: Systemd
) -> None:
    reader = HostReader(connections, layout, "/nonexistent", 5.0)
    systemd.set_state("degraded", etcd="active", kubelet="failed")
    host = await reader.read(H1)
    assert {i.component: (i.state, i.since, i.logs) for i in host.installed} == {
        "etcd": ("up", 7.0, "journalctl -u etcd.service"),
        "kubelet": ("failed", 7.0, "journalctl -u kubelet.service"),
    }


@pytest.mark.parametrize(
    ("package", "release"),
    [("1.36.0-1.1", "1.36.0"), ("1.38.0~rc.0-1.1", "1.38.0-rc.0"), ("1.36.0~ds1-1", "1.36.0")],
)
async def test_kubeadm_worker_reports_its_kubelet_package_version(
    package: str, release: str, connections: Connections, systemd: Systemd, server: SshConfig
) -> None:
    """A worker has no static pods, unlike a control plane node."""
    query = Path(server.key).parent / "sshd-bin" / "dpkg-query"
    query.write_text(f"#!/bin/sh\necho installed {package}\n")
    query.chmod(0o755)
    systemd.set_state("running", kubelet="active")
    worker = msgspec.structs.replace(H1, roles=("worker",))
    reader = HostReader(connections, LayoutConfig(kind="kubeadm"), "/nonexistent", 5.0)
    assert (await reader.read(worker)).component("kubelet").selected_version == release


async def test_control_plane_node_reports_the_api_endpoint_of_its_controllers(
    server: SshConfig, connections: Connections, systemd: Systemd, tmp_path: Path
) -> None:
    kubelet(server, tmp_path, "3.6.14")
    named = tmp_path / "controller-manager.conf"
    named.write_text("clusters:\n- cluster:\n    server: https://198.18.0.1:6443\n")
    (tmp_path / "kube-controller-manager.yaml").write_text(
        "spec:\n  containers:\n  - name: kube-controller-manager\n    image: k/cm:v1.36.0\n"
        f"    command:\n    - kube-controller-manager\n    - --kubeconfig={named}\n"
        f"    volumeMounts: [{{name: conf, mountPath: {named}}}]\n"
        f"  volumes: [{{name: conf, hostPath: {{path: {named}}}}}]\n"
    )
    systemd.set_state("running", kubelet="active")
    layout = LayoutConfig(kind="kubeadm", manifests=str(tmp_path))
    reader = HostReader(connections, layout, "/nonexistent", 5.0)
    control_plane = msgspec.structs.replace(H1, roles=("control-plane",))
    host = await reader.read(control_plane)
    assert host.api_server_urls["kube-controller-manager"] == "https://198.18.0.1:6443"
    again = await reader.read(control_plane, host)
    assert again.api_server_urls == host.api_server_urls


async def test_missing_file_of_a_pod_is_named_by_its_host_path(
    server: SshConfig, connections: Connections, systemd: Systemd, tmp_path: Path
) -> None:
    """A volume can mount a host file at a path that does not exist on the host."""
    kubelet(server, tmp_path, "3.6.14")
    (tmp_path / "pki").mkdir()
    (tmp_path / "kube-scheduler.yaml").write_text(
        "spec:\n  containers:\n  - name: kube-scheduler\n    image: k/s:v1.36.0\n    command:\n"
        f"    - kube-scheduler\n    - --tls-cert-file={tmp_path}/s.crt\n"
        f"    - --client-ca-file={tmp_path}/pki/ca.crt\n    volumeMounts:\n"
        f"    - mountPath: {tmp_path}/s.crt\n      name: cert\n"
        f"    - mountPath: {tmp_path}/pki\n      name: pki\n"
        "  volumes:\n  - hostPath:\n      path: /srv/certs/scheduler.crt\n    name: cert\n"
        f"  - name: pki\n    hostPath: \n      path: {tmp_path}/pki\n"
    )
    systemd.set_state("running", kubelet="active")
    layout = LayoutConfig(kind="kubeadm", manifests=str(tmp_path))
    reader = HostReader(connections, layout, "/nonexistent", 5.0)
    host = await reader.read(msgspec.structs.replace(H1, roles=("control-plane",)))
    missing = {path for path, by in host.missing.items() if by == "kube-scheduler"}
    assert missing == {f"{tmp_path}/pki/ca.crt", "/srv/certs/scheduler.crt"}


async def test_host_that_is_shutting_down_is_unreachable(
    runtime: Units, connections: Connections, layout: LayoutConfig, systemd: Systemd
) -> None:
    """Unit states mean nothing during a shutdown or while systemd is not responding."""
    reader = HostReader(connections, layout, "/nonexistent", 5.0)
    systemd.set_state("stopping", etcd="active")
    assert (await reader.read(H1)).reachable
    systemd.set_state("stopping", etcd="inactive")
    with pytest.raises(Unreachable, match="shutting down"):
        await reader.read(H1)
    with pytest.raises(Temporary, match="shutting down"):
        await runtime.start("h1", "etcd", 20)
    systemd.set_state("silent")
    with pytest.raises(Unreachable, match="is not responding"):
        await reader.read(H1)
    with pytest.raises(Temporary, match="is not responding"):
        await runtime.stop("h1", "etcd", 1, 20)


async def test_systemd_timeout_is_retryable(runtime: Units, systemd: Systemd) -> None:
    systemd.set_state("busy")
    with pytest.raises(Temporary, match=r"is not responding: .*Connection timed out"):
        await runtime.stop("h1", "etcd", 1, 20)
    systemd.set_state("masked")
    with pytest.raises(StepFailed, match=r"systemctl start failed: .*is masked") as refused:
        await runtime.start("h1", "etcd", 20)
    assert not isinstance(refused.value, Temporary)


@pytest.mark.parametrize("active", ["inactive", "failed"])
async def test_queued_start_is_not_a_failure(
    hosts: SshHosts, layout: LayoutConfig, systemd: Systemd, active: str
) -> None:
    """The unit stays inactive while its start job waits in the systemd queue."""
    states = iter([active] * 15 + ["active"] * 3)  # About two seconds.

    class Queued(Units):
        async def _active_state(self, host: str, unit: str) -> str:
            # Shorten the timeout only now, because sending the command can be slow.
            hosts.call_seconds = 1.0
            return next(states)

    runtime = Queued(hosts, layout, TimeoutConfig())
    systemd.set_state("running")
    if active == "inactive":
        await runtime.start("h1", "etcd", 20)
    else:
        with pytest.raises(StepFailed, match=r"etcd\.service on h1 is failed"):
            await runtime.start("h1", "etcd", 20)


UTILITY = """\
#!/bin/sh
case $2 in
restore) mkdir -p "$5" ;;
status) echo '{"revision": 7, "totalKey": 3}' ;;
esac
"""


async def test_snapshot_of_etcd_3_4_is_verified_with_the_staged_etcdutl(
    hosts: SshHosts, layout: LayoutConfig, tmp_path: Path
) -> None:
    etcd, snapshot = Path(layout.root, "etcd"), tmp_path / "snapshot.db"
    (etcd / "3.4.45").mkdir(parents=True)
    (etcd / "current").symlink_to("3.4.45")
    snapshot.write_bytes(b"data")
    known = {hashlib.sha256(UTILITY.encode()).hexdigest()}
    with pytest.raises(StepFailed, match="no etcdutl"):
        await hosts.restore_snapshot("h1", snapshot, 7, 1, known)
    (etcd / "3.5.33").mkdir()
    tool = etcd / "3.5.33" / "etcdutl"
    tool.write_text(UTILITY)
    tool.chmod(0o755)
    with pytest.raises(StepFailed, match="no etcdutl"):
        await hosts.restore_snapshot("h1", snapshot, 7, 1, {"0" * 64})
    message = await hosts.restore_snapshot("h1", snapshot, 7, 1, known)
    assert message == "Test restore on h1: 3 keys at revision 7"


async def test_only_the_least_recently_used_idle_worker_is_disconnected(server: SshConfig) -> None:
    workers = [HostConfig(name=name, address=H1.address, roles=("worker",)) for name in "abc"]
    pool = Connections(server, Inventory([H1, *workers]), max_idle_workers=1)

    async def shell_pid(name: str) -> str:
        return (await pool.query(name, ["sh", "-c", "echo $PPID"], timeout=60)).out

    try:
        before = {name: await shell_pid(name) for name in ("h1", "a")}
        async with pool.process("a", ["cat"], timeout=120):
            before |= {name: await shell_pid(name) for name in "bc"}
            kept = [name for name in ("h1", "a", "c", "b") if await shell_pid(name) == before[name]]
        assert kept == ["h1", "a", "c"]
    finally:
        await pool.aclose()
