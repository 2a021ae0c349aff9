"""Builds on-disk clusters for `pawl serve` tests, with cluster journals in any state."""

import json
import lzma
import os
import re
import socket
import sqlite3
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from functools import cache
from pathlib import Path
from typing import Any

import anyio
import httpx2
import msgspec
import yaml
from msgspec.structs import replace

from pawl.app.runs.launch import Launcher
from pawl.core.adapters.config import load_config
from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.decision.cluster_status import ClusterStatus
from pawl.core.engine.identity import holder_identity
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import (
    Approved,
    Paused,
    RunEnded,
    RunStarted,
    StartRequested,
    StepDone,
    StepStarted,
    Waiting,
)
from pawl.core.model.plan import Plan, Target, digest_of
from pawl.core.model.probe_records import Request, Started
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.planning.planner import plan as make_plan
from pawl.core.ports.lock import LockRecord
from pawl.web.dashboard import Dashboard
from pawl.web.served_clusters import load_served_clusters
from pawl.web.server import application
from pawl.web.tracked_cluster import TrackedCluster
from support.cluster_states import cluster, config
from support.paths import TESTS

TARGET = Target(kubernetes="1.37.0", etcd="3.6.14")
RECORDED = TESTS / "web" / "recorded"


@cache
def healthy_cluster_plan(workers: int = 3) -> Plan:
    """Return the upgrade plan for a healthy simulated cluster."""
    state = cluster(workers=workers)
    return make_plan(state, TARGET, replace(config(state), policy=PolicyConfig()))


class Site:
    """A cluster's directory, with a pawl.yaml and a journal to which tests add events."""

    def __init__(
        self, at: Path, name: str, policy: dict[str, object] | None = None, **sections: object
    ) -> None:
        self.at, self.name = at / name, name
        self.at.mkdir(parents=True)
        settings = {
            "cluster": name,
            "hosts": [
                {"name": "etcd-1", "address": "198.18.0.21", "roles": ["etcd"]},
                {"name": "cp-1", "address": "198.18.0.51", "roles": ["control-plane"]},
            ],
            "ssh": {"key": "key", "known_hosts": "known_hosts"},
            "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"},
            "api": {"endpoint": "https://198.18.0.51:6443", "kubeconfig": "kubeconfig"},
            "policy": policy or {},
            **sections,
        }
        self.file = self.at / "pawl.yaml"
        self.file.write_text(yaml.safe_dump(settings))
        self.state = Path(load_config(self.file, offline=True).state)
        self.journal = SqliteJournal(self.state / "journal.db")
        source = replace(healthy_cluster_plan().source, taken_at=time.time() - 600)
        self.plan: Plan = replace(healthy_cluster_plan(), cluster=name, source=source).with_digest()
        self.run = f"run-{name}"

    def with_old_plan_schema(self) -> Site:
        """Give the plan an older schema version that this version of pawl cannot read."""
        plan = replace(self.plan, schema=22)
        self.plan = replace(plan, digest=digest_of(plan))
        return self

    def with_workers(self, workers: int) -> Site:
        """Replace the plan with one for a cluster that has this many worker nodes."""
        plan = healthy_cluster_plan(workers)
        source = replace(plan.source, taken_at=self.plan.source.taken_at)
        self.plan = replace(plan, cluster=self.name, source=source).with_digest()
        return self

    def steps_before(self, suffix: str) -> int:
        """Return the number of steps before the first step whose ID ends with `suffix`."""
        return next(n for n, step in enumerate(self.plan.steps) if step.id.endswith(suffix))

    def planned(self) -> Site:
        self.journal.save_plan(self.plan)
        return self

    def approved(self, *names: str) -> Site:
        for name in names or ("plan",):
            self.journal.append(
                Approved(at=time.time(), run="", digest=self.plan.digest, name=name, by="ana")
            )
        return self

    def with_started_run(
        self,
        steps: int,
        *,
        alive: bool = True,
        by: str = "",
        ago: float = 1200.0,
        waits: bool = True,
    ) -> Site:
        """Record a run that has completed `steps` steps and has started the next step.

        Args:
            steps: Number of completed steps.
            alive: Whether the process that holds the lock is still running.
            by: The lock holder. Overrides `alive`.
            ago: Seconds since the run started.
            waits: Whether the runner process waits for maintenance windows.
        """
        at = time.time() - ago
        note = LockRecord(
            holder=by
            or (holder_identity() if alive else f"{socket.gethostname()}/earlier-boot/1/1/1"),
            epoch=1,
            run=self.run,
        )
        lock = FileLock(self.state / "lock")
        lock.acquire()
        lock.note(note)
        lock.release()
        stamp: dict[str, Any] = {"run": self.run, "epoch": 1}
        plan, operator = self.plan.digest, note.holder
        self.journal.append(
            RunStarted(
                at=at,
                plan=plan,
                operator=operator,
                waits=waits,
                is_rollback=self.plan.is_rollback,
                **stamp,
            )
        )
        for number, step in enumerate(self.plan.steps[: steps + 1]):
            at += 20.0
            self.journal.append(StepStarted(at=at, step=step.id, attempt=1, why=step.why, **stamp))
            if number < steps:
                self.journal.append(StepDone(at=at + 15.0, step=step.id, **stamp))
        return self

    def with_waiting_process(self, holder: str = "", **fields: Any) -> Site:
        """Record that a process, by default a live one, waits to start or continue the run."""
        fields.setdefault("after_epoch", read_run_state(self.journal, self.run).epoch)
        request = StartRequested(
            at=time.time(),
            run="",
            digest=self.plan.digest,
            holder=holder or holder_identity(),
            **fields,
        )
        self.journal.append(request)
        return self

    def with_wait_reason(self, why: str) -> Site:
        """Record that the current step is waiting for the given reason."""
        self.journal.append(Waiting(at=time.time(), run=self.run, step="x", why=why))
        return self

    def ended(self, outcome: str, why: str) -> Site:
        if outcome == "paused":
            self.journal.append(Paused(at=time.time(), run=self.run, why=why, by="metric-checks"))
        self.journal.append(RunEnded(at=time.time(), run=self.run, outcome=outcome, why=why))
        return self

    def with_probe_results(self, failed: int = 0) -> Site:
        """Write ten minutes of probe results, with `failed` failed requests in each probe."""
        folder, now = self.state / "probes", time.time()
        folder.mkdir()
        records: list[Started | Request] = [
            Started(at=now - 600, cluster=self.name, pid=1, version="0", probes={})
        ]
        for second in range(600):
            for probe, usual in (("api new", 9.0), ("api reused", 3.0), ("service web", 14.0)):
                ms = usual + (second * 7919 % 13) + (55.0 if second % 200 < 4 else 0.0)
                error = "HTTP 503" if second < failed else ""
                at = now - 600 + second
                records.append(
                    Request(at=at, probe=probe, op="GET", ms=ms, status=200, error=error)
                )
        lines = b"".join(msgspec.json.encode(r) + b"\n" for r in records)
        (folder / "probe-20270101T000000Z.ndjson").write_bytes(lines)
        return self

    def with_recorded_upgrade(self) -> Site:
        """Add the plan, the journal and the prober's output of a real upgrade of a test cluster.

        It went from 1.33 to 1.34 with kubeadm, and was killed and resumed once. The recording omits
        the observed cluster states, and has generic names for the workstation and the user.
        """
        files = {f.stem: lzma.decompress(f.read_bytes()) for f in RECORDED.glob("*.xz")}
        plan, events = files.pop("plan.json").decode(), files.pop("events.ndjson").decode()
        # The stored text is inserted as it is, so that it also opens after a change of the format.
        with closing(sqlite3.connect(self.state / "journal.db")) as db, db:
            digest = json.loads(plan)["digest"]
            db.execute("INSERT INTO plans (digest, body) VALUES (?, ?)", (digest, plan))
            for body in events.splitlines():
                event = json.loads(body)
                row = event["run"], event["at"], body
                db.execute("INSERT INTO events (run, at, body) VALUES (?, ?, ?)", row)
        (self.state / "probes").mkdir()
        for name, content in files.items():
            (self.state / "probes" / name).write_bytes(content)
        self.plan, (self.run,) = self.journal.plan(digest, past=True), self.journal.runs()
        return self

    def with_completed_run(self) -> Site:
        self.planned().approved().with_started_run(len(self.plan.steps), alive=False)
        return self.ended("done", "All done.")


