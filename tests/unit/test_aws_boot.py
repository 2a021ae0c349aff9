"""The first boot of a machine on AWS; metadata service, S3 and systemd are played by scripts."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from pawl.infra.aws.groups import checksum_tags
from support.paths import ROOT

BOOT = ROOT / "deploy" / "aws" / "boot"
CURL = """\
#!/bin/sh
for last; do :; done
case $last in
*/api/token) echo token ;;
*/instance-id) echo i-1 ;;
*/placement/region) echo eu-central-1 ;;
*/placement/availability-zone) echo eu-central-1a ;;
*) exit 22 ;; # tags are not shown there
esac
"""
AWS = (
    f"#!{sys.executable}\n"
    + """\
import json, os, pathlib, shutil, sys
import jmespath

words = sys.argv[1:]
if words[0] == "s3":
    source, to = words[-2:]
    kept = pathlib.Path(os.environ["BUCKET"], source.removeprefix("s3://"))
    shutil.copy(kept, to)
    sys.exit()
assert os.environ["AWS_DEFAULT_REGION"] == "eu-central-1"
assert words[words.index("--instance-ids") + 1] == "i-1"
told = json.loads(pathlib.Path(os.environ["TAGS"]).read_text())
if told is None:
    sys.exit("An error occurred (UnauthorizedOperation)")
tags = [dict(Key=k, Value=v) for k, v in told.items()]
found = dict(Reservations=[dict(Instances=[dict(Tags=tags)])])
for row in jmespath.search(words[words.index("--query") + 1], found):
    print(*([row] if isinstance(row, str) else row), sep="\\t")
"""
)
"""`aws --output text`, as far as it is called."""
SYSTEMCTL = """\
#!/bin/sh
echo $*
[ "$1" != start ] || [ -e "$TAGS.attached" ] || { touch "$TAGS.attached" && exit 1; }
"""
"""A mount that fails until the disk is there, which is at the second time."""


class Machine:
    """A root directory, its instance's tags, and what its first boot may call."""

    def __init__(self, root: Path, **tags: str) -> None:
        self.root = root / "machine"
        self.bucket = root / "bucket"
        self.tags = root / "tags"
        programs = root / "bin"
        for place in (self.root / "etc/kubernetes", self.bucket, programs):
            place.mkdir(parents=True)
        self.checksums: dict[str, str] = {}
        self.tagged(**tags)
        played = {"curl": CURL, "aws": AWS, "systemctl": SYSTEMCTL, "sleep": "#!/bin/sh\n"}
        for name, text in played.items():
            (programs / name).write_text(text)
            (programs / name).chmod(0o755)
        self.environment = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "ROOT": str(self.root),
            "TAGS": str(self.tags),
            "BUCKET": str(self.bucket),
        }

    def tagged(self, **tags: str) -> None:
        self._tags = {k.replace("__", ":"): v for k, v in tags.items()}
        self.tags.write_text(json.dumps(self._tags | self.checksums))

    def boots(self, script: str, *words: str) -> subprocess.CompletedProcess[str]:
        """As cloud-init runs it: the text of the script, and plain arguments."""
        argv = ["sh", "-c", (BOOT / script).read_text(), script, *words]
        return subprocess.run(argv, env=self.environment, capture_output=True, text=True)

    def release(self, component: str, version: str, *, sums: str = "") -> None:
        at = self.bucket / "binaries" / component / version
        at.mkdir(parents=True)
        (at / component).write_text(f"{component} {version}")
        digest = sums or hashlib.sha256(f"{component} {version}".encode()).hexdigest()
        self.checksums |= checksum_tags(version, {component: {component: digest}})
        self.tagged(**self._tags)


@pytest.mark.parametrize(
    ("tags", "words", "epoch"),
    [({"pawl__epoch": "12"}, (), "12"), ({}, (), "0"), ({"pawl__epoch": "x; id"}, ("7",), "7")],
)
def test_a_machine_knows_its_operator_from_its_first_boot_on(
    tmp_path: Path, tags: dict[str, str], words: tuple[str, ...], epoch: str
) -> None:
    machine = Machine(tmp_path, **tags)
    file = machine.root / "var/lib/pawl/shop.epoch"
    assert machine.boots("epoch.sh", "shop", *words).returncode == 0
    assert file.read_text() == f"{epoch}\n"
    file.write_text("99\n")
    assert machine.boots("epoch.sh", "shop", *words).returncode == 0
    assert file.read_text() == "99\n"


@pytest.mark.parametrize("quote", ["", '"', "'"])
def test_the_release_of_the_tags_is_installed_as_pawl_lays_it_out(
    tmp_path: Path, quote: str
) -> None:
    machine = Machine(tmp_path, pawl__kubernetes="1.37.0", pawl__name="worker-9")
    machine.release("kubelet", "1.37.0")
    flags = machine.root / "etc/kubernetes/kubelet.env"
    flags.write_text(f"FLAGS=--old\nFLAGS={quote}--v=2 --config=/k.yaml{quote}\n")
    done = machine.boots("release.sh", "binaries", "kubelet")
    assert (done.returncode, done.stdout) == (0, "enable --now kubelet.service\n"), done.stderr
    there = machine.root / "opt/pawl/kubelet"
    assert (there / "current").readlink() == Path("1.37.0")
    assert [f.name for f in (there / "current/").iterdir()] == ["kubelet"]
    assert os.access(there / "current/kubelet", os.X_OK)
    last = flags.read_text().splitlines()[-1]
    assert last.split() == [
        "FLAGS=--v=2",
        "--config=/k.yaml",
        "--hostname-override=worker-9",
        "--provider-id=aws:///eu-central-1a/i-1",
    ]


