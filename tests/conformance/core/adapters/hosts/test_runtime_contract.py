"""Contract tests for the `Runtime` port, run against every way of running components.

To test a new adapter, add a fixture that runs a test against a `Rig`, and list it in `RUNTIMES`.
"""

import hashlib
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import anyio
import msgspec
import pytest

from pawl.core.adapters.hosts import (
    Connections,
    HostReader,
    Inventory,
    SshHosts,
    StaticPods,
    Units,
    operations,
)
from pawl.core.model.errors import Fenced, StepFailed, Temporary
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.operations import HostOperations, Operation
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import BinaryConfig, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease, Hosts, OutOfServiceRecord, Runtime, StagedFile
from pawl.output.logs import log_to_file
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.fake_kubelet import kubelet
from support.lab.operations import unlisted_commands
from support.sshd import SSHD, Systemd, sshd

RUNTIMES = ("simulated", "units", "hand_written_units", "plain_files", "static_pods")
OLD, NEW = "3.5.33", "3.6.14"
FAKE_BINARY = "#!/bin/sh\necho etcd Version: {}\n"


@dataclass(frozen=True)
class Rig:
    """An etcd host with an epoch of at most 5. `read` returns the facts about its etcd."""

    host: str
    hosts: Hosts
    runtime: Runtime
    read: Callable[[], Awaitable[Installed]]
    layout: LayoutConfig


Test = Callable[[Rig], Awaitable[None]]


@pytest.fixture
def simulated() -> Callable[[Test], None]:
    def run_test(test: Test) -> None:
        async def run() -> None:
            session = SimCluster(etcd_version=OLD, elections=None).session("me")

            async def read() -> Installed:
                return (await session.observer.observe()).installed("etcd-1", "etcd")

            await test(Rig("etcd-1", session.hosts, session.runtime, read, session.config.layout))

        run_virtual(run())

    return run_test


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    if not Path(SSHD).exists() or os.geteuid() != 0:
        pytest.skip("needs sshd, and root for its logins")
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


