"""Benchmark a fleet upgrade while workers and the database are killed, and time the scheduler.

tools/setup test python bench/fleet.py            # 200 clusters, 15 minutes at most
tools/setup test python bench/fleet.py 20         # fewer clusters
"""

from __future__ import annotations

import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import accumulate, pairwise
from math import inf
from pathlib import Path
from statistics import median

import _simfleet
from _simfleet import MANUAL_APPROVAL

from pawl.app.factories.store import open_journal
from pawl.app.fleet.journal_summary import JournalSummary
from pawl.core.adapters.config import load_config
from pawl.core.model.events import AnyEvent, Approved, RunEnded, RunStarted, StepStarted
from pawl.core.model.settings.fleet import Wave
from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.scheduling.windows import DAY
from pawl.fleet.calendar import predict_calendar
from pawl.fleet.scheduler import RolloutMember

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.postgres import Postgres

HOUR = 3600.0
NOW = 1_800_000_000.0
WAVES = (
    (Wave(name="dev", clusters=("dev-*",), max_concurrent=4, soak=3 * DAY), 80, "MO,TU,WE,TH"),
    (
        Wave(name="staging", clusters=("staging-*",), max_concurrent=2, soak=7 * DAY),
        70,
        "MO,TU,WE,TH",
    ),
    (Wave(name="prod", clusters=("prod-*",), max_concurrent=1), 50, "TU,WE,SA"),
)
FREEZE = Freeze(begin="2027-02-08", until="2027-02-14", reason="change freeze")

SHARES = {"dev": (0.4, 20), "staging": (0.35, 10), "prod": (0.25, 5)}
"""Each wave's fraction of all clusters, and its concurrency limit."""
WORKERS = 3
KILL_EVERY = 4.0
RESTART_DELAY = 1.0
"""Seconds until a killed worker is restarted, as systemd would do."""
LIMIT = 900.0
"""Maximum duration of the benchmark, in seconds."""
DATABASE_OUTAGE_SECONDS = (60.0, 10.0)
"""Durations of the database outages that start after one third and two thirds of the clusters."""


