"""Fleet workers with a real PostgreSQL server, the real engine and simulated clusters."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import _simfleet
import msgspec

from pawl.app.factories.store import open_journal, shared_database
from pawl.core.adapters.config import load_config
from pawl.core.engine.identity import holder_identity
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import RunStarted, StepFailed
from pawl.core.ports.journal import Journal
from pawl.core.verify.prober.process import PID_FILE, Handle, directory
from support.postgres import Postgres


@contextmanager
def worker(fleet: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a worker until the block ends, with its output in worker.log next to fleet.yaml."""
    with fleet.with_name("worker.log").open("a") as log:
        process = subprocess.Popen([sys.executable, _simfleet.__file__, str(fleet)], stdout=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def until(condition: Callable[[], object], *workers: subprocess.Popen[bytes]) -> None:
    """Wait for the condition, and fail if one of the workers exits."""
    while not condition():
        assert all(w.poll() is None for w in workers)
        time.sleep(0.1)


def journals(at: Path) -> list[Journal]:
    return [open_journal(load_config(f, offline=True)) for f in sorted(at.glob("*/pawl.yaml"))]


def outcomes(at: Path) -> list[str]:
    """Return the outcome of each run that has started."""
    return [read_run_state(j, run).outcome for j in journals(at) for run in j.runs()]


def changed(at: Path) -> list[Path]:
    """Return the clusters that have been modified."""
    return [file.parent for file in at.glob("*/cluster")]


def test_other_workers_resume_the_runs_of_a_killed_worker(
    postgres: Postgres, tmp_path: Path
) -> None:
    fleet = _simfleet.create_fleet(tmp_path, postgres.url, {"dev": (3, 2)})

    def done() -> bool:
        now = outcomes(tmp_path)
        assert now.count("") <= 2, "more runs are active than the limit allows"
        return now == 3 * ["done"]

    with worker(fleet) as first, worker(fleet) as second:
        until(lambda: changed(tmp_path), first, second)
        first.kill()
        until(done, second)
    assert [_simfleet.safety_violations(cluster) for cluster in changed(tmp_path)] == [[], [], []]


def sessions(postgres: Postgres) -> set[int]:
    import psycopg

    with psycopg.connect(postgres.url) as admin:
        found = admin.execute("SELECT pid FROM pg_stat_activity WHERE application_name = 'pawl'")
        return {pid for (pid,) in found}


def test_suspended_worker_leaves_its_runs_to_the_worker_that_took_over(
    postgres: Postgres, tmp_path: Path
) -> None:
    import psycopg

    fleet = _simfleet.create_fleet(tmp_path, postgres.url, {"eu": (3, 2)})
    others, log = sessions(postgres), tmp_path / "worker.log"
    with worker(fleet) as sleeper:
        until(lambda: changed(tmp_path), sleeper)
        sleeper.send_signal(signal.SIGSTOP)
        with psycopg.connect(postgres.url) as admin:  # Simulate the server's idle session timeout.
            for pid in sessions(postgres) - others:
                admin.execute("SELECT pg_terminate_backend(%s)", [pid])
        with worker(fleet) as second:
            until(lambda: outcomes(tmp_path) == 3 * ["done"], second)
            sleeper.send_signal(signal.SIGCONT)
            until(lambda: "another process owns this cluster" in log.read_text(), sleeper)
        assert outcomes(tmp_path) == 3 * ["done"]
    assert [_simfleet.safety_violations(cluster) for cluster in changed(tmp_path)] == [[], [], []]


def test_terminated_worker_hands_over_its_runs(postgres: Postgres, tmp_path: Path) -> None:
    """This happens when a new version of pawl is deployed during upgrades."""
    fleet = _simfleet.create_fleet(tmp_path, postgres.url, {"us": (3, 3)})
    with worker(fleet) as old:
        until(lambda: len(changed(tmp_path)) == 3, old)
        old.terminate()
        with worker(fleet) as new:
            assert old.wait() == 0
            until(lambda: outcomes(tmp_path) == 3 * ["done"], new)
    events = [e for j in journals(tmp_path) for e in j.events(j.runs()[0])]
    assert sum(isinstance(e, RunStarted) for e in events) == 6, "each run is handed over once"
    assert not any(isinstance(e, StepFailed) for e in events)
    assert [_simfleet.safety_violations(cluster) for cluster in changed(tmp_path)] == [[], [], []]


def test_measurements_from_the_prober_of_a_killed_worker_are_kept(
    postgres: Postgres, tmp_path: Path
) -> None:
    """They are copied until the prober exits, which happens after it reads back its writes."""
    fleet = _simfleet.create_fleet(tmp_path, postgres.url, {"ap": (1, 1)})
    [file] = tmp_path.glob("*/pawl.yaml")
    config = load_config(file, offline=True)
    out = directory(Path(config.state))
    out.mkdir(parents=True)
    measured = out / "probe-1.ndjson"
    from pawl.fleet.store.fleet_prober import FleetProber

    elsewhere = FleetProber(file, tmp_path / "none", shared_database(postgres.url), config.cluster)
    with subprocess.Popen(["sleep", "600"]) as left, worker(fleet) as restarted:
        started = int(holder_identity(left.pid).rpartition("/")[2])
        handle = Handle(pid=left.pid, started=started, file=str(measured))
        (out / PID_FILE).write_bytes(msgspec.json.encode(handle))
        measured.write_text('["n",1.0,"etcd","one"]\n')
        until(lambda: any(elsewhere.records(0.0, 9.0)), restarted)
        with measured.open("a") as evidence:
            evidence.write('["stop",2.0,"stopped"]\n')
        left.kill()
        until(lambda: len([*elsewhere.records(0.0, 9.0)]) == 2, restarted)
