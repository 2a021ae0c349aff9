"""Run pawl against a real API server, and against simulated hosts that are in another process.

The hosts therefore keep their state when pawl is killed, and do not count toward its memory. As a
script, this module plans and runs the upgrade of the cluster in a directory, or resumes it.
"""

import asyncio
import pickle
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, closing, suppress
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.app.session.complete import Session
from pawl.core.adapters.observer import LiveObserver
from pawl.core.model.errors import PawlError
from pawl.core.model.settings.config import Config
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.observer import Observer
from pawl.core.scheduling.predict import wall_seconds
from pawl.simulator.ports import SimArtifacts
from pawl.simulator.process import PawlProcess
from pawl.simulator.world import World

SOCKET, CONFIG = "hosts.sock", "config.json"


async def serve(directory: Path, ports: Mapping[str, object]) -> asyncio.Server:
    """Serve the methods of `ports`. Calls are pickled, so only the user may access `directory`."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError, EOFError):  # pawl may have been killed
            port, method, args, options = pickle.loads(await reader.read())
            result = failure = None
            try:
                result = await getattr(ports[port], method)(*args, **options)
            except PawlError as error:  # pickle cannot call the constructors of all errors
                failure = type(error), error.args, vars(error)
            writer.write(pickle.dumps((result, failure)))
            await writer.drain()

    return await asyncio.start_unix_server(respond, directory / SOCKET, backlog=4096)


class RemotePort:
    """Calls the methods of one port that `serve` provides."""

    def __init__(self, directory: Path, port: str) -> None:
        self._socket, self._port = directory / SOCKET, port

    def delivery(self, component: str) -> str:
        """Implement the only synchronous method of `Runtime`."""
        return "files"

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        async def call(*args: Any, **options: Any) -> Any:
            reader, writer = await asyncio.open_unix_connection(self._socket)
            with closing(writer):
                writer.write(pickle.dumps((self._port, method, args, options)))
                writer.write_eof()
                result, failure = pickle.loads(await reader.read())
            if failure:
                kind, arguments, attributes = failure
                error = kind.__new__(kind, *arguments)
                vars(error).update(attributes)
                raise error
            return result

        return call


class RemoteHostSession(Session):
    """A real session, except for the adapters that use SSH or download binaries."""

    def _remote(self, port: str) -> Any:
        return RemotePort(self.path.parent, port)

    @cached_property
    def hosts(self) -> Any:
        return self._remote("hosts")

    @cached_property
    def runtime(self) -> Any:
        return self._remote("runtime")

    @cached_property
    def artifacts(self) -> Artifacts:
        return SimArtifacts(PawlProcess(World()))

    @cached_property
    def flag_validator(self) -> Any:
        return self._remote("session")

    async def read_host_usage(self) -> Any:
        return await self._remote("session").read_host_usage()

    @cached_property
    def observer(self) -> Observer:
        return LiveObserver(
            self.config,
            inventory=self.inventory,
            hosts=self._remote("reader"),
            etcd=None,
            kube=self.kube_client,
            balancer=None,
            clock=self.clock,
        )


async def upgrade(directory: Path, version: str) -> None:
    config = msgspec.json.decode((directory / CONFIG).read_bytes(), type=Config)
    async with AsyncExitStack() as stack:
        session = RemoteHostSession(config, directory / CONFIG, stack)
        if not session.journal.plans():
            goal = Goal(kubernetes=version, only=("nodes",))
            steps = (await plan(session, goal, without=("changelog",))).steps
            print(f"The plan has {len(steps)} steps, and predicts {wall_seconds(steps):.0f} s.")
        result = await run(session, session.journal.plans()[0], probe=False)
    if not result.done:
        raise SystemExit(result.ended.why if result.ended else "the run was interrupted")


if __name__ == "__main__":
    asyncio.run(upgrade(Path(sys.argv[1]), sys.argv[2]))