def served_files(at: Path, **web_ui: object) -> list[Path]:
    """Set the `web_ui` section in each pawl.yaml under `at`, and return the files."""
    files = sorted(at.glob("*/pawl.yaml"))
    for file in files:
        text = re.sub(r"\nweb_ui: .*", "", file.read_text())
        draft = file.with_suffix(".new")  # a running dashboard must not read a partial file
        draft.write_text(f"{text}\nweb_ui: {json.dumps(web_ui)}")
        draft.replace(file)
    return files


ROLES = {"approve": ["leads"], "operate": ["leads"]}
LEA = {"X-Forwarded-User": "lea", "X-Forwarded-Groups": "leads", "Sec-Fetch-Site": "same-origin"}


class RecordingLauncher(Launcher):
    """A launcher that records the requested runs instead of starting them."""

    def __init__(self) -> None:
        super().__init__()
        self.runs: list[str] = []

    def spawn(self, arguments: list[str], log: Path) -> int:
        """Record the run, and return the ID of a process that stays alive."""
        self.runs.append(arguments[1])
        return os.getppid()


def make_board(at: Path, page: Mapping[str, object] | None = None) -> Dashboard:
    """Return the board for all clusters under `at`, with the web UI behind a trusted proxy."""
    files = served_files(at, trusted_proxies=["10.0.0.5"], **ROLES, **(page or {}))
    return Dashboard(load_served_clusters(files))


def status_of(site: Site) -> ClusterStatus:
    """Return the status that the web UI shows for a cluster."""
    tracked = TrackedCluster(site.file, site.name)
    anyio.run(tracked.poll, time.time())
    anyio.run(tracked.aclose)
    return tracked.status


def browser(board: Dashboard, launcher: Launcher) -> httpx2.AsyncClient:
    """Return an HTTP client that is signed in as the user "lea" through the trusted proxy."""
    proxy = httpx2.ASGITransport(application(board, launcher), client=("10.0.0.5", 1))
    return httpx2.AsyncClient(transport=proxy, base_url="https://pawl", headers=LEA)


@asynccontextmanager
async def client_with_running_board(board: Dashboard) -> AsyncIterator[httpx2.AsyncClient]:
    """Yield a signed-in HTTP client while the board polls its clusters."""
    async with (
        browser(board, RecordingLauncher()) as client,
        anyio.create_task_group() as group,
    ):
        group.start_soon(board.poll_forever)
        yield client
        group.cancel_scope.cancel()


@asynccontextmanager
async def signed_in_client(
    at: Path,
    launcher: Launcher,
    page: Mapping[str, object] | None = None,
) -> AsyncIterator[httpx2.AsyncClient]:
    """Yield a signed-in HTTP client for the clusters under `at`."""
    board = make_board(at, page)
    await board.poll()
    async with browser(board, launcher) as client:
        yield client
    for seen in board.clusters.values():
        await seen.aclose()
