"""Runs a dedicated PostgreSQL server on loopback for tests and benchmarks."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from pawl.core.ports.journal import Journal
from support.ports import free_port

SERVER = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
"""Path of Debian's PostgreSQL server binary, or None if PostgreSQL is not installed."""


class Postgres:
    """A PostgreSQL server that stores its data in a temporary directory until `remove` is called.

    PostgreSQL refuses to run as root, so under root the server runs as Debian's `postgres` user.
    """

    def __init__(self) -> None:
        self._user = "postgres" if os.getuid() == 0 else None
        self.directory = Path(tempfile.mkdtemp(prefix="pawl-postgres-"))
        if self._user:
            shutil.chown(self.directory, self._user, self._user)
        self.port = free_port()
        self.url = f"postgresql://pawl@127.0.0.1:{self.port}/postgres"
        self._run("initdb", "--no-sync", "--auth=trust", "--username=pawl", "--locale=C.UTF-8")
        self.start()

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        options = f"-p {self.port} -h 127.0.0.1 -k '' -F"  # -F: without fsync
        self._run("pg_ctl", "start", "--wait", "--silent", "--log=log", "--options", options)

    def kill(self) -> None:
        """Stop the server immediately, simulating a power failure."""
        pid = int((self.directory / "data/postmaster.pid").read_text().split()[0])
        os.kill(pid, signal.SIGQUIT)
        while Path(f"/proc/{pid}").exists():
            time.sleep(0.02)

    def remove(self) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def _run(self, executable: str, *words: str) -> None:
        assert SERVER is not None
        subprocess.run(
            [str(SERVER.with_name(executable)), *words, "--pgdata=data"],
            check=True,
            cwd=self.directory,
            stdout=subprocess.DEVNULL,
            user=self._user,
            group=self._user,
        )


def journal_in(server: Postgres, cluster: str) -> Journal:
    """Return a cluster's journal, using a new database connection."""
    from pawl.postgres.database import Database
    from pawl.postgres.journal import PostgresJournal

    return PostgresJournal(Database(server.url, cache_seconds=0.0), cluster)
