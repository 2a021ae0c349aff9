"""A release requires records of its own source."""

import subprocess
from pathlib import Path

import pytest
from shard_records import Record, pending_shards, read_records, write_record
from tiers import REQUIRED


def commit_file(checkout: Path, name: str, text: str) -> str:
    """Commit a file, and return the commit."""
    (checkout / name).parent.mkdir(exist_ok=True)
    (checkout / name).write_text(text)
    git = ("git", "-C", str(checkout), "-c", "user.name=test", "-c", "user.email=test@example.org")
    for arguments in (("init", "-q"), ("add", "-A"), ("commit", "-qm", name)):
        subprocess.run((*git, *arguments), check=True)
    return subprocess.check_output((*git, "rev-parse", "--short=8", "HEAD"), text=True).strip()


def records_at(commit: str) -> dict[str, Record]:
    return {shard: Record(commit, "2027-01-01", [], []) for shard in REQUIRED}


@pytest.mark.system
@pytest.mark.parametrize(
    ("changed", "is_pending"),
    [
        ("src/code.py", True),
        ("requirements.lock", True),
        ("CHANGELOG.md", False),
        ("tests/test_code.py", False),
    ],
)
def test_only_a_change_to_the_source_invalidates_a_record(
    tmp_path: Path, changed: str, is_pending: bool
) -> None:
    records = records_at(commit_file(tmp_path, "src/code.py", "old"))
    commit_file(tmp_path, changed, "new")
    assert pending_shards(tmp_path, records) == (list(REQUIRED) if is_pending else [])


@pytest.mark.system
def test_missing_record_unknown_commit_and_uncommitted_change_are_pending(tmp_path: Path) -> None:
    records = records_at(commit_file(tmp_path, "src/code.py", "old"))
    missing, unknown, *_ = REQUIRED
    del records[missing]
    records[unknown].commit = "0123abcd"
    assert pending_shards(tmp_path, records) == [missing, unknown]

    (tmp_path / "src/code.py").write_text("new")
    assert pending_shards(tmp_path, records) == list(REQUIRED)


def test_record_shows_its_duration_and_commit(tmp_path: Path) -> None:
    write_record("layouts", "0123abcd", tmp_path, tmp_path, seconds=61)
    record = read_records(tmp_path)["layouts"]
    assert str(record) == f"{record.date} in 2 min, commit `0123abcd`"
