"""Tests that a report reads the SQLite journal in the thread that opened it."""

from contextlib import closing
from pathlib import Path

import anyio

from pawl.app.reporting.report import record_verdict
from pawl.core.adapters.store.sqlite_journal import SqliteJournal
from pawl.simulator.cluster import SimSession
from support.sim.clusters import ETCD, fast_cluster
from support.sim.harness import RUN, build_plan, run_plan, virtual


class IdleProber:
    def records(self, start: float, end: float) -> tuple[()]:
        return ()


def test_outages_are_read_with_a_prober_and_a_sqlite_journal(tmp_path: Path) -> None:
    sessions: list[SimSession] = []
    with closing(SqliteJournal(tmp_path / "journal.db")) as journal:

        @virtual
        async def upgrade() -> None:
            cluster = fast_cluster()
            plan, session = build_plan(cluster, ETCD), cluster.session()
            await run_plan(cluster, plan)
            journal.save_plan(plan)
            for event in cluster.journal.entries:
                journal.append(event)
            session.journal, session.prober = journal, IdleProber()  # type: ignore[assignment]
            sessions.append(session)

        upgrade()
        assert anyio.run(record_verdict, sessions[0], RUN).verdict.result == "done"