class Fleet:
    """Simulated clusters, workers that are killed during runs, and an automatic approver.

    The first worker is suspended instead of killed, to simulate the loss of its host.
    """

    def __init__(self, size: int, directory: Path) -> None:
        self.server = Postgres()
        self.waves = {w: (round(size * share), limit) for w, (share, limit) in SHARES.items()}
        self.file = _simfleet.create_fleet(
            directory, self.server.url, self.waves, manual_wave="prod"
        )
        configs = [load_config(f, offline=True) for f in sorted(directory.glob("*/pawl.yaml"))]
        self.journals = {c.cluster: open_journal(c) for c in configs}
        self.pending = {
            name: (0, JournalSummary(journal)) for name, journal in self.journals.items()
        }
        self.approved: dict[str, float] = {}
        self.workers: list[subprocess.Popen[bytes]] = []
        self.hung: list[subprocess.Popen[bytes]] = []
        self.hangs: list[tuple[int, float]] = []
        self.kills: list[tuple[int, float]] = []
        self.outages: list[tuple[float, float]] = []

    def run(self) -> None:
        """Run until all clusters are upgraded or `LIMIT` seconds have passed."""
        deadline = time.time() + LIMIT
        outages = [
            (len(self.pending) * (2 - n) // 3, seconds)
            for n, seconds in enumerate(DATABASE_OUTAGE_SECONDS)
        ]
        next_kill = start = time.time()
        for _ in range(WORKERS):
            self.start()
        while self.pending and time.time() < deadline:
            self.poll()
            if outages and len(self.pending) <= outages[0][0]:
                self.outage(outages.pop(0)[1])
                next_kill = time.time() + KILL_EVERY
            if time.time() >= next_kill and (busy := self.busy_workers()):
                self.fail_worker(random.choice(busy))
                next_kill, start = time.time() + KILL_EVERY, time.time() + RESTART_DELAY
            if len(self.workers) < WORKERS and time.time() >= start:
                self.start()
            time.sleep(0.1)

    def start(self) -> None:
        argv = [sys.executable, _simfleet.__file__, str(self.file)]
        with self.file.with_name("workers.log").open("a") as log:
            self.workers.append(subprocess.Popen(argv, stdout=log, stderr=log))

    def outage(self, seconds: float) -> None:
        began = time.time()
        self.server.kill()
        time.sleep(seconds)
        self.server.start()
        self.outages.append((began, time.time()))

    def busy_workers(self) -> list[subprocess.Popen[bytes]]:
        """Return the workers that are executing a run."""
        runner_pids = {
            pid_of(summary.view.operator)
            for _, summary in self.pending.values()
            if summary.view.run
        }
        return [worker for worker in self.workers if worker.pid in runner_pids]

    def fail_worker(self, worker: subprocess.Popen[bytes]) -> None:
        self.workers.remove(worker)
        if not self.hung:
            worker.send_signal(signal.SIGSTOP)
            self.hung.append(worker)
            self.hangs.append((worker.pid, time.time()))
        else:
            worker.kill()
            worker.wait()
            self.kills.append((worker.pid, time.time()))

    def poll(self) -> None:
        """Grant pending approvals, and stop tracking clusters whose run has completed."""
        for name, (last_token, summary) in list(self.pending.items()):
            journal = self.journals[name]
            if (token := journal.change_token()) == last_token:
                continue
            summary.read()
            self.pending[name] = token, summary
            if summary.view.outcome == "done":
                del self.pending[name]
            elif (
                f"needs the approval {MANUAL_APPROVAL}" in summary.view.waiting
                and name not in self.approved
            ):
                self.approved[name] = now = time.time()
                digest = summary.view.plan
                journal.append(
                    Approved(at=now, run="", digest=digest, name=MANUAL_APPROVAL, by="lea")
                )

    def close(self) -> None:
        for worker in (*self.workers, *self.hung):
            worker.kill()
        self.server.remove()


def upgrade(size: int) -> None:
    """Upgrade a fleet while killing its workers and database, and print the results."""
    with tempfile.TemporaryDirectory(prefix="pawl-fleet-") as directory:
        fleet = Fleet(size, Path(directory))
        try:
            began = time.time()
            fleet.run()
            elapsed = time.time() - began
            events = {n: j.events(j.runs()[0]) for n, j in fleet.journals.items() if j.runs()}
        finally:
            fleet.close()
        cluster_files = fleet.file.parent.glob("*/cluster")
        violations = [
            v for cluster in cluster_files for v in _simfleet.safety_violations(cluster.parent)
        ]
    done = len(fleet.journals) - len(fleet.pending)
    print(f"{done} of {len(fleet.journals)} clusters upgraded in {elapsed:.0f} s")
    print(f"workers killed: {len(fleet.kills)}; database outages: {len(fleet.outages)}")
    failed = [e for found in events.values() for e in found if isinstance(e, RunEnded)]
    print(f"failed runs: {[e.why for e in failed if e.outcome == 'failed']}")
    print(f"repeated effects and invariant violations: {len(violations)} {violations[:3]}")
    for wave, (_, limit) in fleet.waves.items():
        peak = peak_concurrency([e for n, e in events.items() if n.startswith(wave)])
        print(f"{wave}: at most {peak} concurrent runs (limit {limit})")
    steps = {n: [e.at for e in found if isinstance(e, StepStarted)] for n, found in events.items()}
    outage_delays = resume_delays(events.values(), fleet.outages)
    following = {
        n: [directory for directory in steps[n] if directory > approved_at]
        for n, approved_at in fleet.approved.items()
    }
    approval_delays = [found[0] - fleet.approved[n] for n, found in following.items() if found]

    def gaps(lost: list[tuple[int, float]]) -> list[float]:
        return stall_durations(events.values(), lost, fleet.outages)

    for label, seconds, target in (
        ("time to resume after a worker was killed", gaps(fleet.kills), 5),
        ("time to resume after a worker hung", gaps(fleet.hangs), 30),
        (f"time to resume after a database outage ({len(outage_delays)} runs)", outage_delays, 5),
        ("time from approval to next step", approval_delays, 3),
    ):
        print(f"{label}: {format_durations(seconds)} (target: at most {target} s)")


def peak_concurrency(runs: Iterable[tuple[AnyEvent, ...]]) -> int:
    """Return the peak number of concurrent runs, each counted from first to last event."""
    marks = sorted(mark for run in runs for mark in ((run[0].at, 1), (run[-1].at, -1)))
    return max(accumulate(change for _, change in marks), default=0)


def stall_durations(
    runs: Iterable[tuple[AnyEvent, ...]],
    lost: Sequence[tuple[int, float]],
    outages: Sequence[tuple[float, float]],
) -> list[float]:
    """Return how long each run stalled after losing its worker, excluding database outages."""
    found = []
    for run in runs:
        starts = [e for e in run if isinstance(e, RunStarted)]
        for previous, following in pairwise(starts):
            found += [
                following.at - at
                for pid, at in lost
                if pid_of(previous.operator) == pid
                and previous.at < at < following.at
                and not any(began < following.at and at < end for began, end in outages)
            ]
    return found


def resume_delays(
    runs: Iterable[tuple[AnyEvent, ...]], outages: Sequence[tuple[float, float]]
) -> list[float]:
    """Return the seconds from the end of a database outage until each affected run made progress.

    The value is infinite for a run that never resumed.
    """
    found = []
    for run in runs:
        done = next((e.at for e in run if isinstance(e, RunEnded) and e.outcome == "done"), inf)
        steps = [e.at for e in run if isinstance(e, StepStarted)]
        found += [
            max(0.0, next((at for at in steps if at > end), done) - end)
            for began, end in outages
            if run[0].at < began < done
        ]
    return found


def pid_of(operator: str) -> int:
    return int(operator.split("/")[3])


def format_durations(seconds: list[float]) -> str:
    return f"median {median(seconds):.1f} s, worst {max(seconds):.1f} s" if seconds else "never"


def schedule() -> None:
    """Print the time needed to schedule 200 clusters in three waves over three months."""
    members = [
        RolloutMember(
            name=f"{wave.name}-{number}",
            wave=wave.name,
            seconds=(1.5 + number % 5 / 2) * HOUR,
            schedule=Schedule(
                windows=(
                    Window(
                        rule=f"FREQ=WEEKLY;BYDAY={days};BYHOUR={20 + number % 4}",
                        duration=6 * HOUR,
                        zone="Europe/Berlin",
                    ),
                ),
                freezes=(FREEZE,),
            ),
        )
        for wave, size, days in WAVES
        for number in range(size)
    ]
    started_at = time.perf_counter()
    entries = predict_calendar([wave for wave, _, _ in WAVES], members, NOW)
    elapsed = time.perf_counter() - started_at
    last = max(e.ends_at or 0.0 for e in entries)
    scheduled = Counter(e.wave for e in entries if e.starts_at)
    print(f"calendar of {len(members)} clusters: {elapsed:.2f} s (target: at most 3 s)")
    print(f"{dict(scheduled)} in {(last - NOW) / DAY:.0f} days")


if __name__ == "__main__":
    schedule()
    upgrade(int(sys.argv[1]) if len(sys.argv) > 1 else 200)
