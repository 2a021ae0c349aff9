"""Reading and changing static pods on a host over a real sshd."""

import hashlib
import os
import signal
import stat
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import anyio
import msgspec
import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, HostReader, Inventory, SshHosts, StaticPods
from pawl.core.model.errors import CheckExpired, StepFailed, Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease, StagedFile
from pawl.output.logs import log_to_file
from support.fake_kubelet import kubelet
from support.sshd import SSHD, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("etcd",))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


@pytest.fixture
async def connections(server: SshConfig, tmp_path: Path) -> AsyncIterator[Connections]:
    kubelet(server, tmp_path / "manifests", "3.6.14")
    opened = Connections(server, Inventory([H1]))
    yield opened
    await opened.aclose()


@pytest.fixture
def layout(tmp_path: Path) -> LayoutConfig:
    return LayoutConfig(
        kind="kubeadm",
        manifests=f"{tmp_path}/manifests",
        root=f"{tmp_path}/opt",
        epoch_file=f"{tmp_path}/var/epoch",
    )


async def test_flag_check_ignores_files_that_exist_only_in_the_pod(
    connections: Connections, layout: LayoutConfig, tmp_path: Path
) -> None:
    """The check runs the binary on the host, where the pod's mounted files may not exist."""
    binary = tmp_path / "opt/etcd/3.7.0/etcd"
    binary.parent.mkdir(parents=True)
    binary.write_text(
        "#!/bin/sh\necho 'Error: [open /in/pod: no such file or directory, unknown flag: --x]'\n"
    )
    binary.chmod(0o755)
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    assert await pods.flag_errors("h1", "etcd", "3.7.0", ["--x"]) == ("unknown flag: --x",)


async def test_binary_outside_the_root_directory_is_not_executed(
    connections: Connections, layout: LayoutConfig
) -> None:
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    with pytest.raises(StepFailed, match="not a valid component and version"):
        await pods.flag_errors("h1", "/bin/true", "/tmp", [])


async def test_grace_period_is_set_while_the_pod_is_stopped(
    connections: Connections, layout: LayoutConfig
) -> None:
    """A runner that takes over restarts the pod with its previous settings."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    reader = HostReader(connections, layout, "/none", 10.0)
    before = (await reader.read(H1)).component("etcd")
    release = HostRelease(component="etcd", version=before.selected_version, files={})
    for start, grace in ((pods.recover, None), (pods.start, 70.0)):
        await pods.stop("h1", "etcd", 10.0, 1, restart_release=release)
        await pods.set_flags("h1", "etcd", [*before.flags, "--new"], 1, grace=70)
        await start("h1", "etcd", 1)
        now = (await reader.read(H1)).component("etcd")
        assert (now.grace, "--new" in now.flags) == (grace, bool(grace))


ETCD = {"etcd": hashlib.sha256(b"#!/bin/sh\necho etcd Version: 3.7.0\n").hexdigest()}
FILES = [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in ETCD.items()]
RELEASE = HostRelease(component="etcd", version="3.7.0", files=ETCD)


async def test_removed_image_is_pulled_and_verified_again(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    """The kubelet removes unused images under disk pressure, and the tag may then refer to a
    different image in the registry."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    removed, build = (Path(server.key).parent / "sshd-bin" / name for name in ("removed", "build"))
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    assert await pods.has_image("h1", "etcd", "3.7.0")
    removed.touch()
    assert not await pods.has_image("h1", "etcd", "3.7.0")
    crictl = Path(server.key).parent / "sshd-bin/crictl"
    pulls = crictl.read_text()
    crictl.write_text(pulls.replace("pull*)", "pull*) echo not found >&2; exit 1 ;;\nno)"))
    with pytest.raises(StepFailed, match=r"etcd:3\.7\.0-0 was removed from h1 .*: not found"):
        await pods.switch("h1", RELEASE, 1)
    crictl.write_text(pulls)
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    assert await pods.has_image("h1", "etcd", "3.7.0")
    build.write_text("echo changed")
    assert not await pods.has_image("h1", "etcd", "3.7.0")
    with pytest.raises(StepFailed, match=r"etcd:3\.7\.0-0 on h1 now refers to a different image"):
        await pods.switch("h1", RELEASE, 1)
    with pytest.raises(StepFailed, match="does not match the approved checksum"):
        await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    reader = HostReader(connections, layout, "/none", 10.0)
    assert (await reader.read(H1)).component("etcd").selected_version == "3.6.14"


