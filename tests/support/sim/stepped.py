"""Real pawl processes on a simulated cluster, whose virtual time advances only on request.

Between two requests, a process is frozen. A test can then read its locks, send it commands through
the journal or kill it, at a moment that does not depend on the speed of the machine.
"""

import asyncio
import json
import multiprocessing
import os
import time
from contextlib import redirect_stderr, redirect_stdout
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from pawl.app.runs.launch import Launcher
from pawl.core.engine.concurrent import with_background_task
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.storage import WorldFile
from pawl.simulator.virtual import run_virtual
from pawl.simulator.world import World
from support.sim.drill import execute
from support.sim.settings import OLD, settings_for

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload([__name__, "pawl.cli.commands.upgrade", "pawl.cli.commands.rollback"])


class SteppedProcess:
    """One pawl command. `code` is None until it has returned. It then exits at the next request."""

    def __init__(self, directory: Path, arguments: list[str], log: Path) -> None:
        self.code: int | None = None
        self.log = log
        self._pipe, other_end = _FORKS.Pipe()
        self._process = _FORKS.Process(
            target=_main, args=(other_end, directory, arguments, log), daemon=True
        )
        self._process.start()
        other_end.close()
        self.pid = self._process.pid or 0

    @property
    def is_alive(self) -> bool:
        return self._process.is_alive()

    @property
    def is_working(self) -> bool:
        return self.is_alive and self.code is None

    def advance(self, seconds: float) -> None:
        """Let the command run for this much virtual time, or until it returns."""
        self._pipe.send(seconds)
        if self.code is None:
            self.code = self._pipe.recv()
        else:
            self._process.join()

    def kill(self) -> None:
        self._process.kill()
        self._process.join()


def _main(pipe: Connection, directory: Path, arguments: list[str], log: Path) -> None:
    async def freeze_repeatedly(seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            pipe.send(None)
            seconds = pipe.recv()

    os.chdir(directory)
    first, unused = pipe.recv(), World(created_at=0.0)
    with log.open("w", buffering=1) as out, redirect_stdout(out), redirect_stderr(out):
        work = with_background_task(
            lambda: freeze_repeatedly(first), lambda: execute(arguments, unused)
        )
        pipe.send(run_virtual(work))
    pipe.recv()


class SteppedCluster(Launcher):
    """A simulated cluster in a directory, and the launcher of all its processes."""

    def __init__(self, at: Path, name: str, *deployments: Deployment, **shape: Any) -> None:
        """Create a kubeadm cluster at version `OLD`. `shape` has arguments for `SimCluster`."""
        super().__init__()
        self.directory, self.processes = at / name, list[SteppedProcess]()
        self.file, self.state = self.directory / "pawl.yaml", self.directory / ".pawl" / name

        async def create() -> dict[str, Any]:
            cluster = SimCluster(
                kubeadm=True, kubernetes=OLD, elections=None, created_at=time.time(), **shape
            )
            cluster.world.cluster = name
            cluster.world.pods.deployments.extend(deployments)
            cluster.world.settle()
            for pod in cluster.world.pods.pods.values():
                pod.ready_at = cluster.world.now
            WorldFile(self.state, cluster.world).save()
            return settings_for(cluster.config) | {"cluster": name}

        self.settings = run_virtual(create())
        self.write_settings()

    def write_settings(self) -> None:
        """Write `settings` to pawl.yaml, with one line for each section."""
        lines = (f"{key}: {json.dumps(value)}" for key, value in self.settings.items())
        draft = self.file.with_suffix(".new")
        draft.write_text("\n".join(lines))
        draft.replace(self.file)

    def spawn(self, arguments: list[str], log: Path) -> int:
        self.processes.append(SteppedProcess(self.directory, arguments, log))
        return self.processes[-1].pid

    def start(self, line: str) -> SteppedProcess:
        """Start a command, such as "rollback --yes", as if from a shell."""
        self.spawn(line.split(), self.directory / f"{len(self.processes)}.log")
        return self.processes[-1]

    def pawl(self, line: str) -> str:
        """Run a command to its end, and return its output."""
        process = self.start(line)
        while process.is_alive:
            process.advance(3600)
        return process.log.read_text()

    def advance(self, seconds: float) -> None:
        """Let each live process run for this much virtual time, the oldest first."""
        for process in self.processes:
            if process.is_alive:
                process.advance(seconds)

    def kill_all(self) -> None:
        for process in self.processes:
            process.kill()

    def versions(self) -> set[str]:
        """Return the Kubernetes versions that the simulated hosts really run."""

        async def read() -> set[str]:
            file = WorldFile(self.state, World(created_at=0.0))
            file.load()
            units = (unit for host in file.world.hosts.values() for unit in host.units.items())
            return {unit.version for name, unit in units if name.startswith("kube") and unit.up}

        return run_virtual(read())
