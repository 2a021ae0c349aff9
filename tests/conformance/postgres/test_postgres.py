"""Requirements for the shared PostgreSQL journal, in addition to the journal contract tests."""

import os
import re
import shutil
import signal
import time
from pathlib import Path
from threading import Thread, Timer
from typing import Any

import anyio
import pytest

from pawl.core.engine.run_journal import RunJournal, RunListener
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.events import StepDone
from pawl.core.model.probe_records import Note
from support.postgres import Postgres, journal_in

FIRST, SECOND = (StepDone(at=1.0, run="a", step=step) for step in ("first", "second"))


def test_entry_that_commits_late_is_not_missed(postgres: Postgres, tmp_path: Path) -> None:
    """Without serialization, two writers could commit in a different order than their IDs."""
    import psycopg

    slow, quick, reader = (journal_in(postgres, str(tmp_path)) for _ in range(3))
    slow.change_token()
    slow._database._db.autocommit = False  # type: ignore[attr-defined]
    slow.append(FIRST)
    other = Thread(target=quick.append, args=[SECOND])
    other.start()
    other.join(0.3)
    seen, mark = reader.since(0, "a")
    slow._database._db.commit()  # type: ignore[attr-defined]
    other.join()
    assert (*seen, *reader.since(mark, "a")[0]) == (FIRST, SECOND)
    with pytest.raises(psycopg.errors.RaiseException, match="append-only"):
        psycopg.connect(postgres.url).execute("DELETE FROM pawl.events")


def test_nul_byte_in_a_pod_annotation_does_not_break_the_journal(
    postgres: Postgres, tmp_path: Path
) -> None:
    """An annotation can contain any text. A NUL in a run ID once made the run lose its journal."""
    unused: Any = None
    record = RunJournal(journal_in(postgres, str(tmp_path)), unused, unused, "a", RunListener())
    assert not record.intended("a\0", "evict", "eve/p")


def test_runner_releases_its_clusters_when_it_disconnects(postgres: Postgres) -> None:
    from pawl.postgres.database import Database

    first, other = Database(postgres.url), Database(postgres.url)
    assert first.claim("eu-1")
    assert first.claim("eu-1"), "the holder can claim it again"
    assert not other.claim("eu-1")
    first.release("eu-1")
    assert other.is_claimed("eu-1")
    first.close()
    while not other.claim("eu-1"):
        time.sleep(0.05)


def test_reconnect_restores_the_held_locks(postgres: Postgres, tmp_path: Path) -> None:
    import psycopg

    journal = journal_in(postgres, str(tmp_path))
    database = journal._database  # type: ignore[attr-defined]
    assert database.claim("eu-2")
    with psycopg.connect(postgres.url) as admin:
        admin.execute("SELECT pg_terminate_backend(%s)", [database._db.info.backend_pid])
    journal.append(FIRST)
    assert journal.events("a") == (FIRST,)
    assert not journal_in(postgres, "x")._database.claim("eu-2")  # type: ignore[attr-defined]


def test_entries_written_after_a_lossy_failover_are_read(
    postgres: Postgres, tmp_path: Path
) -> None:
    """New entries, such as a pause command, reused the lost IDs that readers had already passed."""
    import psycopg

    journal, reader = (journal_in(postgres, str(tmp_path)) for _ in range(2))
    journal.append(FIRST)
    _, mark = reader.since(0, "a")
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute("ALTER TABLE pawl.events DISABLE TRIGGER append_only")
        admin.execute("DELETE FROM pawl.events WHERE id = %s", [mark])
        admin.execute("ALTER TABLE pawl.events ENABLE TRIGGER append_only")
        admin.execute(f"ALTER TABLE pawl.events ALTER id RESTART WITH {mark}")
        pid = journal._database._db.info.backend_pid  # type: ignore[attr-defined]
        admin.execute("SELECT pg_terminate_backend(%s)", [pid])
    journal.append(SECOND)
    assert reader.since(mark, "a")[0] == (SECOND,)


def test_runner_session_has_an_idle_timeout(postgres: Postgres) -> None:
    from pawl.postgres.database import IDLE_SESSION_TIMEOUT, Database

    runner = Database(postgres.url)
    assert runner.execute("SHOW idle_session_timeout") == [(f"{IDLE_SESSION_TIMEOUT}s",)]


