"""Chaos experiments for lab clusters: faults of the network, machines, disks, processes and pods.

Each experiment is a context manager that reverts its fault on exit. Network faults use iptables
rules in the target machine's network namespace, so they do not affect other machines or labs.
"""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import anyio
import anyio.to_thread

from lab.cluster import Lab
from lab.machines import cgroups, fixed_disks
from lab.machines.delayline import QUEUE
from lab.machines.network import netns
from lab.probe import Prober
from lab.shell import ToolFailed, run
from pawl.core.model.errors import PawlError, Refused
from pawl.core.verify.analysis.pack import Check

IPTABLES = ("iptables", "-w", "5", "-t", "raw")
ANY: tuple[str, ...] = ()
API = ("-p", "tcp", "--dport", "6443")
WORKSTATION = "workstation"
START_TIMEOUT = 120.0
"""Timeout in seconds for a process to start on a busy host."""


class Chaos:
    """Runs chaos experiments on one lab cluster."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab

    @asynccontextmanager
    async def __call__(self, check: Check) -> AsyncIterator[str]:
        match check.chaos:
            case "pod-kill":
                yield await self._kill_pod(check.namespace, check.selector)
            case "redis-restart":
                selector = check.selector or "app=redis"
                yield await self._kill_pod(check.namespace, selector)
            case "node-power-off":
                async with self.power_loss(check.machine):
                    yield f"{check.machine} was without power"
            case "network-delay":
                async with self._delayed([check.machine], check.milliseconds, ANY):
                    yield f"{check.milliseconds:g} ms of delay to {check.machine}"
            case "network-loss":
                async with self._lossy(check.machine, check.percent):
                    yield f"{check.percent:g} % of the packets to {check.machine} lost"
            case "api-latency":
                machines = [m.name for m in self._lab.dir.machines() if m.role == "control-plane"]
                async with self._delayed(machines, check.milliseconds, API):
                    yield f"{check.milliseconds:g} ms of delay to the API of {', '.join(machines)}"
            case None:
                raise Refused([f"{check.name} is not a chaos experiment"])

    @asynccontextmanager
    async def power_loss(self, machine: str) -> AsyncIterator[None]:
        """Kill every process of a machine, and boot it again on exit."""
        self._require_machine(machine)
        await self._in_thread(self._lab.power_off, machine)
        try:
            yield
        finally:
            with anyio.CancelScope(shield=True):
                await self._in_thread(self._lab.power_on, machine)

    @asynccontextmanager
    async def partition(self, links: Iterable[tuple[str, str]]) -> AsyncIterator[None]:
        """Drop the packets of each (sender, receiver) pair. A sender can be `WORKSTATION`."""
        addresses = {m.name: self._lab.machine(m.name).address() for m in self._lab.dir.machines()}
        addresses[WORKSTATION] = str(self._lab.spec.network.gateway)
        async with AsyncExitStack() as stack:
            for sender, receiver in links:
                rule = self._rule(receiver, "-s", addresses[sender], "-j", "DROP")
                await stack.enter_async_context(rule)
            yield

    @asynccontextmanager
    async def full_disk(self, machine: str) -> AsyncIterator[None]:
        """Fill the root disk and the etcd disk of a machine in a lab with `fixed_disks`."""
        directory = self._lab.machine(machine).dir
        try:
            await self._in_thread(fixed_disks.fill, directory)
            yield
        finally:
            fixed_disks.free(directory)

    @asynccontextmanager
    async def frozen(self, machine: str, process: str) -> AsyncIterator[None]:
        """Wait until a process with this name runs on a machine, and suspend it with SIGSTOP."""
        with anyio.fail_after(START_TIMEOUT):
            while not self._signal(machine, process, signal.SIGSTOP):  # noqa: ASYNC110
                await anyio.sleep(0.5)
        try:
            yield
        finally:
            self._signal(machine, process, signal.SIGCONT)

    def _signal(self, machine: str, process: str, number: signal.Signals) -> bool:
        """Signal the machine's processes with this name, and return whether there were any."""
        found = False
        for pid in cgroups.pids(self._lab.name, machine):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if Path(f"/proc/{pid}/comm").read_text().strip() == process:
                    os.kill(pid, number)
                    found = True
        return found

    def _require_machine(self, machine: str) -> None:
        known = [m.name for m in self._lab.dir.machines()]
        if machine not in known:
            raise Refused([f"the lab has no machine {machine}; it has {', '.join(known)}"])

    @asynccontextmanager
    async def _rule(self, machine: str, *rule: str) -> AsyncIterator[None]:
        """Apply an iptables rule to incoming traffic in the machine's namespace.

        Any copy of the rule left by a killed pawl process is removed first.
        """
        self._require_machine(machine)
        try:
            await self._in_thread(self._delete_rule, machine, rule)
            await self._in_thread(self._iptables, machine, "-I", rule)
            yield
        finally:
            with anyio.CancelScope(shield=True):
                await self._in_thread(self._delete_rule, machine, rule)

    def _iptables(self, machine: str, verb: str, rule: tuple[str, ...]) -> None:
        run([*self._netns_command(machine), *IPTABLES, verb, "PREROUTING", "-i", "eth0", *rule])

    def _delete_rule(self, machine: str, rule: tuple[str, ...]) -> None:
        with contextlib.suppress(ToolFailed):
            while True:
                self._iptables(machine, "-D", rule)

    def _netns_command(self, machine: str) -> list[str]:
        return ["ip", "netns", "exec", netns(self._lab.name, machine)]

    @asynccontextmanager
    async def _lossy(self, machine: str, percent: float) -> AsyncIterator[None]:
        share = f"{percent / 100:.6f}"
        rule = ("-m", "statistic", "--mode", "random", "--probability", share, "-j", "DROP")
        async with self._rule(machine, *rule):
            yield

    @asynccontextmanager
    async def _delayed(
        self, machines: list[str], milliseconds: float, match_args: tuple[str, ...]
    ) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for machine in machines:
                self._require_machine(machine)
                await stack.enter_async_context(self._delay_process(machine, milliseconds))
                queue = ("-j", "NFQUEUE", "--queue-num", str(QUEUE), "--queue-bypass")
                await stack.enter_async_context(self._rule(machine, *match_args, *queue))
            yield

    @asynccontextmanager
    async def _delay_process(self, machine: str, milliseconds: float) -> AsyncIterator[None]:
        """Run the packet delay process in the machine's namespace. It exits when stdin closes."""
        process = await anyio.open_process(
            [
                *self._netns_command(machine),
                sys.executable,
                "-m",
                "lab.machines.delayline",
                str(milliseconds),
            ],
            stderr=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(p for p in sys.path if p)},
        )
        try:
            assert process.stdout is not None
            try:
                with anyio.fail_after(START_TIMEOUT):
                    await process.stdout.receive()
            except (anyio.EndOfStream, TimeoutError) as error:
                raise PawlError(f"could not start delaying packets to {machine}") from error
            yield
        finally:
            with anyio.CancelScope(shield=True):
                await process.aclose()

    async def _kill_pod(self, namespace: str, selector: str) -> str:
        """Force-delete the first ready pod (by name) that matches the selector, to simulate a
        crash."""
        base = f"/api/v1/namespaces/{namespace}/pods"
        query = quote(selector, safe="")
        listed = await anyio.to_thread.run_sync(self._api, "GET", f"{base}?labelSelector={query}")
        ready = sorted(
            p["metadata"]["name"]
            for p in listed["items"]
            if any(
                c["type"] == "Ready" and c["status"] == "True"
                for c in p.get("status", {}).get("conditions", ())
            )
        )
        if not ready:
            raise PawlError(f"no ready pod matches {selector} in {namespace}")
        path = f"{base}/{ready[0]}?gracePeriodSeconds=0"
        await anyio.to_thread.run_sync(self._api, "DELETE", path)
        return f"pod {namespace}/{ready[0]} was killed"

    def _api(self, method: str, path: str) -> dict[str, Any]:
        """Send an API request as an administrator through the lab's load balancer."""
        prober = Prober(self._lab.spec, self._lab.pki)
        try:
            return prober.request(str(self._lab.spec.network.load_balancer), method, path)
        finally:
            prober.close()

    @staticmethod
    async def _in_thread(call: Callable[..., object], *arguments: object) -> None:
        await anyio.to_thread.run_sync(call, *arguments)
