"""The last passing run of each shard of `make test-extended`, stored in tests/lab/results."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import msgspec

RECORDS = Path(__file__).resolve().parents[1] / "tests/lab/results"


class Result(msgspec.Struct, forbid_unknown_fields=True):
    """A file that tests/support/lab/version_results.py wrote. Version pairs are (before, after)."""

    layout: str
    kubernetes: tuple[str, str]
    etcd: tuple[str, str]
    control_planes: int
    etcd_members: int
    seconds: int
    api_requests: int
    failed_api_requests: int
    etcd_writes: int
    lost_writes: int
    note: str


class Record(msgspec.Struct, forbid_unknown_fields=True):
    """The commit and the UTC date at which a shard passed, and the upgrades that it measured.

    `codes` lists the finding codes that pawl reported in the lab tests
    (tests/support/lab/finding_codes.py).
    """

    commit: str
    date: str
    results: list[Result]
    codes: list[str]


def tested_commit(checkout: Path) -> str | None:
    """Return the checkout's commit, or None if anything but records and docs differs from it."""

    def git(*arguments: str) -> str:
        command = ("git", "-C", str(checkout), *arguments)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    if git("status", "--porcelain", "--", ".", ":!tests/lab/results", ":!docs", ":!README.md"):
        return None
    return git("rev-parse", "--short=8", "HEAD") or None


def write_record(shard: str, commit: str, results: Path, directory: Path = RECORDS) -> None:
    """Record that a shard passed today, with the result files that its tests wrote to `results`."""
    files = sorted(results.glob("*.json"))
    measured = [msgspec.json.decode(file.read_bytes(), type=Result) for file in files]
    reported = results / "codes"
    codes = sorted(set(reported.read_text().split())) if reported.exists() else []
    today = datetime.now(UTC).date().isoformat()
    record = msgspec.json.encode(Record(commit, today, measured, codes))
    (directory / f"{shard}.json").write_bytes(msgspec.json.format(record) + b"\n")


def read_records(directory: Path = RECORDS) -> dict[str, Record]:
    """Return the records by shard name."""
    files = sorted(directory.glob("*.json"))
    return {file.stem: msgspec.json.decode(file.read_bytes(), type=Record) for file in files}
