"""`git add -A` stages the operator's files, and none of pawl's keys, journals and snapshots."""

import hashlib
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from pawl.cli.commands.init import init
from pawl.core.adapters.etcd.snapshot import SnapshotWriter
from support.pki import credentials
from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import NEW

pytestmark = pytest.mark.system

OWN_FILES = ("README.md", "app.db", "terraform/main.tf", "logs/notes.log", "groups/web/main.tf")


def staged(directory: Path) -> set[str]:
    """Return the files that `git add -A` stages in a new repository, apart from .gitignore."""
    git = ("git", "-C", str(directory), "-c", "core.excludesFile=")
    for arguments in (("init", "-q"), ("add", "-A")):
        subprocess.run([*git, *arguments], check=True)
    names = subprocess.check_output([*git, "ls-files"], text=True).splitlines()
    return {name for name in names if Path(name).name != ".gitignore"}


def create(directory: Path, *names: str) -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text("content\n")


def save_snapshot(directory: Path) -> None:
    with closing(SnapshotWriter(directory, "shop-manual-etcd-1")) as writer:
        writer.write(b"secrets" + hashlib.sha256(b"secrets").digest())
        writer.finish("etcd-1", 4711)


@pytest.mark.parametrize("state", [".pawl/{cluster}", "."])
@virtual
async def test_upgrade_leaves_nothing_to_commit(state: str) -> None:
    drill = Drill(workers=1)
    drill.settings["state"] = state
    create(drill.workstation(), *OWN_FILES)
    await drill.upgrade()
    create(drill.workstation(), "later.txt")
    assert staged(drill.workstation()) == {"pawl.yaml", "later.txt", *OWN_FILES}


@pytest.mark.parametrize("name", ["backups", "deep/er/backups", ".", "terraform"])
def test_snapshots_are_ignored_in_any_directory(tmp_path: Path, name: str) -> None:
    create(tmp_path, *OWN_FILES)
    save_snapshot(tmp_path / name)
    with closing(SnapshotWriter(tmp_path / name, "shop-etcd-2")):  # Its file is still partial.
        assert staged(tmp_path) == set(OWN_FILES)


@pytest.mark.parametrize("rules", [b"*.tmp", b"*.tmp\r\n", b"# caf\xe9\n*.tmp\n"])
def test_existing_gitignore_is_extended_once(tmp_path: Path, rules: bytes) -> None:
    create(tmp_path, "notes.tmp", "README.md")
    (file := tmp_path / ".gitignore").write_bytes(rules)
    save_snapshot(tmp_path)
    extended = file.read_bytes()
    save_snapshot(tmp_path)
    assert extended.startswith(rules)
    assert file.read_bytes() == extended
    assert staged(tmp_path) == {"README.md"}


def test_init_hides_the_credentials_that_it_saves(tmp_path: Path) -> None:
    (home := tmp_path / "home").mkdir()
    credentials(home)
    (home / "hosts.csv").write_text("cp-1,198.18.0.5,control-plane+etcd\n")
    create(repository := tmp_path / "repository", "pki/README.md")
    (context,) = yaml.safe_load((home / "kubeconfig").read_text())["contexts"]
    output = repository / "pawl.yaml"
    init(home / "hosts.csv", kubeconfig=home / "kubeconfig", context=context["name"], output=output)
    assert (repository / "pki/kubeconfig").exists()
    assert staged(repository) == {"pawl.yaml", "pki/README.md"}


@pytest.mark.parametrize("command", ["status", "config check", "runs", f"plan --to {NEW}"])
@pytest.mark.parametrize("own", [(), ("pki/README.md", "backups/restore.sh")])
@virtual
async def test_files_of_an_earlier_release_are_hidden(command: str, own: tuple[str, ...]) -> None:
    drill = Drill(workers=1)
    directory = drill.workstation()
    await drill.pawl("runs")
    (ignore_file,) = directory.rglob(".gitignore")
    ignore_file.unlink()
    create(directory, "pki/etcd-client.key", "pki/kubeconfig", "backups/shop-etcd-1-4711.db", *own)
    create(directory, ".pawl/staging/journal.db", ".pawl/staging/output/hook.log")
    assert await drill.pawl(command) == 0
    assert staged(directory) == {"pawl.yaml", *own}


@pytest.mark.parametrize(
    "command", ["etcd snapshot --directory", "report --out", f"plan --to {NEW} --out", "demo --dir"]
)
@pytest.mark.parametrize("url", ["s3://bucket/etcd", "ada@nas:/backups"])
@virtual
async def test_url_in_a_path_option_is_refused(command: str, url: str) -> None:
    drill = Drill(workers=1)
    assert await drill.pawl(f"{command} {url}") == 4
    assert "is a URL" in drill.out
    assert [path.name for path in drill.workstation().iterdir()] == ["pawl.yaml"]