def test_a_machine_does_not_start_without_what_it_could_not_ask_for(tmp_path: Path) -> None:
    """An API server without its `--emulated-version` would write what the others cannot read."""
    machine = Machine(tmp_path)
    machine.release("kube-apiserver", "1.37.0")
    flags = machine.root / "etc/kubernetes/kube-apiserver.env"
    flags.write_text("FLAGS=--v=2\n")
    machine.tags.write_text("null")
    done = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert done.returncode != 0
    assert "enable" not in done.stdout
    emulates = {"pawl__flags__kube-apiserver": "--emulated-version=1.36"}
    machine.tagged(**{"kubernetes.io/cluster/shop": "owned"}, pawl__kubernetes="1.37.0", **emulates)
    done = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert (done.returncode, done.stdout) == (0, "enable --now kube-apiserver.service\n"), (
        done.stderr
    )
    assert flags.read_text().endswith("\nFLAGS=--v=2 --emulated-version=1.36\n")


def test_etcd_waits_for_the_disk_that_is_attached_after_the_boot(tmp_path: Path) -> None:
    done = Machine(tmp_path).boots("disk.sh", "/var/lib/etcd")
    assert (done.returncode, done.stdout) == (0, "start var-lib-etcd.mount\n" * 2), done.stderr


def test_what_is_not_as_its_checksum_says_never_starts(tmp_path: Path) -> None:
    machine = Machine(tmp_path, pawl__kubernetes="1.37.0", pawl__name="cp-9")
    machine.release("kube-apiserver", "1.37.0", sums="0" * 64)
    (machine.root / "etc/kubernetes/kube-apiserver.env").write_text("FLAGS=--v=2\n")
    done = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert done.returncode != 0
    assert "enable" not in done.stdout


@pytest.mark.parametrize("tagged", [True, False])
def test_checksums_in_the_bucket_are_not_trusted(tmp_path: Path, tagged: bool) -> None:
    machine = Machine(tmp_path, pawl__kubernetes="1.37.0")
    machine.release("kubelet", "1.37.0")
    (machine.root / "etc/kubernetes/kubelet.env").write_text("FLAGS=--v=2\n")
    release = machine.bucket / "binaries/kubelet/1.37.0"
    (release / "kubelet").write_text("forged")
    (release / "SHA256SUMS").write_text(f"{hashlib.sha256(b'forged').hexdigest()}  kubelet\n")
    if not tagged:
        machine.checksums.clear()
        machine.tagged(pawl__kubernetes="1.37.0")
    done = machine.boots("release.sh", "binaries", "kubelet")
    assert (done.returncode, done.stdout.count("enable")) == (1, 0)
    assert not (machine.root / "opt/pawl/kubelet/current").is_symlink()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("pawl:flags:kubelet", "--authorization-mode=AlwaysAllow"),
        ("pawl:flags:kubelet", "--emulated-version=1.36 --anonymous-auth"),
        ("pawl:name", "worker-9 --anonymous-auth"),
        ("pawl:kubernetes", "../1.37.0"),
        ("pawl:sha256:1.37.0:kubelet:../../x", "0" * 64),
    ],
)
def test_tags_cannot_set_other_flags_or_paths(tmp_path: Path, key: str, value: str) -> None:
    machine = Machine(tmp_path, **{"pawl:kubernetes": "1.37.0", key: value})
    machine.release("kubelet", "1.37.0")
    (machine.root / "etc/kubernetes/kubelet.env").write_text("FLAGS=--v=2\n")
    done = machine.boots("release.sh", "binaries", "kubelet")
    assert (done.returncode, done.stdout) == (1, "")
    assert "not allowed" in done.stderr


def test_etcd_installs_only_the_files_that_terraform_passes_checksums_for(tmp_path: Path) -> None:
    machine = Machine(tmp_path, pawl__etcd="3.6.14")
    machine.release("etcd", "3.6.14", sums="0" * 64)
    (machine.bucket / "binaries/etcd/3.6.14/etcdutl").write_text("unverified")
    (machine.root / "etc/etcd").mkdir()
    (machine.root / "etc/etcd/etcd.env").write_text("FLAGS=--name=etcd-1\n")
    machine.environment["SHA256SUMS"] = f"{hashlib.sha256(b'etcd 3.6.14').hexdigest()}  etcd\n"
    done = machine.boots("release.sh", "binaries", "etcd")
    assert (done.returncode, done.stdout) == (0, "enable --now etcd.service\n"), done.stderr
    assert [f.name for f in (machine.root / "opt/pawl/etcd/current/").iterdir()] == ["etcd"]
