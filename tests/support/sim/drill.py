"""Run pawl's command line in the test's process, against a simulated cluster in virtual time.

Each workstation is a directory with a real pawl.yaml, journal and waiver file. Only the soak times
and three timeouts differ from the defaults. Each command and its output are printed, so pytest
shows them when a test fails.
"""

import asyncio
import inspect
import io
import json
import os
import shlex
import shutil
import tempfile
import weakref
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, redirect_stderr, redirect_stdout
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import Any

from pawl.app.simulated.simulation import IN_MEMORY_WORLD
from pawl.cli.application import app
from pawl.cli.main import exit_code
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.version import Minor
from pawl.output import terminal
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.virtual import VirtualClock
from pawl.simulator.world import World
from support.sim.settings import NEW, OLD, settings_for

API = "kube-apiserver"
CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")


class Drill:
    """A simulated cluster and its workstations. Create it in a `@virtual` test.

    Attributes:
        settings: The content of pawl.yaml, which is written before each command.
        out: The standard output and standard error of the last command.
        log: Each command since the last `upgrade()`, with its exit code.
        rejects_pods: Returns whether admission control rejects all new pods.
    """

    def __init__(
        self, groups: Iterable[GroupRole] = (), *, cluster: SimCluster | None = None, **shape: Any
    ) -> None:
        """Create a cluster at version `OLD`.

        Args:
            groups: The roles whose hosts are in machine groups.
            cluster: An existing cluster to use instead.
            shape: Arguments for `SimCluster`. Without groups, the default layout is kubeadm.
        """
        defaults = {"kubeadm": not groups, "kubernetes": OLD, "elections": None}
        self.cluster = cluster or SimCluster(**(defaults | shape))
        for role in groups:
            self.cluster.add_group(role)
        self.world = self.cluster.world
        self.settings = settings_for(self.cluster.config)
        self.out = ""
        self.log: list[str] = []
        self.rejects_pods: Callable[[], bool] = lambda: False
        self.world.pods.rejects_pods = lambda: self.rejects_pods()
        parent = os.environ.get("TEST_JOURNALS")  # tools/check selects a directory in memory
        self._root = Path(tempfile.mkdtemp(prefix="pawl-drill-", dir=parent))
        weakref.finalize(self, shutil.rmtree, self._root, ignore_errors=True)

    def workstation(self, name: str = "first") -> Path:
        """Write the current pawl.yaml to a workstation's directory, and return the directory."""
        directory = self._root / name
        directory.mkdir(exist_ok=True)
        (directory / "pawl.yaml").write_text(json.dumps(self.settings))
        return directory

    async def pawl(self, line: str, at: str = "first") -> int:
        """Run a command, such as "rollback --yes", on a workstation, and return its exit code.

        Commands must not overlap, because they share the working directory and the output streams.
        """
        output, started_at = io.StringIO(), self.world.now
        token = IN_MEMORY_WORLD.set(self.world)
        try:
            with chdir(self.workstation(at)), redirect_stdout(output), redirect_stderr(output):
                code = await execute(shlex.split(line), self.world)
        finally:
            IN_MEMORY_WORLD.reset(token)
            self.out = output.getvalue()
            print(f"{at}$ pawl {line}\n{self.out}", end="")
        print(f"[exit code {code} after {self.world.now - started_at:.0f} s]")
        self.log.append(f"{line} = {code}")
        return code

    async def upgrade(self, to: str = NEW, options: str = "") -> None:
        """Complete an upgrade, and let an hour pass."""
        assert await self.pawl(f"upgrade --to {to} --yes {options}") == 0, self.out
        self.log.clear()
        await self.wait(3600)

    async def roll_back(
        self, is_repaired: Callable[[], bool], options: str = ""
    ) -> tuple[bool, str]:
        """Start a rollback, then resume it, then abort it, until the cluster is repaired.

        Returns whether the cluster is repaired, and the commands with their exit codes.
        """
        for line in (f"rollback --yes {options}".strip(), "run", "runs abort"):
            await self.pawl(line)
            if is_repaired():
                break
        return is_repaired(), "; ".join(self.log)

    async def wait(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.cluster.state()  # Records the last status report of each running kubelet.
        await asyncio.sleep(seconds)
        self.world.advance()
        self.world.settle()

    def crash(self, component: str, *hosts: str) -> None:
        """Make the component's current version crash on these hosts. Other versions still start."""
        for name in hosts:
            host = self.world.hosts[name]
            if host.units[component].up:
                self.world.crashing.add((f"{component}@{name}", host.units[component].version))
                self.world.excused.add(name)
                self.world.crash_loop(host, component)

    def flap(self, component: str, *hosts: str) -> None:
        """Make the component's current version exit now, and 45 seconds after each start."""
        for name in hosts:
            host = self.world.hosts[name]
            self.world.flapping.add((f"{component}@{name}", host.units[component].version))
            self.world.excused.add(name)
            self.world.flap(host, component, host.units[component].since)

    def remove_file(self, path: str, component: str, *hosts: str) -> None:
        """Delete a file that every version of the component needs, and kill the component."""
        for name in hosts:
            self.world.hosts[name].missing[path] = component
            self.world.excused.add(name)
            self.world.crash_loop(self.world.hosts[name], component)

    def restore_file(self, path: str, *hosts: str) -> None:
        """Restore a deleted file, and restart the kubelet. The restarts remain counted."""
        for host in (self.world.hosts[name] for name in hosts):
            component = host.missing.pop(path)
            host.edited[path] = (component, self.world.now + 0.001)
            self.world.retry(host, component, host.units[component].since)

    def copy_manifest(self, component: str, name: str, selected: str) -> None:
        """Copy a manifest to NAME.yaml.bak, which the kubelet runs, and edit the original."""
        host = self.world.hosts[name]
        host.manifest_copies[component] = host.current[component]
        host.current[component] = selected

    def remove_manifest_copy(self, component: str, name: str) -> None:
        """Remove the second manifest, so that the kubelet starts the original."""
        host = self.world.hosts[name]
        del host.manifest_copies[component]
        self.world.excused.add(name)
        host.units[component].state = "down"
        self.world.start(host, component)

    def once(
        self, condition: Callable[[], object], action: Callable[[], object], delay: float = 0
    ) -> None:
        """Call `action` once, `delay` seconds after `condition` becomes true."""

        def poll() -> None:
            if condition():
                self.world.later(delay, action)
            else:
                self.world.later(2, poll)

        self.world.later(2, poll)

    def versions(self, component: str) -> list[str]:
        """Return the component's version, or "down", for each host that is powered on."""
        return [
            host.units[component].version if self.world.runs(name, component) else "down"
            for name, host in self.world.hosts.items()
            if host.up and component in host.units
        ]

    def serves(self) -> list[str]:
        """Return the minor version that each ready API server serves."""
        return [
            self.world.emulates(name) or str(Minor.parse(host.units[API].version))
            for name, host in self.world.hosts.items()
            if self.world.api_ready(name)
        ]

    def deploy(self, *deployments: Deployment) -> None:
        """Add workloads to the cluster, and create their pods."""
        self.world.pods.deployments.extend(deployments)
        self.world.settle()


async def execute(arguments: list[str], world: World) -> int:
    """Run a command as `pawl.cli.main` does, but in the current event loop."""
    with terminal.safe_output():
        try:
            command, bound, _ = app.parse_args(arguments, exit_on_error=False, print_error=False)
            call = partial(command, *bound.args, **bound.kwargs)
            if inspect.iscoroutinefunction(command):
                result = await call()
            else:
                result = await _call_in_thread(call, world)
            if asyncio.iscoroutine(result):
                result = await result
        except PawlError as error:
            print("pawl:", error)
            return exit_code(error)
    return result if isinstance(result, int) else 0


class _ContinuedClock(VirtualClock):
    """A clock that continues from its last value in each new event loop."""

    def __init__(self, now: float) -> None:
        super().__init__()
        self.latest = now
        self._loop: asyncio.AbstractEventLoop | None = None

    def now(self) -> float:
        if (loop := asyncio.get_running_loop()) is not self._loop:
            self._loop, self.epoch = loop, self.latest - loop.time()
        self.latest = super().now()
        return self.latest


async def _call_in_thread(call: Callable[[], object], world: World) -> object:
    """Call a command that starts its own event loop, such as `pawl status`."""
    clock = world.clock
    world.clock = continued = _ContinuedClock(clock.now())
    try:
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(copy_context().run, call).result()
    finally:
        world.clock = clock
        # That loop may run in real time. The minimum keeps the virtual time deterministic.
        await asyncio.sleep(max(5.0, continued.latest - clock.now()))
