"""Run another tool's upgrade command while pawl probes the cluster and checks its metrics."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

import anyio
from msgspec.structs import replace

from pawl.engine.concurrent import innermost
from pawl.gates.around import judge_around
from pawl.gates.gate_watch import Gating
from pawl.measure.reading import Judgement
from pawl.model.facts.cluster import ClusterState
from pawl.ports.clock import Clock
from pawl.ports.observer import Observer, Part
from pawl.ports.prober import Prober
from pawl.report.command import Ran, report_of
from pawl.report.measured import measure
from pawl.report.report import Report

LOOK = 10.0
"""Interval between polls of the cluster state."""
PARTS: frozenset[Part] = frozenset({"etcd", "api", "nodes"})
"""The parts of the cluster state to refresh on each poll. Hosts are not contacted."""


class Command(AbstractContextManager["Command"], Protocol):
    """An external command that runs in the user's terminal.

    While its context is active, signals that interrupt the command do not terminate pawl.
    """

    words: tuple[str, ...]

    async def run(self) -> int:
        """Run the command and return its exit code."""
        ...

    async def asked(self) -> None:
        """Wait until the user interrupts the command."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Watched:
    """The components that monitor a cluster while another tool upgrades it.

    `before` is the length of the baseline measurement and `every` is the interval between metric
    checks, both in seconds. `gating` is None if no metrics server is configured.
    """

    clock: Clock
    prober: Prober
    observer: Observer
    before: float
    gating: Gating | None = None
    every: float = 30.0


async def watch(
    cluster: Watched,
    command: Command,
    *,
    run: str,
    by: str,
    after: float,
    says: Callable[[str], None],
) -> tuple[int, Report]:
    """Run an external upgrade command, and return its exit code and a report on the user impact.

    The prober runs from `cluster.before` seconds before the command starts until `after` seconds
    after it exits, or until the user interrupts.

    Raises:
        PawlError: The cluster cannot be measured. The command has not been started.
    """
    prober, clock = cluster.prober, cluster.clock
    new = not prober.runs()
    poller = _Seen(cluster, await cluster.observer.observe(), says)  # fails early if unreachable
    await prober.start()
    try:
        if new and cluster.before:
            says(f"measuring the baseline for {cluster.before:g} s")
            await clock.sleep(cluster.before)
        with command:
            start = clock.now()
            async with anyio.create_task_group() as group:
                group.start_soon(poller.keep)
                group.start_soon(poller.judge)
                code = await command.run()
                end = clock.now()
                says(f"the command ended with exit code {code}; measuring {after:g} s more")
                with anyio.move_on_after(after):
                    await command.asked()
                group.cancel_scope.cancel()
            until = clock.now()
            await poller.last()
            await prober.stop()
    except BaseExceptionGroup as errors:
        raise innermost(errors) from None
    finally:
        with anyio.CancelScope(shield=True):
            await prober.stop()
    execution = Ran(words=command.words, start=start, end=end, until=until, code=code, by=by)
    records = prober.records(min(start, execution.quiet.start), until)
    measured = measure(records, start, until, execution.quiet)
    return code, report_of(run, execution, poller.states, measured, poller.judgement)


def new_id(at: float) -> str:
    """Return a unique ID in the format of a run ID for the start time `at` (Unix time)."""
    return time.strftime("%Y%m%d-%H%M%S", time.gmtime(at)) + f"-{secrets.token_hex(3)}"


class _Seen:
    """Collects cluster states and metric check results while an external command runs.

    Errors are reported and never stop the command.
    """

    def __init__(self, cluster: Watched, first: ClusterState, says: Callable[[str], None]) -> None:
        self.states = [first]
        self.judgement: Judgement | None = None
        self._cluster = cluster
        self._says = says

    async def keep(self) -> None:
        """Poll the cluster state until canceled."""
        while True:
            await self._cluster.clock.sleep(LOOK)
            await self._read(whole=False)

    async def judge(self) -> None:
        """Evaluate the metric checks until canceled, and report each change of verdict."""
        while self._cluster.gating is not None:
            await self._cluster.clock.sleep(self._cluster.every)
            await self._judged()

    async def last(self) -> None:
        """Read the full cluster state and evaluate the metric checks one last time."""
        await self._read(whole=True)
        await self._judged()

    async def _read(self, *, whole: bool) -> None:
        observer, previous = self._cluster.observer, self.states[-1]
        try:
            read = observer.observe(previous) if whole else observer.refresh(previous, parts=PARTS)
            self.states.append(_sharing(previous, await read))
        except Exception as error:  # no error may stop the command
            self._says(f"could not read the cluster state: {error}")

    async def _judged(self) -> None:
        gating = self._cluster.gating
        if gating is None:
            return
        before = self.judgement.verdict if self.judgement else ""
        try:
            self.judgement = await judge_around(gating, self.states, self._cluster.clock.now())
        except Exception as error:  # no error may stop the command
            self._says(f"metric checks: {error}")
            return
        if self.judgement.verdict != before:
            self._says(f"metric checks {self.judgement.verdict}: {self.judgement.why}")


def _sharing(known: ClusterState, state: ClusterState) -> ClusterState:
    """Return the cluster state with unchanged nodes shared with the previous state, to save memory.

    Upgrading a thousand nodes takes a day and produces thousands of states.
    """
    before = {n.name: n for n in known.nodes}
    nodes = tuple(old if (old := before.get(n.name)) == n else n for n in state.nodes)
    return replace(state, nodes=nodes)
