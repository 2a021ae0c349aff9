"""Boot scripts for AWS instances, with stubs for the metadata service, S3 and systemd."""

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
by_key = json.loads(pathlib.Path(os.environ["TAGS"]).read_text())
if by_key is None:
    sys.exit("An error occurred (UnauthorizedOperation)")
tags = [dict(Key=k, Value=v) for k, v in by_key.items()]
found = dict(Reservations=[dict(Instances=[dict(Tags=tags)])])
for row in jmespath.search(words[words.index("--query") + 1], found):
    print(*([row] if isinstance(row, str) else row), sep="\\t")
"""
)
"""A stub for the subset of `aws --output text` that the scripts use."""
SYSTEMCTL = """\
#!/bin/sh
echo $*
[ "$1" != start ] || [ -e "$TAGS.attached" ] || { touch "$TAGS.attached" && exit 1; }
"""
"""A stub whose first mount fails because the disk is not attached yet."""


class Machine:
    """A fake instance: a root directory, tags, and stubs for the commands that boot scripts
    call."""

    def __init__(self, root: Path, **tags: str) -> None:
        self.root = root / "machine"
        self.bucket = root / "bucket"
        self.tags = root / "tags"
        bin_dir = root / "bin"
        for place in (self.root / "etc/kubernetes", self.bucket, bin_dir):
            place.mkdir(parents=True)
        self.checksums: dict[str, str] = {}
        self.tagged(**tags)
        stubs = {"curl": CURL, "aws": AWS, "systemctl": SYSTEMCTL, "sleep": "#!/bin/sh\n"}
        for name, text in stubs.items():
            (bin_dir / name).write_text(text)
            (bin_dir / name).chmod(0o755)
        self.environment = {
            "PATH": f"{bin_dir}:{os.environ['PATH']}",
            "ROOT": str(self.root),
            "TAGS": str(self.tags),
            "BUCKET": str(self.bucket),
        }

    def tagged(self, **tags: str) -> None:
        self._tags = {k.replace("__", ":"): v for k, v in tags.items()}
        self.tags.write_text(json.dumps(self._tags | self.checksums))

    def boots(self, script: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a boot script the way cloud-init does: as script text with plain arguments."""
        argv = ["sh", "-c", (BOOT / script).read_text(), script, *words]
        return subprocess.run(argv, env=self.environment, capture_output=True, text=True)

    def release(self, component: str, version: str, *, checksum: str = "") -> None:
        at = self.bucket / "binaries" / component / version
        at.mkdir(parents=True)
        (at / component).write_text(f"{component} {version}")
        digest = checksum or hashlib.sha256(f"{component} {version}".encode()).hexdigest()
        self.checksums |= checksum_tags(version, {component: {component: digest}})
        self.tagged(**self._tags)


@pytest.mark.parametrize(
    ("tags", "words", "epoch"),
    [({"pawl__epoch": "12"}, (), "12"), ({}, (), "0"), ({"pawl__epoch": "x; id"}, ("7",), "7")],
)
def test_fencing_epoch_is_written_on_first_boot_only(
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
def test_tagged_release_is_installed_in_the_pawl_layout(tmp_path: Path, quote: str) -> None:
    machine = Machine(tmp_path, pawl__kubernetes="1.37.0", pawl__name="worker-9")
    machine.release("kubelet", "1.37.0")
    flags = machine.root / "etc/kubernetes/kubelet.env"
    flags.write_text(f"FLAGS=--old\nFLAGS={quote}--v=2 --config=/k.yaml{quote}\n")
    result = machine.boots("release.sh", "binaries", "kubelet")
    assert (result.returncode, result.stdout) == (0, "enable --now kubelet.service\n"), (
        result.stderr
    )
    install_dir = machine.root / "opt/pawl/kubelet"
    assert (install_dir / "current").readlink() == Path("1.37.0")
    assert [f.name for f in (install_dir / "current/").iterdir()] == ["kubelet"]
    assert os.access(install_dir / "current/kubelet", os.X_OK)
    last = flags.read_text().splitlines()[-1]
    assert last.split() == [
        "FLAGS=--v=2",
        "--config=/k.yaml",
        "--hostname-override=worker-9",
        "--provider-id=aws:///eu-central-1a/i-1",
    ]


def test_service_does_not_start_if_tags_cannot_be_read(tmp_path: Path) -> None:
    """Without `--emulated-version`, an API server would write data that its peers cannot read."""
    machine = Machine(tmp_path)
    machine.release("kube-apiserver", "1.37.0")
    flags = machine.root / "etc/kubernetes/kube-apiserver.env"
    flags.write_text("FLAGS=--v=2\n")
    machine.tags.write_text("null")
    result = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert result.returncode != 0
    assert "enable" not in result.stdout
    emulates = {"pawl__flags__kube-apiserver": "--emulated-version=1.36"}
    machine.tagged(**{"kubernetes.io/cluster/shop": "owned"}, pawl__kubernetes="1.37.0", **emulates)
    result = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert (result.returncode, result.stdout) == (0, "enable --now kube-apiserver.service\n"), (
        result.stderr
    )
    assert flags.read_text().endswith("\nFLAGS=--v=2 --emulated-version=1.36\n")


@pytest.mark.system
def test_etcd_waits_for_disk_attached_after_boot(tmp_path: Path) -> None:
    result = Machine(tmp_path).boots("disk.sh", "/var/lib/etcd")
    assert (result.returncode, result.stdout) == (0, "start var-lib-etcd.mount\n" * 2), (
        result.stderr
    )


def test_binary_with_wrong_checksum_never_starts(tmp_path: Path) -> None:
    machine = Machine(tmp_path, pawl__kubernetes="1.37.0", pawl__name="cp-9")
    machine.release("kube-apiserver", "1.37.0", checksum="0" * 64)
    (machine.root / "etc/kubernetes/kube-apiserver.env").write_text("FLAGS=--v=2\n")
    result = machine.boots("release.sh", "binaries", "kube-apiserver")
    assert result.returncode != 0
    assert "enable" not in result.stdout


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
    result = machine.boots("release.sh", "binaries", "kubelet")
    assert (result.returncode, result.stdout.count("enable")) == (1, 0)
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
    result = machine.boots("release.sh", "binaries", "kubelet")
    assert (result.returncode, result.stdout) == (1, "")
    assert "not allowed" in result.stderr


def test_etcd_installs_only_the_files_that_terraform_passes_checksums_for(tmp_path: Path) -> None:
    machine = Machine(tmp_path, pawl__etcd="3.6.14")
    machine.release("etcd", "3.6.14", checksum="0" * 64)
    (machine.bucket / "binaries/etcd/3.6.14/etcdutl").write_text("unverified")
    (machine.root / "etc/etcd").mkdir()
    (machine.root / "etc/etcd/etcd.env").write_text("FLAGS=--name=etcd-1\n")
    machine.environment["SHA256SUMS"] = f"{hashlib.sha256(b'etcd 3.6.14').hexdigest()}  etcd\n"
    result = machine.boots("release.sh", "binaries", "etcd")
    assert (result.returncode, result.stdout) == (0, "enable --now etcd.service\n"), result.stderr
    assert [f.name for f in (machine.root / "opt/pawl/etcd/current/").iterdir()] == ["etcd"]