def test_write_waits_for_a_standby_to_be_promoted(postgres: Postgres, tmp_path: Path) -> None:
    """A standby accepts connections but not writes. This once ended a run in the middle of a
    step."""
    import psycopg

    from pawl.postgres.database import Database
    from pawl.postgres.journal import PostgresJournal

    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute("CREATE ROLE runner SUPERUSER LOGIN")
        database = Database(postgres.url.replace("pawl@", "runner@"))
        journal = PostgresJournal(database, str(tmp_path))
        assert database.claim("eu-4")
        journal.append(FIRST)
        admin.execute("ALTER ROLE runner SET default_transaction_read_only = on")
        admin.execute("SELECT pg_terminate_backend(%s)", [database._db.info.backend_pid])  # type: ignore[union-attr]
        promoted = Timer(
            1.0, admin.execute, ["ALTER ROLE runner RESET default_transaction_read_only"]
        )
        promoted.start()
        journal.append(SECOND)
        promoted.join()
    assert journal.events("a") == (FIRST, SECOND)


def test_lock_lost_during_an_outage_is_reacquired_when_it_is_free(
    postgres: Postgres,
) -> None:
    import psycopg

    from pawl.postgres.database import Database

    first, other, third = (Database(postgres.url) for _ in range(3))
    assert first.claim("eu-3")
    with psycopg.connect(postgres.url) as admin:
        admin.execute("SELECT pg_terminate_backend(%s)", [first._db.info.backend_pid])
    while not other.claim("eu-3"):
        time.sleep(0.05)
    first.refresh()
    assert not first.claim("eu-3")
    other.release("eu-3")
    first.refresh()
    assert not third.claim("eu-3")


def test_lock_timeout_is_retried_like_an_outage(postgres: Postgres, tmp_path: Path) -> None:
    import psycopg

    from pawl.postgres.database import Database, advisory_lock_key
    from pawl.postgres.journal import PostgresJournal

    patient, hasty = (
        Database(postgres.url, patience, lock_timeout=0.1) for patience in (60.0, 0.0)
    )
    assert patient.claim("eu-5")
    backend = patient.execute("SELECT pg_backend_pid()")
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute("SELECT pg_advisory_lock(%s)", [advisory_lock_key(f"turn {tmp_path}")])
        admin.execute("SET idle_session_timeout = '20s'")  # Lets the test end if it fails.
        with pytest.raises(JournalLost, match="lock timeout"):
            PostgresJournal(hasty, str(tmp_path)).append(FIRST)
        Timer(0.5, admin.close).start()
        journal = PostgresJournal(patient, str(tmp_path))
        journal.append(SECOND)
    assert journal.events("a") == (SECOND,)
    assert patient.execute("SELECT pg_backend_pid()") == backend, "the connection is kept"


def test_slow_statement_times_out(postgres: Postgres) -> None:
    from pawl.postgres.database import Database

    database = Database(postgres.url, reconnect_timeout=0.0, statement_timeout=1.0)
    with pytest.raises(JournalLost, match="statement timeout"):
        database.execute("SELECT pg_sleep(10)")
    assert database.execute("SELECT 1") == [(1,)], "other callers can still use the database"


def test_client_reconnects_when_the_server_hangs(postgres: Postgres) -> None:
    """The kernel still responds, so neither TCP nor the server's timeouts end the wait."""
    from pawl.postgres.database import Database

    database = Database(postgres.url, lock_timeout=0.1, statement_timeout=1.0)
    assert database.claim("eu-6")
    [(pid,)] = database.execute("SELECT pg_backend_pid()")
    os.kill(pid, signal.SIGSTOP)
    wake_timer = Timer(12.0, os.kill, [pid, signal.SIGCONT])  # Lets the test end if it fails.
    wake_timer.start()
    try:
        assert database.execute("SELECT pg_backend_pid()") != [(pid,)]
    finally:
        wake_timer.cancel()
        os.kill(pid, signal.SIGCONT)


def test_waiting_for_the_schema_lock_times_out(postgres: Postgres) -> None:
    import psycopg

    from pawl.postgres.database import Database, advisory_lock_key

    url = f"{postgres.url.rpartition('/')[0]}/empty"
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute("CREATE DATABASE empty")
    with psycopg.connect(url, autocommit=True) as other:
        other.execute("SELECT pg_advisory_lock(%s)", [advisory_lock_key("tables")])
        other.execute("SET idle_session_timeout = '20s'")
        with pytest.raises(JournalLost, match=r"cannot be opened.*lock timeout"):
            Database(url, reconnect_timeout=0.0, lock_timeout=0.1).execute("SELECT 1")
    assert Database(url).execute("SELECT count(*) FROM pawl.events") == [(0,)]


