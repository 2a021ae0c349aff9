"""Simulated clusters that persist across restarts of the processes that upgrade them.

pawl's real engine runs in virtual time with the fleet's real journal, and the cluster is saved to a
file after each effect. `python bench/_simfleet.py FLEET.YAML` starts a worker, which can be killed
at any point.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import anyio
import yaml
from anyio import to_thread
from msgspec.structs import replace

from pawl.app.execution import StopListener
from pawl.app.factories.store import open_journal, shared_database
from pawl.app.fleet.worker import Worker, hand_over
from pawl.app.operator_commands import approve
from pawl.app.progress import Progress, RunResult
from pawl.app.run import run
from pawl.cli.screen import stop_on_signals
from pawl.core.adapters.config.load import load_config
from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import TICK_SECONDS, StopRequest
from pawl.core.model.errors import Fenced
from pawl.core.model.events import AnyEvent
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.ports.journal import Journal
from pawl.simulator.checksums import plan_with_checksums
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual

EFFECT_SECONDS = 0.1
"""Wall-clock seconds that each effect takes, so that some kills interrupt an effect."""
SETTLE_SECONDS = 20.0
"""Virtual seconds until a cluster has no pending activity and can be saved."""
SOAK = 30.0
"""Soak time in virtual seconds. A longer soak would only add one database query per tick."""
REPEATABLE_EFFECTS = ("snapshot",)
"""Effects that may repeat: a snapshot that was not verified before a kill is safely taken again."""
MANUAL_APPROVAL = "etcd-last-member"


def create_fleet(
    directory: Path, store: str, waves: Mapping[str, tuple[int, int]], manual_wave: str = ""
) -> Path:
    """Create each wave's clusters with approved plans, and return the path of the fleet.yaml.

    `waves` maps a wave name to (cluster count, concurrency limit). Clusters in the wave
    `manual_wave` require an approval before their last etcd member.
    """
    for wave, (size, _) in waves.items():
        approvals = ["plan", MANUAL_APPROVAL] if wave == manual_wave else ["plan"]
        for number in range(size):
            folder = directory / f"{wave}-{number:03}"
            folder.mkdir(parents=True)
            settings = {
                "cluster": folder.name,
                "store": store,
                "hosts": [
                    {"name": "etcd-1", "address": "198.18.1.1", "roles": ["etcd", "control-plane"]}
                ],
                "ssh": {"key": "key", "known_hosts": "known_hosts"},
                "etcd": {"ca": "ca", "cert": "cert", "key": "key"},
                "api": {"endpoint": "https://198.18.4.1:6443", "kubeconfig": "kubeconfig"},
                "policy": {"approvals": approvals, "soak": {"etcd": SOAK}},
            }
            (folder / "pawl.yaml").write_text(yaml.safe_dump(settings))
            run_virtual(_save_approved_plan(load_config(folder / "pawl.yaml", offline=True)))
    file = directory / "fleet.yaml"
    wave_settings = [
        {"name": w, "clusters": [f"{w}-*"], "max_concurrent": limit}
        for w, (_, limit) in waves.items()
    ]
    file.write_text(yaml.safe_dump({"clusters": ["*/pawl.yaml"], "waves": wave_settings}))
    return file


async def _save_approved_plan(config: Config) -> None:
    cluster = _new_cluster(config)
    session = cluster.session()
    session.journal = WallClockJournal(open_journal(config))
    draft = plan_with_checksums(
        cluster.state(), Target(etcd="3.6.14", only=("etcd",)), cluster.config
    )
    plan = replace(draft, cluster=config.cluster).with_digest()
    session.journal.save_plan(plan)
    approve(session, plan, by="ana")


def _new_cluster(config: Config) -> SimCluster:
    cluster = SimCluster(control_planes=1, workers=1, elections=None, policy=config.policy)
    cluster.config = replace(cluster.config, cluster=config.cluster)
    return cluster


class WallClockJournal:
    """A journal wrapper that timestamps events with wall-clock time instead of simulated time."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def append(self, event: AnyEvent) -> None:
        self._journal.append(replace(event, at=time.time()))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._journal, name)


class PersistedCluster:
    """A simulated cluster stored in a file. The last process to open it fences all others."""

    def __init__(self, folder: Path) -> None:
        self._file, self._owner = folder / "cluster", folder / "owner"
        self._process_id = f"{os.getpid()} {time.monotonic_ns()}"
        self._owner.write_text(self._process_id)

    async def open(self, config: Config) -> SimCluster:
        """Load the saved cluster, and advance the virtual clock to the time of the save."""
        self.cluster = _new_cluster(config)
        if self._file.exists():
            saved_at, self.cluster = pickle.loads(self._file.read_bytes())
            await asyncio.sleep(saved_at)
            self.cluster.lock.held = False  # the kernel releases a lock when its process exits
        return self.cluster

    async def before(self, effect: Effect) -> None:
        time.sleep(EFFECT_SECONDS)  # noqa: ASYNC251  (must not advance virtual time)
        if self._owner.read_text() != self._process_id:
            raise Fenced("another process owns this cluster")

    async def after(self, effect: Effect) -> None:
        await asyncio.sleep(SETTLE_SECONDS)
        world = self.cluster.world
        world.advance()
        world.clear_schedule()
        temporary = self._file.with_name(f"{self._process_id} new")
        temporary.write_bytes(pickle.dumps((asyncio.get_running_loop().time(), self.cluster)))
        temporary.replace(self._file)


class ApprovalSleeper(Progress):
    """A progress handler that sleeps in wall-clock time while a run waits for approval."""

    def progress(self, step: str, why: str) -> None:
        if "needs the approval" in why:
            time.sleep(TICK_SECONDS)


async def run_upgrade(file: Path, plan_or_run: str, stop_listener: StopListener) -> RunResult:
    """Upgrade a simulated cluster in the same way that `pawl fleet work` upgrades a real one."""

    async def upgrade() -> RunResult:
        config, persisted = load_config(file, offline=True), PersistedCluster(file.parent)
        session = (await persisted.open(config)).session()
        session.journal = WallClockJournal(open_journal(config))
        result = await run(
            session,
            plan_or_run,
            progress=ApprovalSleeper(),
            stop_listener=stop_listener,
            hook=persisted,
        )
        await hand_over(session, result)
        return result

    return await to_thread.run_sync(run_virtual, upgrade())


def safety_violations(folder: Path) -> list[str]:
    """Return a cluster's safety violations: repeated effects and broken invariants."""
    _, cluster = pickle.loads((folder / "cluster").read_bytes())
    done = Counter(c.identity for c in cluster.world.changes if c.verb not in REPEATABLE_EFFECTS)
    repeated = [f"{verb} {target} twice" for (verb, target), times in done.items() if times > 1]
    return [*repeated, *cluster.world.violations]


def log(line: str) -> None:
    print(f"{time.time():.2f} {os.getpid()} {line}", flush=True)


async def work(fleet: Path) -> None:
    """Run a worker until it receives a signal, like `pawl fleet work`."""
    store = load_config(next(fleet.parent.glob("*/pawl.yaml")), offline=True).store
    database, stop_request = shared_database(store), StopRequest()
    database.use_worker_timeout()
    async with anyio.create_task_group() as group:
        group.start_soon(stop_on_signals, stop_request, group.cancel_scope)
        await Worker(fleet, ["*"], database, run_upgrade, log).work(stop_request)
        group.cancel_scope.cancel()


if __name__ == "__main__":
    anyio.run(work, Path(sys.argv[1]))