async def test_pod_does_not_start_from_an_image_that_changed_after_staging(
    connections: Connections, layout: LayoutConfig, server: SshConfig, tmp_path: Path
) -> None:
    """Any pod on the node can pull the tag again. The previous release is also verified when it is
    restored."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    build = Path(server.key).parent / "sshd-bin/build"
    manifest = tmp_path / "manifests/etcd.yaml"
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    await pods.stop("h1", "etcd", 5.0, 1)
    await pods.switch("h1", RELEASE, 1)
    build.write_text("echo changed")
    with pytest.raises(StepFailed, match=r"etcd:3\.7\.0-0 on h1 now refers to a different image"):
        await pods.start("h1", "etcd", 1)
    assert not manifest.exists()
    build.unlink()
    await pods.start("h1", "etcd", 1)
    await pods.stop("h1", "etcd", 5.0, 1, restart_release=RELEASE)
    build.write_text("echo changed")
    with pytest.raises(StepFailed, match=r"etcd:3\.7\.0-0 on h1 now refers to a different image"):
        await pods.recover("h1", "etcd", 2)
    assert not manifest.exists()
    build.unlink()
    await pods.recover("h1", "etcd", 2)
    assert manifest.exists()


async def test_upgrade_leaves_the_frozen_registry_and_rollback_needs_no_pull(
    connections: Connections, layout: LayoutConfig, server: SshConfig, tmp_path: Path
) -> None:
    old, new = "k8s.gcr.io/etcd:3.6.14-0", "registry.k8s.io/etcd:3.7.0-0"
    present, manifest = (
        Path(server.key).parent / "sshd-bin/images",
        tmp_path / "manifests/etcd.yaml",
    )
    present.write_text(f"{old}\n")
    manifest.write_text(manifest.read_text().replace("registry.k8s.io", "k8s.gcr.io"))
    digest = hashlib.sha256(b"#!/bin/sh\necho etcd Version: 3.6.14\n").hexdigest()
    previous = replace(RELEASE, version="3.6.14", files={"etcd": digest})
    for release, image in ((RELEASE, new), (previous, old)):
        pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
        files = [StagedFile(name="etcd", path=None, sha256=release.files["etcd"])]
        await pods.stage("h1", "etcd", release.version, files, 1)
        await pods.stop("h1", "etcd", 5.0, 1)
        await pods.switch("h1", release, 1)
        await pods.start("h1", "etcd", 1)
        assert f"image: {image}\n" in manifest.read_text()
    assert present.read_text().split() == [old, new]


async def test_image_is_pulled_again_only_if_the_local_copy_does_not_match(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    """The registry may now serve a different image under the tag that is running."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    crictl, build = (Path(server.key).parent / "sshd-bin" / name for name in ("crictl", "build"))
    text = crictl.read_text()
    crictl.write_text(text.replace("pull*)", 'pull*) echo "echo changed" >"$here/build" ;;\nno)'))
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    assert not build.exists()
    build.write_text("echo old")
    crictl.write_text(text.replace("pull*)", 'pull*) rm "$here/build" ;;\nno)'))
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    assert await pods.has_image("h1", "etcd", "3.7.0")


