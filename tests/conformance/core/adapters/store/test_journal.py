"""Contract tests for every journal, and the errors of the SQLite journal when its file fails."""

import os
import resource
import signal
import sqlite3
import stat
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.adapters.store.sqlite_journal import _enable_wal
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.events import Approved, Paused, RollbackAdvice, RunStarted, StepDone
from pawl.core.model.plan import Plan, Source, Target, encode
from pawl.core.ports.journal import Journal
from pawl.core.ports.lock import LockRecord
from pawl.simulator.journal import MemoryJournal
from support.postgres import journal_in
from support.rehearsals import FAILED_ROLLBACK, store


def make_plan(cluster: str = "lab") -> Plan:
    source = Source(taken_at=1.0, fingerprint="f", versions={})
    return Plan(cluster=cluster, target=Target(), source=source).with_digest()


@pytest.fixture(params=["sqlite", "memory", "postgres"])
def fresh(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[], Journal]:
    if request.param == "memory":
        return MemoryJournal
    if request.param == "postgres":
        server = request.getfixturevalue("postgres")
        return lambda: journal_in(server, str(tmp_path))
    return lambda: SqliteJournal(tmp_path / "state" / "journal.db")


def test_events_are_returned_in_write_order_for_each_run(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    first = RunStarted(at=1.0, run="a", epoch=3, plan="d", operator="me")
    other = Paused(at=2.0, run="b", why="lunch", by="me")
    last = StepDone(at=0.5, run="a", step="s")  # The clock jumped back, but write order applies.
    for event in (first, other, last):
        journal.append(event)
    assert journal.events("a") == (first, last)
    assert journal.events("b") == (other,)
    assert journal.events("unknown") == ()


def test_events_are_found_by_type_across_runs(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    first = RollbackAdvice(at=1.0, run="a", text="1")
    last = RollbackAdvice(at=2.0, run="b", text="2")
    for event in (first, Paused(at=2.0, run="b", why="rollback-advice", by="ada"), last):
        journal.append(event)
    assert journal.find(RollbackAdvice) == [first, last]


def test_rehearsal_is_stored_with_its_plan_and_is_not_a_run(fresh: Callable[[], Journal]) -> None:
    journal, plan = fresh(), make_plan()
    store(journal, plan, FAILED_ROLLBACK)
    stored = read_run_state(journal, APPROVALS).rehearsals[plan.digest]
    assert (stored.stages, journal.runs()) == (FAILED_ROLLBACK.stages, ())


def test_since_returns_only_new_events(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    assert journal.since(0, "", "a") == ((), 0)
    first = StepDone(at=1.0, run="a", step="s")
    approval = Approved(at=2.0, run="", digest="d", name="plan", by="me")
    for event in (first, StepDone(at=1.0, run="b", step="s"), approval):
        journal.append(event)
    new_events, mark = journal.since(0, "", "a")
    assert new_events == (first, approval), "write order applies across runs"
    assert journal.since(mark, "", "a") == ((), mark)
    journal.append(first)
    assert journal.since(mark, "", "a")[0] == (first,)


def test_every_write_changes_the_change_token(fresh: Callable[[], Journal]) -> None:
    journal, seen = fresh(), set[int]()
    for write in (
        lambda: None,
        lambda: journal.append(StepDone(at=1.0, run="a", step="s")),
        lambda: journal.save_plan(make_plan()),
        lambda: journal.append(StepDone(at=1.0, run="a", step="s")),
    ):
        write()
        seen.add(journal.change_token())
    assert len(seen) == 4


def test_first_and_last_events_are_read_without_the_rest(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    events = [StepDone(at=float(n), run="a", step=str(n)) for n in range(9)]
    for event in events:
        journal.append(event)
        journal.append(StepDone(at=1.0, run="b", step="s"))
    assert journal.first_and_last("a", 2) == (events[0], *events[-2:])
    assert journal.first_and_last("a", 9) == tuple(events)
    assert journal.first_and_last("unknown", 2) == ()


def test_runs_are_listed_newest_first_without_approvals(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    journal.append(Approved(at=1.0, run="", digest="d", name="plan", by="me"))
    for run in ("one", "two", "one"):
        journal.append(StepDone(at=1.0, run=run, step="s"))
    assert journal.runs() == ("two", "one")


def test_plans_are_found_by_digest_and_unique_prefix(fresh: Callable[[], Journal]) -> None:
    journal = fresh()
    plan, other = make_plan(), make_plan("other")
    journal.save_plan(plan)
    journal.save_plan(plan)
    journal.save_plan(other)
    assert journal.plan(plan.digest) == plan
    assert journal.plan(plan.digest[:8]) == plan
    assert journal.plans() == (other.digest, plan.digest)
    for bad in (plan.digest[:5], "zzzzzz", "000000", "%%%%%%"):
        with pytest.raises(KeyError):
            journal.plan(bad)


def test_tampered_plan_is_not_returned_for_its_approved_digest(
    tmp_path: Path,
) -> None:
    path = tmp_path / "journal.db"
    journal, plan, other = SqliteJournal(path), make_plan(), make_plan("other")
    journal.save_plan(plan)
    raw = sqlite3.connect(path)
    for (trigger,) in raw.execute("SELECT name FROM sqlite_master WHERE type='trigger'").fetchall():
        raw.execute(f'DROP TRIGGER "{trigger}"')
    raw.execute("UPDATE plans SET body = replace(body, '\"lab\"', '\"another\"')")
    raw.commit()
    with pytest.raises(PawlError, match="changed after it was made"):
        journal.plan(plan.digest)
    raw.execute("UPDATE plans SET body = ?", (encode(other).decode(),))
    raw.commit()
    with pytest.raises(PawlError, match="the stored plan has a different digest"):
        journal.plan(plan.digest)


def test_second_connection_sees_each_event_immediately(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    writer, reader = SqliteJournal(path), SqliteJournal(path)
    writer.append(StepDone(at=1.0, run="a", step="s"))
    assert len(reader.events("a")) == 1


def in_another_process(file: Path, code: str) -> str:
    """Run code in a subprocess with the journal open as `j`, and return its output."""
    lines = (
        "from pathlib import Path; from pawl.core.adapters.store import SqliteJournal",
        "from pawl.core.model.events import Paused",
        f"j = SqliteJournal(Path({str(file)!r})); {code}; j.close()",
    )
    args = [sys.executable, "-c", "\n".join(lines)]
    return subprocess.run(args, check=True, capture_output=True, text=True).stdout


def test_no_event_is_lost_when_a_process_opens_the_journal_twice(tmp_path: Path) -> None:
    """The web UI does this when it builds a report, and SQLite's file locks are per process."""
    page = SqliteJournal(tmp_path / "journal.db")
    page.append(Paused(at=1.0, run="r", why="first", by="me"))
    SqliteJournal(page.path).close()
    in_another_process(page.path, "j.append(Paused(at=2.0, run='r', why='second', by='run'))")
    page.append(Paused(at=3.0, run="r", why="third", by="me"))
    seen = in_another_process(page.path, "print(*[e.why for e in j.events('r')])")
    assert seen.split() == ["first", "second", "third"]


def test_enabling_wal_retries_while_the_database_is_locked() -> None:
    class CleanedUp(sqlite3.Connection):
        attempts = 0

        def execute(self, *words: Any) -> sqlite3.Cursor:
            self.attempts += 1
            if self.attempts < 3:
                busy = sqlite3.OperationalError("database is locked")
                busy.sqlite_errorcode = sqlite3.SQLITE_BUSY
                raise busy
            return super().execute(*words)

    with closing(CleanedUp(":memory:")) as db:
        _enable_wal(db, time.monotonic() + 60.0)
        assert db.attempts == 3
        db.attempts = 0
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            _enable_wal(db, time.monotonic() - 1.0)


def test_journal_files_are_private(tmp_path: Path) -> None:
    old = os.umask(0)
    try:
        journal = SqliteJournal(tmp_path / "state" / "journal.db")
        journal.append(StepDone(at=1.0, run="a", step="s"))
    finally:
        os.umask(old)
    assert stat.S_IMODE((tmp_path / "state").stat().st_mode) == 0o700
    for file in (tmp_path / "state").iterdir():
        assert stat.S_IMODE(file.stat().st_mode) == 0o600, file


@pytest.mark.parametrize("statement", ["UPDATE events SET run='x'", "DELETE FROM events"])
def test_history_cannot_be_rewritten(tmp_path: Path, statement: str) -> None:
    path = tmp_path / "journal.db"
    SqliteJournal(path).append(StepDone(at=1.0, run="a", step="s"))
    with pytest.raises(sqlite3.IntegrityError, match="append-only"):
        sqlite3.connect(path).execute(statement)


def test_corrupt_file_gives_a_clear_error(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    path.write_bytes(b"not a database at all, but long enough to be taken for one" * 40)
    with pytest.raises(PawlError, match=r"is corrupt. Move it away"):
        SqliteJournal(path)


def test_deleted_file_fails_the_next_write(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    journal = SqliteJournal(path)
    path.unlink()
    with pytest.raises(PawlError, match="deleted or replaced"):
        journal.append(StepDone(at=1.0, run="a", step="s"))
    assert SqliteJournal(path).runs() == ()


def test_full_disk_gives_a_clear_error(tmp_path: Path) -> None:
    journal = SqliteJournal(tmp_path / "journal.db")
    (pages,) = journal._db.execute("PRAGMA page_count").fetchone()
    journal._db.execute(f"PRAGMA max_page_count={pages}")
    with pytest.raises(PawlError, match="the disk is full"):
        _append_many(journal)


def test_disk_io_error_gives_a_clear_error(tmp_path: Path) -> None:
    """A file size limit makes the kernel reject a write, like a failing disk."""
    journal = SqliteJournal(tmp_path / "journal.db")
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    size = (tmp_path / "journal.db-wal").stat().st_size
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
        with pytest.raises(PawlError, match=r"its disk has an I/O error.*not affected.*restarts"):
            journal.append(StepDone(at=1.0, run="a", step="s"))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def test_state_directory_that_is_a_file_gives_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "state").write_text("")
    with pytest.raises(PawlError, match="cannot be opened"):
        SqliteJournal(tmp_path / "state" / "journal.db")


def test_read_only_database_gives_a_clear_error(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    journal = SqliteJournal(path)
    journal._db.execute("PRAGMA query_only=1")  # File modes do not apply to root.
    with pytest.raises(PawlError, match="read-only"):
        journal.append(StepDone(at=1.0, run="a", step="s"))


def test_file_lock_names_its_holder_and_passes_its_record_to_the_next_holder(
    tmp_path: Path,
) -> None:
    path = tmp_path / "lock"
    first, second = FileLock(path), FileLock(path)
    assert first.acquire() == LockRecord()
    first.note(LockRecord(holder="host/1", epoch=4, run="r"))
    with pytest.raises(Refused, match="host/1, run r"):
        second.acquire()
    first.release()
    assert second.acquire() == LockRecord(holder="host/1", epoch=4, run="r")


def _append_many(journal: SqliteJournal) -> None:
    for _ in range(100):
        journal.append(StepDone(at=1.0, run="a", step="s" * 1000))
