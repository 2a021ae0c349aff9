"""Files that the guard script replaces keep their SELinux label.

Without SELinux, root can store a label as a plain extended attribute, which `chcon` also uses.
"""

import hashlib
import os
import subprocess
from pathlib import Path

from pawl.core.adapters.hosts.ssh import GUARD

LABEL = b"system_u:object_r:container_runtime_exec_t:s0\0"


def guard(root: Path, *words: str | Path, stdin: str = "") -> None:
    argv = ["sh", "-c", GUARD, "sh", root / "state/epoch", "1", "5", "", *words]
    subprocess.run(argv, input=stdin, text=True, check=True)


def create(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def labeled(path: Path) -> Path:
    os.setxattr(create(path, "old"), "security.selinux", LABEL)
    return path


def content_and_label(path: Path) -> tuple[str, bytes]:
    return path.read_text(), os.getxattr(path, "security.selinux")


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def test_binary_keeps_its_label_in_an_upgrade_and_a_rollback(tmp_path: Path) -> None:
    binary = labeled(tmp_path / "bin/containerd")
    create(tmp_path / "containerd/new/containerd", "new")
    for target, source in (("new", "old"), ("old", "new")):
        words = ("replace", tmp_path / "containerd", target, binary.parent, source)
        guard(tmp_path, *words, stdin=f"{sha256(target)}  containerd\n")
        assert content_and_label(binary) == (target, LABEL)


def test_binary_behind_a_link_gets_the_label_of_its_predecessor(tmp_path: Path) -> None:
    labeled(tmp_path / "etcd/old/etcd")
    create(tmp_path / "etcd/new/etcd", "new")
    (tmp_path / "etcd/current").symlink_to("old")
    guard(tmp_path, "switch", tmp_path / "etcd", "new", stdin=f"{sha256('new')}  etcd\n")
    assert content_and_label(tmp_path / "etcd/current/etcd") == ("new", LABEL)


def test_edited_file_keeps_its_label(tmp_path: Path) -> None:
    file = labeled(tmp_path / "haproxy.cfg")
    guard(tmp_path, "write", file, sha256("old"), sha256("new"), stdin="new")
    assert content_and_label(file) == ("new", LABEL)


def test_manifest_keeps_its_label_across_a_restart(tmp_path: Path) -> None:
    manifest = labeled(tmp_path / "manifests/etcd.yaml")
    guard(tmp_path, "stop-pod", "etcd", manifest, "3.6.14")
    guard(tmp_path, "start-pod", "etcd", manifest, "before")
    assert content_and_label(manifest) == ("old", LABEL)