async def test_binary_missing_from_the_image_is_uploaded(
    connections: Connections, layout: LayoutConfig, tmp_path: Path
) -> None:
    """The Kubernetes etcd images up to 3.6.5 do not contain etcdutl."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    etcd = hashlib.sha256(b"#!/bin/sh\necho etcd Version: 3.5.21\n").hexdigest()
    tool = tmp_path / "etcdutl"
    tool.write_text("a tool")
    files = [
        StagedFile(name="etcd", path=None, sha256=etcd),
        StagedFile(name="etcdutl", path=tool, sha256=hashlib.sha256(b"a tool").hexdigest()),
    ]
    with pytest.raises(StepFailed, match=r"etcd:3\.5\.21-0 does not contain etcdutl"):
        await pods.stage("h1", "etcd", "3.5.21", [replace(f, path=None) for f in files], 1)
    await pods.stage("h1", "etcd", "3.5.21", files, 1)
    assert await pods.checksums("h1", "etcd", "3.5.21") == {f.name: f.sha256 for f in files}


async def test_binary_is_extracted_from_cri_o_layers(
    connections: Connections, layout: LayoutConfig, server: SshConfig, tmp_path: Path
) -> None:
    """The newest layer that has the file wins, even if it is a whiteout (a 0:0 character
    device)."""
    image, other, top, base = "a" * 64, "b" * 64, "c" * 64, "d" * 64
    store = tmp_path / "storage/overlay"
    for layer, binary in ((top, "echo etcd Version: 3.7.0"), (base, "exit 1")):
        binaries = store / layer / "diff/usr/local/bin"
        binaries.mkdir(parents=True)
        (binaries / "etcd").write_text(f"#!/bin/sh\n{binary}\n")
    (store / base / "diff/usr/local/bin/etcdutl").write_text("removed")
    os.mknod(store / top / "diff/usr/local/bin/etcdutl", stat.S_IFCHR)
    (store / top / "lower").write_text("l/BASE")
    (store / "l").mkdir()
    (store / "l/BASE").symlink_to(f"../{base}/diff")
    images = [
        {"id": id, "names": ["x"], "layer": layer, "metadata": "{}", "big-data-sizes": {"a": 1}}
        for id, layer in ((other, base), (image, top))
    ]
    (tmp_path / "storage/overlay-images").mkdir()
    (tmp_path / "storage/overlay-images/images.json").write_bytes(msgspec.json.encode(images))
    cases = f"""inspecti*) echo {image} ;;
imagefsinfo*) echo '"fsId": {{"mountpoint": "{store}-images"}},' ;;
"""
    crictl = Path(server.key).parent / "sshd-bin/crictl"
    crictl.write_text(crictl.read_text().replace("'images -o')", f"{cases}'images -o')"))
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    etcd = hashlib.sha256((store / top / "diff/usr/local/bin/etcd").read_bytes()).hexdigest()
    files = [StagedFile(name=name, path=None, sha256=etcd) for name in ("etcd", "etcdutl")]
    with pytest.raises(StepFailed, match="does not contain etcdutl"):
        await pods.stage("h1", "etcd", "3.7.0", files, 1)
    await pods.stage("h1", "etcd", "3.7.0", files[:1], 1)
    assert await pods.checksums("h1", "etcd", "3.7.0") == {"etcd": etcd}


async def test_copy_of_a_manifest_is_reported(
    connections: Connections, layout: LayoutConfig, tmp_path: Path
) -> None:
    """The kubelet also runs the copy."""
    manifest = tmp_path / "manifests/etcd.yaml"
    for name in ("etcd.yaml.bak", ".etcd.yaml.swp"):
        (manifest.parent / name).write_text(manifest.read_text())
    reader = HostReader(connections, layout, "/nonexistent", 10.0)
    first = await reader.read(H1)
    assert first.manifests == {"etcd": (str(manifest), f"{manifest}.bak")}
    assert (await reader.read(H1, first)).manifests == first.manifests


async def test_second_stop_terminates_a_pod_that_the_kubelet_ignores(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    """Regression test: a kubelet that booted without its API server never stopped etcd."""
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    async with await anyio.open_process(["sleep", "120"]) as etcd:
        crictl = Path(server.key).parent / "sshd-bin/crictl"
        crictl.write_text(f"#!/bin/sh\n[ ! -e /proc/{etcd.pid} ] || echo {etcd.pid}\n")
        with pytest.raises(CheckExpired, match="is still running"):
            await pods.stop("h1", "etcd", 0.1, 1)
        with pytest.raises(CheckExpired):
            await pods.stop("h1", "etcd", 0.1, 1, checked_at_uptime=0.0)
        assert Path(f"/proc/{etcd.pid}").exists(), "an expired safety check permitted the signal"
        await pods.stop("h1", "etcd", 30.0, 1)
        assert await etcd.wait() == -signal.SIGTERM


async def test_unresponsive_container_runtime_does_not_count_as_a_missing_image(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    await pods.stage("h1", "etcd", "3.7.0", FILES, 1)
    (Path(server.key).parent / "sshd-bin/crictl").write_text("#!/bin/sh\nexit 1\n")
    with pytest.raises(Unreachable, match="container runtime does not respond"):
        await pods.switch("h1", RELEASE, 1)
    with pytest.raises(Unreachable, match="container runtime does not respond"):
        await pods.stage("h1", "etcd", "3.7.0", FILES, 1)


async def test_unresponsive_container_runtime_is_reported(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    """Regression test: pods that could not be listed were reported as starting or as failed."""
    crictl = Path(server.key).parent / "sshd-bin/crictl"
    crictl.write_text("#!/bin/sh\necho 'dial unix: no such file' >&2\nexit 1\n")
    with pytest.raises(Unreachable, match="dial unix"):
        await HostReader(connections, layout, "/nonexistent", 10.0).read(H1)
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    with pytest.raises(Unreachable, match=r"dial unix.*check the container runtime"):
        await pods.running_checksum("h1", "etcd")
    with pytest.raises(Unreachable, match=r"dial unix.*check the container runtime"):
        await pods.start("h1", "etcd", 1)


@pytest.mark.parametrize(
    "built",
    [
        "cp /bin/sh sbin/etcd",
        "ln -s /other sbin/etcd",
        "rm bin/etcd && cp /bin/sh sbin/etcd",
        "ln -sf /other bin/etcd",
        'mv bin "$genuine" && ln -s "$genuine" bin',
        'mv bin "$genuine" && ln -s "$genuine" bin && mkdir x && cp /bin/sh x/etcd',
    ],
)
async def test_image_that_could_run_an_unverified_binary_is_rejected(
    connections: Connections, layout: LayoutConfig, server: SshConfig, tmp_path: Path, built: str
) -> None:
    """The manifest runs `etcd`, and the image's PATH and symlinks determine which file that is."""
    ctr = Path(server.key).parent / "sshd-bin/ctr"
    more = f'genuine={tmp_path}/bin; cd "$6/usr/local" && mkdir sbin && {built}'
    ctr.write_text(ctr.read_text().replace("\t;;\nunmount)", f"\t{more}\n\t;;\nunmount)"))
    released = tmp_path / "etcd"
    released.write_text("#!/bin/sh\necho etcd Version: 3.7.0\n")
    pods = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    with pytest.raises(StepFailed, match="may run a binary other than /usr/local/bin/etcd"):
        await pods.stage("h1", "etcd", "3.7.0", [replace(f, path=released) for f in FILES], 1)
    assert not await pods.checksums("h1", "etcd", "3.7.0")


