"""Provide access to a simulated cluster instead of a real one if pawl.yaml has a `simulator`
section.

The journal, the lock and the debug logs are real. All other ports are the simulator's, and the
simulated cluster is stored in a file. Only the process that holds the lock writes it, before each
journal event, so the journal never records a change that a crash can lose.
"""

import os
import signal
from collections.abc import Callable
from contextlib import AsyncExitStack
from contextvars import ContextVar
from functools import cached_property
from pathlib import Path
from typing import NoReturn, cast

from pawl.app.session.complete import Session
from pawl.app.session.journal_fallback import JournalFallback
from pawl.core.adapters.config.schedule_file import ScheduleFile
from pawl.core.model.errors import ConfigError, PawlError
from pawl.core.model.events import AnyEvent
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.settings.config import Config
from pawl.core.ports.journal import Journal
from pawl.core.ports.lock import LocalLock, LockRecord
from pawl.core.ports.observer import Sample
from pawl.simulator.cluster import SimLock, SimSession
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.observer import SimObserver
from pawl.simulator.process import PawlProcess
from pawl.simulator.storage import WorldFile
from pawl.simulator.world import World

SIMULATED_ATTRIBUTES = (
    "add_ons", "api_facts", "artifacts", "balancer", "clock", "etcd", "holders", "hooks", "hosts",
    "inventory_source", "kube", "kubeadm", "lease", "groups", "flag_validator", "prober",
    "pod_network", "read_host_usage", "runtime", "scan_source", "temporary_changes", "workloads",
    "templates", "cloud",
    "object_source",
)  # fmt: skip
"""The `Session` attributes that are replaced with their simulated versions from `SimSession`."""

IN_MEMORY_WORLD: ContextVar[World | None] = ContextVar("world", default=None)
"""A simulated cluster that sessions use instead of the file. Unlike the file, it keeps scheduled
events and injected faults between the commands of a test."""
SESSION_FACTORY: ContextVar[Callable[..., SimSession]] = ContextVar("factory", default=SimSession)
"""Creates the simulated ports. A test replaces it to inject faults that only pawl observes."""


class SimulatedSession(Session):
    """A session whose cluster is simulated and persists between processes."""

    def __init__(
        self,
        config: Config,
        path: Path,
        stack: AsyncExitStack,
        files: ScheduleFile,
        fallback: JournalFallback | None = None,
    ) -> None:
        super().__init__(config, path, stack, files, fallback)
        self._file: WorldFile | None = None
        if world := IN_MEMORY_WORLD.get():
            self.observer = self._connect(world).observer
            return
        # Runners that use a database share only the backup directory.
        directory = Path(config.backup.directory if config.store else config.state)
        self._file = file = WorldFile(directory, World(created_at=0.0))
        file.load()
        self.observer = _ReloadingObserver(self._connect(file.world).process, file)
        if file.kill_after_stop:
            file.world.on("after", "stop", file.kill_after_stop, lambda _: _kill(file))

    @cached_property
    def journal(self) -> Journal:
        return cast(Journal, _SavingJournal(super().journal, self._save_if_locked))

    @cached_property
    def lock(self) -> LocalLock:
        return (
            cast(LocalLock, _SavingLock(super().lock, self._file)) if self._file else super().lock
        )

    async def etcd_members(self) -> tuple[EtcdMember, ...]:
        return (await self.observer.observe()).members

    def _save_if_locked(self) -> None:
        if isinstance(lock := vars(self).get("lock"), _SavingLock):
            lock.save_if_held()

    def _connect(self, world: World) -> SimSession:
        _require_simulated_hosts(self.config, self.path, world)
        create = SESSION_FACTORY.get()
        simulated = create(world, self.config, MemoryJournal(), SimLock(), "pawl")
        simulated.process.clock = world.clock  # loading the file moves this clock
        vars(self).update({name: getattr(simulated, name) for name in SIMULATED_ATTRIBUTES})
        return simulated

    def _require_real_cluster(self, *_: object) -> NoReturn:
        raise PawlError(f"this command needs a real cluster, but {self.path} selects the simulator")

    connections = gateway = property(_require_real_cluster)
    _client = _require_real_cluster  # type: ignore[assignment]


def _kill(file: WorldFile) -> None:
    file.kill_after_stop = ""
    file.save()
    os.kill(os.getpid(), signal.SIGKILL)


def _require_simulated_hosts(config: Config, path: Path, world: World) -> None:
    """Raise ConfigError if pawl.yaml lists a real host, whose upgrade would only be simulated."""
    addresses = {host.address for host in world.hosts.values()}
    if real := next((host for host in config.hosts if host.address not in addresses), None):
        problem = (
            f"simulator: {real.name} ({real.address}) is not a simulated host. For a real cluster, "
            "create a pawl.yaml in another directory with `pawl init`"
        )
        raise ConfigError(str(path), [problem])


class _SavingLock:
    """Loads the simulated cluster when the lock is acquired, and saves it on release."""

    def __init__(self, lock: LocalLock, file: WorldFile) -> None:
        self._lock = lock
        self._file = file
        self._is_held = False

    def __getattr__(self, name: str) -> object:
        return getattr(self._lock, name)

    def acquire(self) -> LockRecord:
        previous = self._lock.acquire()
        self._file.load()
        self._is_held = True
        return previous

    def release(self) -> None:
        self.save_if_held()
        self._is_held = False
        self._lock.release()

    def save_if_held(self) -> None:
        if self._is_held:
            self._file.save()


class _SavingJournal:
    def __init__(self, journal: Journal, save: Callable[[], None]) -> None:
        self._journal = journal
        self._save = save

    def __getattr__(self, name: str) -> object:
        return getattr(self._journal, name)

    def append(self, event: AnyEvent) -> AnyEvent:
        self._save()
        return self._journal.append(event)


class _ReloadingObserver(SimObserver):
    """Reloads the simulated cluster on each poll, so that `pawl status --watch` stays current."""

    def __init__(self, process: PawlProcess, file: WorldFile) -> None:
        super().__init__(process)
        self._file = file

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        self._file.load()
        return await super().observe(known, sample)
