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

ACT = 0.1
"""Wall-clock seconds that each effect takes, so that some kills interrupt an effect."""
SETTLES = 20.0
"""Virtual seconds until a cluster has no pending activity and can be saved."""
SOAK = 30.0
"""Soak time in virtual seconds. A longer soak would only add one database query per tick."""
UNCOUNTED = ("snapshot",)
"""Effects that may repeat: a snapshot that was not verified before a kill is safely taken again."""
ASKS = "etcd-last-member"


def make(at: Path, store: str, waves: Mapping[str, tuple[int, int]], asks: str = "") -> Path:
    """Create each wave's clusters with approved plans, and return the path of the fleet.yaml.

    `waves` maps a wave name to (cluster count, concurrency limit). Clusters in the wave `asks`
    require an approval before their last etcd member.
    """
    for wave, (size, _) in waves.items():
        approvals = ["plan", ASKS] if wave == asks else ["plan"]
        for number in range(size):
            folder = at / f"{wave}-{number:03}"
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
            run_virtual(_plan(load_config(folder / "pawl.yaml", offline=True)))
    file = at / "fleet.yaml"
    named = [
        {"name": w, "clusters": [f"{w}-*"], "max_concurrent": cap} for w, (_, cap) in waves.items()
    ]
    file.write_text(yaml.safe_dump({"clusters": ["*/pawl.yaml"], "waves": named}))
    return file


async def _plan(config: Config) -> None:
    cluster = _new(config)
    session = cluster.session()
    session.journal = RealTime(open_journal(config))
    made = plan_with_checksums(
        cluster.state(), Target(etcd="3.6.14", only=("etcd",)), cluster.config
    )
    plan = replace(made, cluster=config.cluster).with_digest()
    session.journal.save_plan(plan)
    approve(session, plan, by="ana")


def _new(config: Config) -> SimCluster:
    cluster = SimCluster(control_planes=1, workers=1, elections=None, policy=config.policy)
    cluster.config = replace(cluster.config, cluster=config.cluster)
    return cluster


class RealTime:
    """A journal wrapper that timestamps events with wall-clock time instead of simulated time."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def append(self, event: AnyEvent) -> None:
        self._journal.append(replace(event, at=time.time()))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._journal, name)


class PersistedCluster:
    """A simulated cluster stored in a file. The last process to open it fences all other
    processes."""

    def __init__(self, folder: Path) -> None:
        self._file, self._owner = folder / "cluster", folder / "owner"
        self._me = f"{os.getpid()} {time.monotonic_ns()}"
        self._owner.write_text(self._me)

    async def open(self, config: Config) -> SimCluster:
        """Load the saved cluster and advance the virtual clock to the time at which it was
        saved."""
        self.cluster = _new(config)
        if self._file.exists():
            then, self.cluster = pickle.loads(self._file.read_bytes())
            await asyncio.sleep(then)
            self.cluster.lock.held = False  # the kernel frees a lock when its process ends
        return self.cluster

    async def before(self, effect: Effect) -> None:
        time.sleep(ACT)  # noqa: ASYNC251  (the simulated world stands still meanwhile)
        if self._owner.read_text() != self._me:
            raise Fenced("another process has this cluster")

    async def after(self, effect: Effect) -> None:
        await asyncio.sleep(SETTLES)
        world = self.cluster.world
        world.advance()
        world.clear_schedule()
        beside = self._file.with_name(f"{self._me} new")
        beside.write_bytes(pickle.dumps((asyncio.get_running_loop().time(), self.cluster)))
        beside.replace(self._file)


class Waits(Progress):
    """A progress handler that sleeps in wall-clock time while a run waits for approval."""

    def progress(self, step: str, why: str) -> None:
        if "needs the approval" in why:
            time.sleep(TICK_SECONDS)


async def drive(file: Path, what: str, orders: StopListener) -> RunResult:
    """Upgrade a simulated cluster in the same way that `pawl fleet work` upgrades a real one."""

    async def go() -> RunResult:
        config, kept = load_config(file, offline=True), PersistedCluster(file.parent)
        session = (await kept.open(config)).session()
        session.journal = RealTime(open_journal(config))
        result = await run(session, what, progress=Waits(), stop_listener=orders, hook=kept)
        await hand_over(session, result)
        return result

    return await to_thread.run_sync(run_virtual, go())


def wrong(folder: Path) -> list[str]:
    """Return a cluster's safety violations: repeated effects and broken invariants."""
    _, cluster = pickle.loads((folder / "cluster").read_bytes())
    done = Counter(c.identity for c in cluster.world.changes if c.verb not in UNCOUNTED)
    twice = [f"{verb} {target} twice" for (verb, target), times in done.items() if times > 1]
    return [*twice, *cluster.world.violations]


def say(line: str) -> None:
    print(f"{time.time():.2f} {os.getpid()} {line}", flush=True)


async def work(fleet: Path) -> None:
    """Work until a signal comes, as `pawl fleet work` does."""
    store = load_config(next(fleet.parent.glob("*/pawl.yaml")), offline=True).store
    turns, ends = shared_database(store), StopRequest()
    turns.use_worker_timeout()
    async with anyio.create_task_group() as group:
        group.start_soon(stop_on_signals, ends, group.cancel_scope)
        await Worker(fleet, ["*"], turns, drive, say).work(ends)
        group.cancel_scope.cancel()


if __name__ == "__main__":
    anyio.run(work, Path(sys.argv[1]))
