"""The last passing run of each shard of `make test-extended`, stored in tests/lab/results.

As a script (`make release-shards`), this module lists the shards that a release still requires.
"""

import math
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from tiers import REQUIRED

ROOT = Path(__file__).resolve().parents[1]
RECORDS = ROOT / "tests/lab/results"
SOURCE = ("src", "pyproject.toml", "requirements.lock")
"""The code that a release ships, and its dependencies. A change to a test or a page does not
invalidate a record."""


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
    (tests/support/lab/finding_codes.py). `seconds` is the duration of the tests, without the time
    that tools/artifacts took, or 0 if it was not measured.
    """

    commit: str
    date: str
    results: list[Result]
    codes: list[str]
    seconds: int = 0

    def __str__(self) -> str:
        duration = f" in {math.ceil(self.seconds / 60)} min" if self.seconds else ""
        return f"{self.date}{duration}, commit `{self.commit}`"


def tested_commit(checkout: Path) -> str | None:
    """Return the checkout's commit, or None if anything but records and docs differs from it."""

    def git(*arguments: str) -> str:
        command = ("git", "-C", str(checkout), *arguments)
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    if git("status", "--porcelain", "--", ".", ":!tests/lab/results", ":!docs", ":!README.md"):
        return None
    return git("rev-parse", "--short=8", "HEAD") or None


def write_record(
    shard: str, commit: str, results: Path, directory: Path = RECORDS, *, seconds: int = 0
) -> None:
    """Record that a shard passed today, with the result files that its tests wrote to `results`."""
    files = sorted(results.glob("*.json"))
    measured = [msgspec.json.decode(file.read_bytes(), type=Result) for file in files]
    reported = results / "codes"
    codes = sorted(set(reported.read_text().split())) if reported.exists() else []
    today = datetime.now(UTC).date().isoformat()
    record = msgspec.json.encode(Record(commit, today, measured, codes, seconds))
    (directory / f"{shard}.json").write_bytes(msgspec.json.format(record) + b"\n")


def read_records(directory: Path = RECORDS) -> dict[str, Record]:
    """Return the records by shard name."""
    files = sorted(directory.glob("*.json"))
    return {file.stem: msgspec.json.decode(file.read_bytes(), type=Record) for file in files}


def has_source_of(checkout: Path, commit: str) -> bool:
    """Return whether the checkout's `SOURCE` equals that of a commit. False if Git lacks it."""
    command = ("git", "-C", str(checkout), "diff", "--quiet", "--end-of-options", commit, "--")
    return subprocess.run((*command, *SOURCE), capture_output=True, check=False).returncode == 0


def pending_shards(checkout: Path, records: dict[str, Record]) -> list[str]:
    """Return the required shards that have no record on the checkout's source."""
    return [
        name
        for name in REQUIRED
        if name not in records or not has_source_of(checkout, records[name].commit)
    ]


def main() -> int:
    """Print the command of each pending shard. Return 1 if there is one."""
    records = read_records()
    pending = pending_shards(ROOT, records)
    passed = len(REQUIRED) - len(pending)
    print(f"{passed} of {len(REQUIRED)} required shards have a record on the current source.")
    for name in pending:
        print(f"make test-extended SHARD={name:19} # last passed: {records.get(name, 'never')}")
    return 1 if pending else 0


if __name__ == "__main__":
    sys.exit(main())
