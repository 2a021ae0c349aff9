"""Runs pawl while the scheduled faults occur, and follows only the commands that pawl prints."""

import json
import re
import shlex
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import anyio
from anyio.abc import Process
from anyio.streams.buffered import BufferedByteReceiveStream

from lab.chaos import WORKSTATION, Chaos
from lab.cluster import Lab
from support.lab.campaign.checker import BALANCER, Span
from support.lab.campaign.clients import Clients
from support.lab.campaign.schedule import HOSTS, Fault
from support.lab.pawl_process import COMMAND_TIMEOUT_SECONDS, Event, Pawl

RESTARTING_STEP = re.compile(r"/(upgrade|finalize|emulate)/cp-\d$")
PRINTED_COMMAND = re.compile(r"(?:`|continue with: )pawl (run\b[^`\n]*)")
MAX_COMMANDS = 3
"""How often pawl may stop after the same fault before the run counts as needing manual repair."""
REACTION_SECONDS = 10
"""The time between the end of a fault and the operator's next command."""


def lab_clients(lab: Lab) -> Clients:
    """Return the checker's clients for a lab with three control plane nodes."""
    addresses = {host: lab.machine(host).address() for host in HOSTS}
    addresses[BALANCER] = str(lab.spec.network.load_balancer)
    return Clients(addresses, str(lab.spec.network.observer), lab.dir.pki)


def log(text: str) -> None:
    print(time.strftime("%X", time.gmtime()), text, flush=True)


class Campaign:
    """The faults of one seed, and the events of the pawl commands that they disturb.

    Attributes:
        injected: The period of each fault that has occurred.
        commands: The commands that the operator had to enter after each fault.
    """

    def __init__(self, lab: Lab, pawl: Pawl, faults: Sequence[Fault], clients: Clients) -> None:
        self._lab, self._pawl, self._clients = lab, pawl, clients
        self._pending = list(faults)
        self._process: Process | None = None
        self._effects: dict[tuple[str, str], int] = {}
        self._fault_is_active = False
        self.events: list[Event] = []
        self.injected: dict[Fault, Span] = {}
        self.commands: dict[Fault, list[str]] = {}

    def run(self, *words: str) -> None:
        """Run a command until its run is done or waits for an approval, and no fault is active."""

        async def run_with_faults() -> None:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._inject_faults)
                with anyio.fail_after(COMMAND_TIMEOUT_SECONDS):
                    await self._operate(words)
                tasks.cancel_scope.cancel()

        anyio.run(run_with_faults)

    async def _operate(self, words: Sequence[str]) -> None:
        while True:
            outcome, message = await self._execute(words)
            log(f"pawl {shlex.join(words)}: {outcome}: {message}")
            while self._fault_is_active:
                await anyio.sleep(0.2)
            if outcome in ("done", "approval"):
                return
            assert self.injected, f"pawl stopped before the first fault: {message}"
            if outcome == "killed":
                words = ("run",)
            else:
                printed = PRINTED_COMMAND.findall(message)
                assert printed, f"pawl printed no command that continues the run: {message}"
                words = shlex.split(printed[0].replace(f"--config {self._pawl.config}", ""))
                await anyio.sleep(REACTION_SECONDS)
            entered = self.commands[list(self.injected)[-1]]
            entered.append(f"pawl {words[0]}")
            assert len(entered) <= MAX_COMMANDS, f"the run needs manual repair: {message}"

    async def _execute(self, words: Sequence[str]) -> tuple[str, str]:
        """Run pawl once, and return its outcome and its final message."""
        outcome, message, needs_approval = "error", "", False
        errors = self._pawl.config.with_name("stderr")
        with errors.open("w") as stderr:
            argv = self._pawl.argv(*words, "-o", "json")
            process = await anyio.open_process(argv, stderr=stderr, env=self._pawl.environment)
        async with process:
            assert process.stdout is not None
            lines = BufferedByteReceiveStream(process.stdout)
            try:
                while event := json.loads(await lines.receive_until(b"\n", 2**24)):
                    self._record(event)
                    if event["event"] == "run-started":
                        self._process = process
                    elif event["event"] == "run-ended":
                        self._process, outcome, message = None, event["outcome"], event["why"]
                    elif event["event"] == "waiting" and event["approval"]:
                        self._process, needs_approval = None, True
                        process.terminate()
            except anyio.IncompleteRead:
                self._process = None
        if process.returncode == -9:
            outcome = "killed"
        # Omit the progress lines, and the advice of an earlier attempt.
        message += "\n" + re.sub(r"(?m)^(resuming|still running:) .*\n", "", errors.read_text())
        return "approval" if needs_approval else outcome, message.strip()

    def _record(self, event: Event) -> None:
        self.events.append(event)
        if RESTARTING_STEP.search(event.get("step", "")):
            key = (event["run"], event["step"])
            self._effects[key] = self._effects.get(key, 0) + (event["event"] == "effect-intended")

    def _is_due(self, fault: Fault) -> bool:
        """Return whether pawl has reached the fault's step, and the last fault's host serves."""
        effects = list(self._effects.values())
        if not (self._process and effects):
            return False
        for previous, span in list(self.injected.items())[-1:]:
            served = {
                s.component
                for s in self._clients.samples
                if s.ok and s.start > span.end and s.host == previous.hosts[0]
            }
            if len(served) < 2:
                return False
        return (len(effects) - 1, effects[-1]) >= (fault.step, fault.effects)

    async def _inject_faults(self) -> None:
        while self._pending:
            if not self._is_due(self._pending[0]):
                await anyio.sleep(0.2)
                continue
            fault, start, self._fault_is_active = self._pending.pop(0), time.time(), True
            async with self._experiment(fault):
                log(f"FAULT {fault}, during {list(self._effects)[-1][1]}")
                await anyio.sleep(fault.seconds)
            self.injected[fault], self.commands[fault] = Span(start, time.time()), []
            self._fault_is_active = False

    def _experiment(self, fault: Fault) -> AbstractAsyncContextManager[None]:
        chaos, (host, *peers) = Chaos(self._lab), fault.hosts
        others = [m.name for m in self._lab.dir.machines() if m.name != host]
        links = {
            "full partition": [(m, host) for m in (*others, WORKSTATION)]
            + [(host, m) for m in others],
            "partial partition": [(host, peers[0]), (peers[0], host)],
            "one-way partition": [(peer, host) for peer in peers],
            "disconnected pawl": [(WORKSTATION, m) for m in (host, *others)],
        }
        match fault.kind:
            case "power loss":
                return chaos.power_loss(host)
            case "full disk":
                return chaos.full_disk(host)
            case "frozen process":
                return chaos.frozen(host, fault.process)
            case "killed pawl":
                return self._killed()
        return chaos.partition(links[fault.kind])

    @asynccontextmanager
    async def _killed(self) -> AsyncIterator[None]:
        assert self._process is not None
        self._process.kill()
        yield
