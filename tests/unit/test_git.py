"""What pawl asks git, on repositories as people and forges leave them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pawl.core.model.errors import Refused
from pawl.infra.git import Git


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


def test_any_subject_can_be_read(at: Path) -> None:
    """Each of these ends a line for Python, but not for git; the last is no UTF-8."""
    odd = "up\x0b\x0c\x1c\x85\u2028\rnow"
    write(at, "2", odd)
    assert Git(at).head().subject == odd
    subject = b"caf\xe9"
    git(at, "config", "i18n.commitEncoding", "UTF-8")
    message = at / ".git" / "message"
    message.write_bytes(subject)
    git(at, "commit", "-q", "--allow-empty", "-F", str(message))
    assert Git(at).head().subject.startswith("caf")


def test_a_merge_that_drops_a_change_is_newer_than_it(at: Path) -> None:
    """Of such a merge `git log -- PATH` says nothing, for one side has that very state."""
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


def test_only_another_state_of_the_folder_is_newer(at: Path) -> None:
    write(at, "2", "up")
    write(at, "1", "back")
    git(at, "checkout", "-q", "--detach", "main~2")
    assert Git(at).newer_commit("main", at / "prod") is None
    git(at, "checkout", "-q", "--detach", "main~1")
    newer = Git(at).newer_commit("main", at / "prod")
    assert newer
    assert newer.subject == "back"


def test_a_folder_is_no_pattern(at: Path) -> None:
    write(at, "1", "another", name="p*")
    write(at, "2", "prod alone")
    assert Git(at).changes(at / "p*")[0].subject == "another"


def test_what_is_not_committed_is_named(at: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (at / "prod" / "versions").write_text("2")
    (at / "prod" / "é .lock").write_text("")
    assert Git(at).uncommitted(at / "prod") == ("prod/versions", "prod/é .lock")
    monkeypatch.chdir(at)
    assert Git(at / "prod").uncommitted(Path("prod")) == ("prod/versions", "prod/é .lock")
    assert Git(at).uncommitted(at / "elsewhere") == ()


def test_settings_of_the_user_change_no_answer(at: Path) -> None:
    key = at.parent / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    for setting in ("gpg.format=ssh", f"user.signingkey={key}.pub", "log.showSignature=true"):
        git(at, "config", *setting.split("="))
    git(at, "config", "status.showUntrackedFiles", "no")
    git(at, "commit", "-q", "-S", "--allow-empty", "-m", "signed")
    assert Git(at).head().subject == "signed"
    (at / "prod" / "more.tf").touch()
    assert Git(at).uncommitted(at / "prod") == ("prod/more.tf",)


def test_a_part_of_the_history_does_not_tell_what_has_changed_a_folder(at: Path) -> None:
    """Its first commit seems to have: what a person has stopped would be taken for a new merge."""
    write(at, "1", "something else", name="dev")
    part = at.parent / "part"
    git(at, "clone", "-q", "--depth=1", f"file://{at}", str(part))
    assert Git(part).head().subject == "something else"
    with pytest.raises(Refused, match="git fetch --unshallow"):
        Git(part).changes(part / "prod")


def test_an_environment_of_another_repository_is_told(at: Path) -> None:
    with pytest.raises(Refused, match="is outside the repository"):
        Git(at).text(at.parent / "other/versions")
