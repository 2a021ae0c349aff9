"""The `Runtime` port: what pawl relies on, asked of each way to run components in the same words.

A new adapter adds a fixture that runs a test against a `Rig`, and its name to `RUNTIMES`.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import anyio
import msgspec
import pytest

from pawl.core.adapters.hosts import Connections, HostReader, Inventory, SshHosts, StaticPods, Units
from pawl.core.model.errors import Fenced, StepFailed, Temporary
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import BinaryConfig, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease, Hosts, OutOfServiceRecord, Runtime, StagedFile
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.fake_kubelet import kubelet
from support.sshd import SSHD, Systemd, sshd

RUNTIMES = ("simulated", "units", "units_of_other_names", "plain_files", "static_pods")
OLD, NEW = "3.5.33", "3.6.14"
PROGRAM = "#!/bin/sh\necho etcd Version: {}\n"


@dataclass(frozen=True)
class Rig:
    """A host with the role etcd whose epoch is 5 at most. `read`: etcd there, as facts tell it."""

    host: str
    hosts: Hosts
    runtime: Runtime
    read: Callable[[], Awaitable[Installed]]


Test = Callable[[Rig], Awaitable[None]]


@pytest.fixture
def simulated() -> Callable[[Test], None]:
    def go(test: Test) -> None:
        async def run() -> None:
            session = SimCluster(etcd_version=OLD, elections=None).session("me")

            async def read() -> Installed:
                return (await session.observer.observe()).installed("etcd-1", "etcd")

            await test(Rig("etcd-1", session.hosts, session.runtime, read))

        run_virtual(run())

    return go


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    if not Path(SSHD).exists() or os.geteuid() != 0:
        pytest.skip("needs sshd, and root for its logins")
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


def over_ssh(server: SshConfig, unit: str, *, plain: bool = False) -> Callable[[Test], None]:
    """Units with that name, below a directory of their own. `plain`: as kubespray has etcd, a plain
    file with a variable for each flag."""
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))

    async def run(test: Test, base: str) -> None:
        layout = LayoutConfig(
            root=f"{base}/opt", etcd_flags=f"{base}/etcd.env", epoch=f"{base}/var/epoch", unit=unit
        )
        if plain:
            program = Path(base, "bin/etcd")
            program.parent.mkdir()
            program.write_text(PROGRAM.format(OLD))
            program.chmod(0o755)
            way = BinaryConfig(file=str(program), flags=f"{base}/etcd.env", variable="ETCD_")
            layout = msgspec.structs.replace(layout, programs={"etcd": way})
        connections = Connections(server, Inventory([h1]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        reader = HostReader(connections, layout, "/nonexistent", 10.0)

        async def read() -> Installed:
            return (await reader.read(h1)).component("etcd")

        try:
            await test(Rig("h1", hosts, Units(hosts, layout, TimeoutConfig()), read))
        finally:
            await connections.aclose()

    def go(test: Test) -> None:
        systemd = Systemd(server, unit)
        systemd.set_state("running", etcd="active")
        with tempfile.TemporaryDirectory(
            dir="/dev/shm" if Path("/dev/shm").is_dir() else None
        ) as d:
            anyio.run(run, test, d)

    return go


@pytest.fixture
def units(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "{component}.service")


@pytest.fixture
def units_of_other_names(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "k8s-{component}.service")


@pytest.fixture
def plain_files(server: SshConfig) -> Callable[[Test], None]:
    return over_ssh(server, "{component}.service", plain=True)


@pytest.fixture
def static_pods(server: SshConfig, tmp_path: Path) -> Callable[[Test], None]:
    """A static pod, changed through its manifest."""
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))

    async def run(test: Test, base: str) -> None:
        layout = LayoutConfig(
            kind="kubeadm",
            manifests=f"{base}/manifests",
            root=f"{base}/opt",
            epoch=f"{base}/var/epoch",
        )
        connections = Connections(server, Inventory([h1]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        reader = HostReader(connections, layout, "/nonexistent", 10.0)

        async def read() -> Installed:
            return (await reader.read(h1)).component("etcd")

        try:
            await test(Rig("h1", hosts, StaticPods(hosts, layout, TimeoutConfig()), read))
        finally:
            await connections.aclose()

    def go(test: Test) -> None:
        with tempfile.TemporaryDirectory(
            dir="/dev/shm" if Path("/dev/shm").is_dir() else None
        ) as d:
            kubelet(server, Path(d) / "manifests", OLD)
            anyio.run(run, test, d)

    return go


@pytest.fixture(params=RUNTIMES)
def provided(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    found: Callable[[Test], None] = request.getfixturevalue(request.param)
    return found


async def laid(rig: Rig, version: str, directory: Path, epoch: int = 5) -> HostRelease:
    """Stage a program that is no other's; returns it as a release."""
    file = directory / "etcd"
    file.write_text(PROGRAM.format(version))
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    files = [StagedFile(name="etcd", path=file, sha256=sha256)]
    await rig.runtime.stage(rig.host, "etcd", version, files, epoch)
    return HostRelease(component="etcd", version=version, files={"etcd": sha256})