def test_old_measurements_are_deleted_in_batches(postgres: Postgres, tmp_path: Path) -> None:
    from pawl.postgres.database import Database
    from pawl.postgres.prober import DELETE_BATCH_ROWS, PostgresProber

    database, cluster = Database(postgres.url), str(tmp_path)
    database.execute(
        "INSERT INTO pawl.probes SELECT %s, 'old', n, n, 0, 0, '' FROM generate_series(0, %s) n",
        cluster,
        DELETE_BATCH_ROWS,
    )
    anyio.run(PostgresProber(tmp_path, tmp_path, database, cluster).keep)
    assert not database.execute("SELECT 1 FROM pawl.probes WHERE cluster = %s", cluster)


def test_unreachable_database_gives_a_clear_error() -> None:
    pytest.importorskip("psycopg")
    from pawl.postgres.database import shared_database

    for _ in range(2):
        with pytest.raises(PawlError, match=r"pawl@127.0.0.1 cannot be opened.*not affected"):
            shared_database("postgresql://127.0.0.1:1/pawl").execute("SELECT 1")


def test_reconnect_timeout_applies_once_per_outage() -> None:
    """Regression test: runs that had given up could not restart stopped components, because each
    query from another run blocked them for the full timeout again."""
    pytest.importorskip("psycopg")
    from pawl.postgres.database import Database

    database = Database("postgresql://127.0.0.1:1/pawl", reconnect_timeout=60.0)
    database._held[1] = 1
    database._outage = 1.0, "It was waited for long ago."
    began = time.monotonic()
    with pytest.raises(PawlError, match="cannot be opened"):
        database.execute("SELECT 1")
    assert time.monotonic() - began < 30.0


def test_clock_skew_is_reported_and_deletes_no_measurements(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from pawl.postgres.database import Database
    from pawl.postgres.prober import RETENTION_SECONDS, PostgresProber

    database, now = Database(postgres.url), time.time()
    prober = PostgresProber(tmp_path, tmp_path, database, str(tmp_path))
    (tmp_path / "probe-1.ndjson").write_text(f'["n",{now},"api","slow"]\n')
    anyio.run(prober.stop)
    assert database.clock_skew_error() is None
    monkeypatch.setattr(time, "time", lambda: now + 2 * RETENTION_SECONDS)
    assert re.search(r"clock differs by \+15552\d\d\d s", database.clock_skew_error())
    anyio.run(prober.keep)
    assert [r.at for r in prober.records(now, now)] == [now]


def test_probe_records_are_available_on_every_runner(postgres: Postgres, tmp_path: Path) -> None:
    """Each line is stored once, even if it was incomplete when it was first copied. Only probers
    that ran during the requested period are included."""
    from pawl.postgres.database import Database
    from pawl.postgres.prober import RETENTION_SECONDS, PostgresProber

    def prober(machine: str) -> PostgresProber:
        return PostgresProber(tmp_path, tmp_path / machine, Database(postgres.url), str(tmp_path))

    (tmp_path / "one").mkdir()
    now = time.time()
    with (tmp_path / "one/probe-1.ndjson").open("w", buffering=1) as file:
        for at in (now, now + 1.0):
            file.write(f'["n",{at},"api","slow"]\n["n",{at},"half a li')
            anyio.run(prober("one").stop)
            file.write('ne","x"]\n')
    anyio.run(prober("one").stop)
    shutil.copytree(tmp_path / "one", tmp_path / "one, mounted by the next pod")
    anyio.run(prober("one, mounted by the next pod").stop)
    elsewhere = prober("two")
    found = list(elsewhere.records(now, now + 5.0))
    assert [r.at - now for r in found] == [0.0, 0.0, 1.0, 1.0]
    assert {type(r) for r in found} == {Note}
    assert not list(elsewhere.records(now - 900.0, now - 600.0))
    (tmp_path / "old").mkdir()
    (tmp_path / "old/probe-0.ndjson").write_text(f'["n",{now},"api","forgotten"]\n')
    os.utime(tmp_path / "old/probe-0.ndjson", (now - 2 * RETENTION_SECONDS,) * 2)
    anyio.run(prober("old").stop)
    assert len(list(elsewhere.records(now, now + 5.0))) == 4, (
        "expired records would return with every run"
    )
    written = (tmp_path / "one/probe-1.ndjson").read_bytes()
    name, size = elsewhere.newest() or ("", 0)
    assert size == len(written)
    assert [elsewhere.read(name, since, size) for since in (0, 30, size)] == [
        written,
        written[30:],
        b"",
    ]