async def test_host_without_crictl_is_read_from_its_manifests(
    connections: Connections, layout: LayoutConfig, server: SshConfig
) -> None:
    (Path(server.key).parent / "sshd-bin/crictl").unlink()
    host = await HostReader(connections, layout, "/nonexistent", 10.0).read(H1)
    assert host.missing_tools == ("crictl",)
    assert (host.component("etcd").state, host.component("etcd").running_version) == (
        "up",
        "3.6.14",
    )


@pytest.mark.parametrize("has_time_match", [True, False])
async def test_iptables_rule_outlives_the_sudo_session_or_pawl_warns(
    layout: LayoutConfig, tmp_path: Path, capsys: pytest.CaptureFixture[str], has_time_match: bool
) -> None:
    calls, status = tmp_path / "calls", tmp_path / "status"
    status.write_text("403")
    iptables = f'echo "$*" >>{calls}; echo "no time match" >&2; exit {int(not has_time_match)}'
    with sshd(tmp_path, user="ops") as ssh, log_to_file(tmp_path, "run"):
        kubelet(ssh, tmp_path / "manifests", "1.36.0")
        manifest = (tmp_path / "manifests/etcd.yaml").read_text().replace("etcd", "kube-apiserver")
        saved = tmp_path / "var/epoch.stopped/kube-apiserver/pod.yaml"
        saved.parent.mkdir(parents=True)
        saved.write_text(manifest.replace("1.36.0-0", "v1.36.0"))
        for name, script in (("iptables", iptables), ("curl", f"cat {status}")):
            (tmp_path / "sshd-bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (tmp_path / "sshd-bin" / name).chmod(0o755)
        async with aclosing(Connections(ssh, Inventory([H1]))) as opened:
            hosts = SshHosts(opened, layout, TimeoutConfig())
            pods = StaticPods(hosts, layout, TimeoutConfig(), proxied_port=6443)
            await pods.start("h1", "kube-apiserver", 1)
    assert ("no time match" in capsys.readouterr().err) != has_time_match
    assert " -D " not in calls.read_text()
    status.write_text("200")
    with anyio.fail_after(120):
        while has_time_match and " -D " not in calls.read_text():
            await anyio.sleep(0.1)