def test_what_is_staged_lies_ready_and_changes_nothing(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        before = await rig.read()
        for _ in range(2):
            release = await laid(rig, NEW, tmp_path)
        now = await rig.read()
        assert now.ready[NEW] == release.files
        assert await rig.runtime.checksums(rig.host, "etcd", NEW) == release.files
        assert await rig.runtime.checksums(rig.host, "etcd", "3.7.0") == {}
        assert (now.chosen, now.flags, now.state) == (before.chosen, before.flags, "up")

    provided(test)


def test_a_start_runs_what_was_switched_to_and_nothing_else(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        old, new = [await laid(rig, v, tmp_path) for v in (OLD, NEW)]
        for release in (old, new, new):
            await rig.runtime.switch(rig.host, release, 5)
            assert (await rig.read()).chosen == release.version
        other = HostRelease(component="etcd", version=OLD, files=new.files)
        missing = HostRelease(component="etcd", version="3.7.0", files=new.files)
        for wrong in (other, missing):
            with pytest.raises(StepFailed):
                await rig.runtime.switch(rig.host, wrong, 5)
        assert (await rig.read()).chosen == NEW

    provided(test)


def test_flags_are_those_that_were_set(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        for flags in (("--name=a", "--v=2"), ("--name=a",)):
            await rig.runtime.set_flags(rig.host, "etcd", flags, 5)
            assert (await rig.read()).flags == flags

    provided(test)


def test_stop_and_start_find_their_work_done(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        for _ in range(2):
            await rig.runtime.stop(rig.host, "etcd", 5.0, 5)
            found = await rig.read()
            assert (found.state, found.up, found.by_pawl) == ("down", False, False)
            assert await rig.runtime.running_checksum(rig.host, "etcd") == ""
        for _ in range(2):
            await rig.runtime.start(rig.host, "etcd", 5)
            assert (await rig.read()).up

    provided(test)


def test_what_an_operator_left_stopped_runs_again_as_it_did(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    """It died after the new version and its flags were in place, and before the start."""

    async def test(rig: Rig) -> None:
        runtime, host = rig.runtime, rig.host
        old, new = [await laid(rig, v, tmp_path) for v in (OLD, NEW)]
        await runtime.switch(host, old, 5)
        await runtime.set_flags(host, "etcd", ["--name=a"], 5)
        await runtime.stop(host, "etcd", 5.0, 5, restart_release=old)
        await runtime.switch(host, new, 5)
        await runtime.set_flags(host, "etcd", ["--name=a", "--new"], 5)
        assert (await rig.read()).by_pawl
        left = OutOfServiceRecord(what="stopped", name="etcd", epoch=5, version=OLD)
        assert await rig.hosts.claim(host, 8) == (left,)
        await runtime.revive(host, "etcd", 8)
        found = await rig.read()
        assert (found.chosen, found.flags, found.up) == (OLD, ("--name=a",), True)
        assert not found.by_pawl
        assert await rig.hosts.claim(host, 8) == ()
        await runtime.switch(host, new, 8)
        await runtime.revive(host, "etcd", 8)
        assert (await rig.read()).chosen == NEW, "it was started since"

    provided(test)


def test_a_fenced_operator_changes_nothing(
    provided: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test(rig: Rig) -> None:
        runtime, host = rig.runtime, rig.host
        old = await laid(rig, OLD, tmp_path)
        await runtime.switch(host, old, 5)
        await rig.hosts.claim(host, 9)
        before = await rig.read()
        for attempt in (
            laid(rig, NEW, tmp_path, epoch=8),
            runtime.switch(host, old, 8),
            runtime.set_flags(host, "etcd", ["--name=b"], 8),
            runtime.stop(host, "etcd", 1.0, 8),
            runtime.start(host, "etcd", 8),
            runtime.revive(host, "etcd", 8),
        ):
            with pytest.raises(Fenced):
                await attempt
        assert await rig.read() == before

    provided(test)


def test_a_stop_on_an_old_look_is_not_carried_out(provided: Callable[[Test], None]) -> None:
    async def test(rig: Rig) -> None:
        since = await rig.hosts.uptime(rig.host) - 60.0
        with pytest.raises(Temporary):
            await rig.runtime.stop(rig.host, "etcd", 1.0, 5, checked_at_uptime=since)
        assert (await rig.read()).up

    provided(test)


TASKS = "/run/containerd/io.containerd.runtime.v2.task/k8s.io"


def test_a_container_runtime_is_asked_only_for_what_may_have_changed(
    server: SshConfig, tmp_path: Path
) -> None:
    """Images where a pod runs another one; containers where containerd's tasks came or went."""
    manifests = tmp_path / "manifests"
    kubelet(server, manifests, OLD)
    crictl = Path(server.key).parent / "sshd-bin/crictl"
    asked = tmp_path / "asked"
    crictl.write_text(crictl.read_text().replace("\n", f'\necho "$1" >>{asked}\n', 1))
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))
    layout = LayoutConfig(kind="kubeadm", manifests=str(manifests), epoch=str(tmp_path / "epoch"))

    async def run() -> None:
        connections = Connections(server, Inventory([h1]))
        reader = HostReader(connections, layout, "/nonexistent", 10.0)
        first = await reader.read(h1)

        async def runs(version: str, *wanted: str) -> None:
            asked.write_text("")
            assert (await reader.read(h1, first)).component("etcd").runs == version
            assert tuple(asked.read_text().split()) == wanted

        async def changed(when: str) -> None:
            await connections.run("h1", ["touch", "-d", when, TASKS], timeout=10.0)

        try:
            assert asked.read_text().split() == ["ps", "images"]
            await runs(OLD, "ps")
            manifest = manifests / "etcd.yaml"
            manifest.write_text(manifest.read_text().replace(OLD, NEW))
            await runs(NEW, "ps", "images")
            mount = f"mount -t tmpfs tmpfs /run/containerd && mkdir -p {TASKS}"
            await connections.run("h1", ["sh", "-c", mount], timeout=10.0)
            await changed("now")
            await runs(NEW, "ps")
            await runs(NEW, "ps")
            await changed("1 hour ago")
            await runs(NEW, "ps")
            await runs(NEW)
            manifest.write_text(manifest.read_text().replace(NEW, OLD))
            await changed("2 hours ago")
            await runs(OLD, "ps", "images")
            await runs(OLD)
        finally:
            await connections.run("h1", ["umount", "/run/containerd"], timeout=10.0)
            await connections.aclose()

    place = Path("/run/containerd")  # over which the server's own mount namespace has another
    made = not place.exists()
    place.mkdir(exist_ok=True)
    try:
        anyio.run(run)
    finally:
        if made:
            place.rmdir()
