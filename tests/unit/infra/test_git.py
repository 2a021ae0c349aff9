"""Git queries against repositories in the states that users and hosting services produce."""

import subprocess
from pathlib import Path

import pytest

from pawl.core.model.errors import Refused
from pawl.infra.git import Git

pytestmark = pytest.mark.system


def git(at: Path, *words: str, by: str = "ana") -> None:
    named = ["-c", f"user.name={by}", "-c", f"user.email={by}@example.org"]
    subprocess.run(["git", "-C", str(at), *named, *words], check=True, capture_output=True)


@pytest.fixture
def at(tmp_path: Path) -> Path:
    git(tmp_path, "init", "-q", "-b", "main")
    write(tmp_path, "1", "first")
    return tmp_path


def write(at: Path, version: str, message: str, name: str = "prod", by: str = "ana") -> None:
    (at / name).mkdir(exist_ok=True)
    (at / name / "versions").write_text(version)
    git(at, "add", "-A")
    git(at, "commit", "-qm", message, by=by)


def test_any_commit_subject_can_be_read(at: Path) -> None:
    """Python treats these characters as line breaks but git does not. The last subject is not
    UTF-8."""
    odd = "up\x0b\x0c\x1c\x85\u2028\rnow"
    write(at, "2", odd)
    assert Git(at).head().subject == odd
    subject = b"caf\xe9"
    git(at, "config", "i18n.commitEncoding", "UTF-8")
    message = at / ".git" / "message"
    message.write_bytes(subject)
    git(at, "commit", "-q", "--allow-empty", "-F", str(message))
    assert Git(at).head().subject.startswith("caf")


def test_merge_that_drops_a_change_is_newer_than_it(at: Path) -> None:
    """`git log -- PATH` omits such a merge, because one parent has the same content."""
    git(at, "branch", "old")
    write(at, "2", "new version")
    git(at, "branch", "deployed")
    git(at, "switch", "-q", "old")
    git(at, "commit", "-q", "--allow-empty", "-m", "other work")
    git(at, "merge", "-q", "-s", "ours", "-m", "without it", "main")
    git(at, "branch", "-f", "main")
    git(at, "switch", "-q", "--detach", "deployed")
    newer = Git(at).newer_commit("main", at / "prod")
    assert newer
    assert newer.subject == "without it"


def test_commit_is_newer_only_if_the_folder_content_differs(at: Path) -> None:
    write(at, "2", "up")
    write(at, "1", "back")
    git(at, "checkout", "-q", "--detach", "main~2")
    assert Git(at).newer_commit("main", at / "prod") is None
    git(at, "checkout", "-q", "--detach", "main~1")
    newer = Git(at).newer_commit("main", at / "prod")
    assert newer
    assert newer.subject == "back"


def test_folder_name_is_not_treated_as_a_pattern(at: Path) -> None:
    write(at, "1", "another", name="p*")
    write(at, "2", "prod alone")
    assert Git(at).changes(at / "p*")[0].subject == "another"


def test_uncommitted_files_are_listed(at: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (at / "prod" / "versions").write_text("2")
    (at / "prod" / "é .lock").write_text("")
    assert Git(at).uncommitted(at / "prod") == ("prod/versions", "prod/é .lock")
    monkeypatch.chdir(at)
    assert Git(at / "prod").uncommitted(Path("prod")) == ("prod/versions", "prod/é .lock")
    assert Git(at).uncommitted(at / "elsewhere") == ()


def test_user_git_settings_do_not_affect_results(at: Path) -> None:
    key = at.parent / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    for setting in ("gpg.format=ssh", f"user.signingkey={key}.pub", "log.showSignature=true"):
        git(at, "config", *setting.split("="))
    git(at, "config", "status.showUntrackedFiles", "no")
    git(at, "commit", "-q", "-S", "--allow-empty", "-m", "signed")
    assert Git(at).head().subject == "signed"
    (at / "prod" / "more.tf").touch()
    assert Git(at).uncommitted(at / "prod") == ("prod/more.tf",)


def test_shallow_clone_is_rejected_for_folder_history(at: Path) -> None:
    """Its first commit appears to change the folder, so a stopped run would look like a new
    merge."""
    write(at, "1", "something else", name="dev")
    shallow = at.parent / "part"
    git(at, "clone", "-q", "--depth=1", f"file://{at}", str(shallow))
    assert Git(shallow).head().subject == "something else"
    with pytest.raises(Refused, match="git fetch --unshallow"):
        Git(shallow).changes(shallow / "prod")


def test_path_outside_the_repository_is_rejected(at: Path) -> None:
    with pytest.raises(Refused, match="is outside the repository"):
        Git(at).text(at.parent / "other/versions")