def over_ssh(server: SshConfig, unit: str, arguments: str = "$FLAGS") -> Callable[[Test], None]:
    """Run tests against systemd units with the given name, in a temporary directory.

    With other `arguments`, etcd is a plain file. With none, it has one variable for each flag.
    """
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))

    async def run(test: Test, base: str) -> None:
        layout = LayoutConfig(
            root=f"{base}/opt",
            epoch_file=f"{base}/var/epoch",
            unit=unit,
        )
        Path(base, "etcd.env").write_text("" if arguments else "ETCD_NAME=initial\n")
        if arguments == "$FLAGS":
            Path(base, "etcd.env").write_text("FLAGS=--name=initial\n")
        Systemd(server, unit).define("etcd", f"{base}/etcd.env", arguments)
        if arguments != "$FLAGS":
            binary = Path(base, "bin/etcd")
            binary.parent.mkdir()
            binary.write_text(FAKE_BINARY.format(OLD))
            binary.chmod(0o755)
            binary_config = BinaryConfig(file=str(binary))
            layout = msgspec.structs.replace(layout, binaries={"etcd": binary_config})
        connections = Connections(server, Inventory([h1]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        reader = HostReader(connections, layout, "/nonexistent", 10.0)

        async def read() -> Installed:
            return (await reader.read(h1)).component("etcd")

        try:
            await test(Rig("h1", hosts, Units(hosts, layout, TimeoutConfig()), read, layout))
        finally:
            await connections.aclose()

    def run_test(test: Test) -> None:
        systemd = Systemd(server, unit)
        systemd.set_state("running", etcd="active")
        with tempfile.TemporaryDirectory(
            dir="/dev/shm" if Path("/dev/shm").is_dir() else None
        ) as d:
            anyio.run(run, test, d)

    return run_test


@pytest.fixture
def units(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "{component}.service")


@pytest.fixture
def hand_written_units(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "k8s-{component}.service", "\\\n  --name initial")


@pytest.fixture
def plain_files(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "{component}.service", "")


@pytest.fixture
def static_pods(server: SshConfig, tmp_path: Path) -> Callable[[Test], None]:
    """A static pod, changed through its manifest."""
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))

    async def run(test: Test, base: str) -> None:
        layout = LayoutConfig(
            kind="kubeadm",
            manifests=f"{base}/manifests",
            root=f"{base}/opt",
            epoch_file=f"{base}/var/epoch",
        )
        connections = Connections(server, Inventory([h1]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        reader = HostReader(connections, layout, "/nonexistent", 10.0)

        async def read() -> Installed:
            return (await reader.read(h1)).component("etcd")

        try:
            await test(Rig("h1", hosts, StaticPods(hosts, layout, TimeoutConfig()), read, layout))
        finally:
            await connections.aclose()

    def run_test(test: Test) -> None:
        with tempfile.TemporaryDirectory(
            dir="/dev/shm" if Path("/dev/shm").is_dir() else None
        ) as d:
            kubelet(server, Path(d) / "manifests", OLD)
            anyio.run(run, test, d)

    return run_test


@pytest.fixture(params=RUNTIMES)
def provided(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    found: Callable[[Test], None] = request.getfixturevalue(request.param)
    return found


async def stage_release(rig: Rig, version: str, directory: Path, epoch: int = 5) -> HostRelease:
    """Stage a binary that is unique to this version, and return its release."""
    file = directory / "etcd"
    file.write_text(FAKE_BINARY.format(version))
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    files = [StagedFile(name="etcd", path=file, sha256=sha256)]
    await rig.runtime.stage(rig.host, "etcd", version, files, epoch)
    return HostRelease(component="etcd", version=version, files={"etcd": sha256})


def test_staging_does_not_change_the_running_component(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        before = await rig.read()
        for _ in range(2):
            release = await stage_release(rig, NEW, tmp_path)
        now = await rig.read()
        assert now.staged[NEW] == release.files
        assert await rig.runtime.checksums(rig.host, "etcd", NEW) == release.files
        assert await rig.runtime.checksums(rig.host, "etcd", "3.7.0") == {}
        assert (now.selected_version, now.flags, now.state) == (
            before.selected_version,
            before.flags,
            "up",
        )

    provided(test)


def test_switch_selects_only_a_staged_release_with_matching_checksums(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        old, new = [await stage_release(rig, v, tmp_path) for v in (OLD, NEW)]
        for release in (old, new, new):
            await rig.runtime.switch(rig.host, release, 5)
            assert (await rig.read()).selected_version == release.version
        other = HostRelease(component="etcd", version=OLD, files=new.files)
        missing = HostRelease(component="etcd", version="3.7.0", files=new.files)
        for wrong in (other, missing):
            with pytest.raises(StepFailed):
                await rig.runtime.switch(rig.host, wrong, 5)
        assert (await rig.read()).selected_version == NEW

    provided(test)


@pytest.mark.parametrize("fixture", ["units", "plain_files", "static_pods"])
def test_every_changing_command_is_a_listed_operation(
    fixture: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        layout, runtime, flags_file = rig.layout, rig.runtime, (await rig.read()).flags_file
        with log_to_file(tmp_path, "run") as log:
            release = await stage_release(rig, NEW, tmp_path)
            await runtime.stop(rig.host, "etcd", 5.0, 5)
            await runtime.switch(rig.host, release, 5)
            await runtime.set_flags(rig.host, "etcd", ("--name=a",), 5)
            await runtime.start(rig.host, "etcd", 5)
            await rig.hosts.remove_staged(rig.host, "etcd", OLD, 5)
        listed = [
            operations.stage(f"{layout.root}/etcd/{NEW}", release.files),
            operations.stop(layout, "etcd"),
            operations.write(flags_file or operations.saved_manifest(layout, "etcd")),
            operations.start(layout, "etcd"),
            operations.remove_staged(layout, "etcd", OLD),
        ]
        if not layout.is_pod("etcd"):
            listed.append(operations.switch(layout, release, runtime.delivery("etcd"), ""))

        def unlisted(among: list[Operation]) -> list[str]:
            found = HostOperations(hosts={rig.host: tuple(among)})
            return unlisted_commands(log.read_text().splitlines(), found)

        assert unlisted(listed) == []
        for omitted in listed:
            assert unlisted([each for each in listed if each != omitted]), omitted

    request.getfixturevalue(fixture)(test)


def test_flags_are_read_back_as_set(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        for flags in (("--name=a", "--v=2"), ("--name=a",)):
            await rig.runtime.set_flags(rig.host, "etcd", flags, 5)
            assert (await rig.read()).flags == flags

    provided(test)


def test_stop_and_start_are_idempotent(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        for _ in range(2):
            await rig.runtime.stop(rig.host, "etcd", 5.0, 5)
            found = await rig.read()
            assert (found.state, found.up, found.stopped_by_pawl) == ("down", False, False)
            assert await rig.runtime.running_checksum(rig.host, "etcd") == ""
        for _ in range(2):
            await rig.runtime.start(rig.host, "etcd", 5)
            assert (await rig.read()).up

    provided(test)


def test_component_left_stopped_by_a_runner_restarts_with_its_previous_release(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    """The runner crashed after it installed the new version and flags but before it started
    them."""

    async def test(rig: Rig) -> None:
        runtime, host = rig.runtime, rig.host
        old, new = [await stage_release(rig, v, tmp_path) for v in (OLD, NEW)]
        await runtime.switch(host, old, 5)
        await runtime.set_flags(host, "etcd", ["--name=a"], 5)
        await runtime.stop(host, "etcd", 5.0, 5, restart_release=old)
        await runtime.switch(host, new, 5)
        await runtime.set_flags(host, "etcd", ["--name=a", "--new"], 5)
        assert (await rig.read()).stopped_by_pawl
        stopped = OutOfServiceRecord(what="stopped", name="etcd", epoch=5, version=OLD)
        assert await rig.hosts.claim(host, 8) == (stopped,)
        await runtime.recover(host, "etcd", 8)
        found = await rig.read()
        assert (found.selected_version, found.flags, found.up) == (OLD, ("--name=a",), True)
        assert not found.stopped_by_pawl
        assert await rig.hosts.claim(host, 8) == ()
        await runtime.switch(host, new, 8)
        await runtime.recover(host, "etcd", 8)
        assert (await rig.read()).selected_version == NEW, (
            "the component has already been restarted"
        )

    provided(test)


def test_fenced_runner_changes_nothing(provided: Callable[[Test], None], tmp_path: Path) -> None:
    async def test(rig: Rig) -> None:
        runtime, host = rig.runtime, rig.host
        old = await stage_release(rig, OLD, tmp_path)
        await runtime.switch(host, old, 5)
        await rig.hosts.claim(host, 9)
        before = await rig.read()
        for attempt in (
            stage_release(rig, NEW, tmp_path, epoch=8),
            runtime.switch(host, old, 8),
            runtime.set_flags(host, "etcd", ["--name=b"], 8),
            runtime.stop(host, "etcd", 1.0, 8),
            runtime.start(host, "etcd", 8),
            runtime.recover(host, "etcd", 8),
        ):
            with pytest.raises(Fenced):
                await attempt
        assert await rig.read() == before

    provided(test)


def test_stop_is_rejected_after_the_safety_check_expires(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        since = await rig.hosts.uptime(rig.host) - 60.0
        with pytest.raises(Temporary):
            await rig.runtime.stop(rig.host, "etcd", 1.0, 5, checked_at_uptime=since)
        assert (await rig.read()).up

    provided(test)


TASKS = "/run/containerd/io.containerd.runtime.v2.task/k8s.io"


def test_container_runtime_is_queried_only_when_its_state_may_have_changed(
    server: SshConfig, tmp_path: Path
) -> None:
    """Images are listed when a pod's image changes, and containers when containerd's tasks
    change."""
    manifests = tmp_path / "manifests"
    kubelet(server, manifests, OLD)
    crictl = Path(server.key).parent / "sshd-bin/crictl"
    call_log = tmp_path / "calls"
    crictl.write_text(crictl.read_text().replace("\n", f'\necho "$1" >>{call_log}\n', 1))
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))
    layout = LayoutConfig(
        kind="kubeadm", manifests=str(manifests), epoch_file=str(tmp_path / "epoch")
    )

    async def run() -> None:
        connections = Connections(server, Inventory([h1]))
        reader = HostReader(connections, layout, "/nonexistent", 10.0)
        first = await reader.read(h1)

        async def assert_reads(version: str, *expected: str) -> None:
            call_log.write_text("")
            assert (await reader.read(h1, first)).component("etcd").running_version == version
            assert tuple(call_log.read_text().split()) == expected

        async def set_tasks_mtime(when: str) -> None:
            await connections.run("h1", ["touch", "-d", when, TASKS], timeout=10.0)

        try:
            assert call_log.read_text().split() == ["ps", "images"]
            await assert_reads(OLD, "ps")
            manifest = manifests / "etcd.yaml"
            manifest.write_text(manifest.read_text().replace(OLD, NEW))
            await assert_reads(NEW, "ps", "images")
            mount = f"mount -t tmpfs tmpfs /run/containerd && mkdir -p {TASKS}"
            await connections.run("h1", ["sh", "-c", mount], timeout=10.0)
            await set_tasks_mtime("now")
            await assert_reads(NEW, "ps")
            await assert_reads(NEW, "ps")
            await set_tasks_mtime("1 hour ago")
            await assert_reads(NEW, "ps")
            await assert_reads(NEW)
            manifest.write_text(manifest.read_text().replace(NEW, OLD))
            await set_tasks_mtime("2 hours ago")
            await assert_reads(OLD, "ps", "images")
            await assert_reads(OLD)
        finally:
            await connections.run("h1", ["umount", "/run/containerd"], timeout=10.0)
            await connections.aclose()

    directory = Path("/run/containerd")  # The test mounts over this in sshd's mount namespace.
    created = not directory.exists()
    directory.mkdir(exist_ok=True)
    try:
        anyio.run(run)
    finally:
        if created:
            directory.rmdir()
