"""A restore reinstates the binary or image that was running at snapshot time."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.formats.host_config.etcd import Launch, resolve
from pawl.core.model.errors import Refused
from pawl.core.model.events import Backup
from pawl.core.model.facts import edits
from pawl.core.model.facts.etcd_settings import Setting
from pawl.core.model.facts.images import image_of
from pawl.core.model.settings.layout import BinaryConfig, LayoutConfig
from pawl.core.planning.rollback import manual_restore, pods, restore
from support.cluster_states import cluster, config


def test_plain_file_is_replaced_by_the_snapshot_time_binary(tmp_path: Path) -> None:
    original, file = tmp_path / "opt/etcd/3.5.33/etcd", tmp_path / "bin/etcd"
    for path, text in ((original, "old"), (file, "new")):
        path.parent.mkdir(parents=True)
        path.write_text(text)
    state = cluster(members=1)
    binary_config = BinaryConfig(file=str(file))
    layout = LayoutConfig(kind="kubeadm", root=f"{tmp_path}/opt", binaries={"etcd": binary_config})
    step = restore.RestoreStep(host="etcd-1", operation="select", version="3.5.33")
    attempt = restore.Restore(sha256="0", size=1, at=0.0, bump=0, members=())
    (command,) = restore.commands(step, attempt, replace(config(state), layout=layout))
    subprocess.run(command.argv, check=True)
    assert (file.read_text(), file.stat().st_mode & 0o777) == ("old", 0o755)
    assert [p.name for p in file.parent.iterdir()] == ["etcd"]


@pytest.mark.parametrize(
    "image",
    [
        "registry.k8s.io/etcd:3.6.14-0",
        "registry.k8s.io/etcd:3.6.14-0@sha256:0a1b",
        '"reg.example:5000/k8s/etcd:3.6.14"',
        "quay.io/coreos/etcd:v3.6.14",
    ],
)
def test_static_pod_gets_the_snapshot_time_image(tmp_path: Path, image: str) -> None:
    """The tag keeps its existing format."""
    manifest = tmp_path / "etcd.yaml"
    text = "    image: {}\n    name: etcd\n"
    manifest.write_text(text.format(image))
    manifest.chmod(0o600)
    layout = LayoutConfig(kind="kubeadm", manifests=str(tmp_path))
    subprocess.run(pods.command("select", "etcd", "3.5.33", layout), check=True)
    original = image_of(image.strip('"'), "3.5.33")
    assert (manifest.read_text(), manifest.stat().st_mode & 0o777) == (
        text.format(f'"{original}"' if '"' in image else original),
        0o600,
    )
    assert list(tmp_path.iterdir()) == [manifest]


@pytest.mark.parametrize("answers", [True, False])
def test_static_pod_has_stopped_only_once_its_containers_are_gone(
    tmp_path: Path, answers: bool
) -> None:
    """Regression test: when crictl failed, the etcd data was moved while etcd was still running."""
    manifests, crictl = tmp_path / "manifests", tmp_path / "crictl"
    manifests.mkdir()
    (manifests / "etcd.yaml").touch()
    left = tmp_path / "left"  # a container that exits at the second poll
    left.touch()
    runs = f"! test -e {left} || {{ echo id; test -e {manifests}/etcd.yaml || rm {left}; }}"
    crictl.write_text(f"#!/bin/sh\n{runs if answers else 'exit 1'}\n")
    crictl.chmod(0o755)
    argv = pods.command("stop", "etcd", "", LayoutConfig(kind="kubeadm", manifests=str(manifests)))
    argv = [str(tmp_path / "aside") if word == pods.ASIDE else word for word in argv]
    path = f"{tmp_path}:{os.environ['PATH']}"
    done = subprocess.run(argv, env={"PATH": path}, check=False)
    assert (done.returncode == 0) is answers
    assert left.exists() is not answers
    assert (manifests / "etcd.yaml").exists() is not answers


def test_restore_stops_a_pod_that_the_kubelet_ignores(tmp_path: Path) -> None:
    for name, script in {
        "crictl": 'if [ "$1" = stop ]; then echo "$@" >>calls; else [ -e calls ] || echo id; fi',
        "systemctl": 'echo "$@" >>calls',
        "sleep": "",
    }.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "etcd.yaml").touch()
    layout = LayoutConfig(kind="kubeadm", manifests=str(tmp_path), epoch_file=f"{tmp_path}/epoch")
    argv = ["aside" if w == pods.ASIDE else w for w in pods.command("stop", "etcd", "", layout)]
    subprocess.run(argv, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"}, cwd=tmp_path, check=True)
    assert (tmp_path / "calls").read_text() == "stop id\ntry-restart kubelet\n"


def test_restore_starts_a_pod_that_an_interrupted_upgrade_left_stopped(tmp_path: Path) -> None:
    parked, crictl = tmp_path / "epoch.stopped/etcd/pod.yaml", tmp_path / "crictl"
    parked.parent.mkdir(parents=True)
    parked.write_text("manifest")
    crictl.write_text("#!/bin/sh\n")
    crictl.chmod(0o755)
    layout = LayoutConfig(kind="kubeadm", manifests=str(tmp_path), epoch_file=f"{tmp_path}/epoch")
    stop, start = (
        pods.command("stop", "etcd", "", layout),
        pods.command("start", "etcd", "", layout),
    )
    for argv in (stop, stop, start):
        words = [str(tmp_path / "aside") if word == pods.ASIDE else word for word in argv]
        subprocess.run(words, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"}, check=True)
    assert (tmp_path / "etcd.yaml").read_text() == "manifest"
    assert not parked.parent.exists()


def test_restore_uses_the_host_directory_of_a_static_pod() -> None:
    flag = Setting(name="--data-dir", value="/var/lib/etcd")
    launch = Launch(settings=(flag,), directory="/", mounts={"/var/lib/etcd": "/srv/real"})
    state = edits.installed(
        cluster(members=1), "etcd-1", "etcd", pod=True, settings=resolve(launch)
    )
    assert [m.member_dir for m in restore.members_of(state, config(state))] == ["/srv/real/member"]
    state = edits.installed(state, "etcd-1", "etcd", settings=resolve(replace(launch, mounts={})))
    with pytest.raises(Refused, match="not in a known directory"):
        restore.members_of(state, config(state))


def test_manual_procedure_is_a_new_restore_above_the_current_revision() -> None:
    state = replace(cluster(members=1), taken_at=60.0)
    backup = Backup(
        step="", path="/b", sha256="0", size=1, revision=7, etcd="3.5.33", verification=""
    )

    def text(current: int | None) -> str:
        return "\n".join(manual_restore.procedure(state, backup, current))

    assert "--revision=3000000050 --token=pawl-19700101T000100Z" in text(2_000_000_050)
    assert ["may miss writes" in text(n) for n in (2_000_000_050, None, 6)] == [False, True, True]


def test_space_is_checked_after_deleting_only_the_files_of_earlier_attempts(tmp_path: Path) -> None:
    old = "20200101T000000Z"
    kept = {"member", "wal", f"before-{old}", f"wal.before-{old}", "pawl-backup.db"}
    for name in (*kept, f"pawl-{old}.db", f"pawl-restored-{old}", f"wal.restored-{old}"):
        (tmp_path / name).mkdir()
    size = shutil.disk_usage(tmp_path).total // 2
    argv = ["sh", "-s", "reserve", "now", f"{tmp_path}/member", f"{tmp_path}/wal", str(size)]
    done = subprocess.run(
        argv, input=restore.MEMBER_SCRIPT, capture_output=True, text=True, check=False
    )
    assert (done.returncode, "but the restore needs" in done.stderr) == (1, True)
    assert {path.name for path in tmp_path.iterdir()} == kept


def test_tools_are_restored_together_with_a_plain_binary(tmp_path: Path) -> None:
    for name in ("3.5.33/etcd", "3.5.33/etcdutl", "3.5.33/etcdctl", "bin/etcd", "bin/etcdutl"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(name)
    subprocess.run(
        ["sh", "-ec", restore.PLACE, "sh", "3.5.33", "bin/etcd"], cwd=tmp_path, check=True
    )
    assert {p.read_text() for p in tmp_path.glob("bin/*")} == {"3.5.33/etcd", "3.5.33/etcdutl"}


@pytest.mark.parametrize(("installed", "status"), [("1.33.4", 0), ("1.33.40", 1)])
def test_binary_that_was_never_upgraded_needs_no_copy(
    tmp_path: Path, installed: str, status: int
) -> None:
    binary = tmp_path / "kube-scheduler"
    binary.write_text(f"#!/bin/sh\necho Kubernetes v{installed}\n")
    binary.chmod(0o755)
    assert subprocess.call(["sh", "-ec", restore.PLACE, "sh", "/absent/1.33.4", binary]) == status


def test_controller_units_stop_before_the_api_servers_and_start_after_them() -> None:
    steps = [
        (s.operation, s.component) for s in restore.restore_steps(cluster(), {}) if s.host == "cp-1"
    ]
    for name in ("kube-controller-manager", "kube-scheduler"):
        assert steps.index(("stop", name)) < steps.index(("stop", "kube-apiserver"))
        assert steps.index(("start", name)) > steps.index(("start", "kube-apiserver"))
