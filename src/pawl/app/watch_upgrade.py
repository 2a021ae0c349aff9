"""Run another tool's upgrade command while pawl probes the cluster and checks its metrics."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import anyio
from msgspec.structs import replace

from pawl.app.outage_recorder import OutageRecorder
from pawl.core.engine.concurrent import first_exception
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.verification import MetricEvaluation
from pawl.core.ports.clock import Clock
from pawl.core.ports.kube import Kube
from pawl.core.ports.observer import Observer, StatePart
from pawl.core.ports.prober import Prober
from pawl.core.report.disconnections import measure_while_connected
from pawl.core.report.external_upgrade import ExternalCommand, build_external_report
from pawl.core.report.report import Report
from pawl.core.verify.checks.external_upgrade import evaluate_external_upgrade
from pawl.core.verify.checks.monitor import MetricCheckSetup

POLL_SECONDS = 10.0
"""Interval between polls of the cluster state."""
POLLED_PARTS: frozenset[StatePart] = frozenset({"etcd", "api", "nodes"})
"""The parts of the cluster state to refresh on each poll. Hosts are not contacted."""


class Command(AbstractContextManager["Command"], Protocol):
    """An external command that runs in the user's terminal.

    While its context is active, signals that interrupt the command do not terminate pawl.
    """

    argv: tuple[str, ...]

    async def run(self) -> int:
        """Run the command and return its exit code."""
        ...

    async def wait_for_interrupt(self) -> None:
        """Wait until the user interrupts the command."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedCluster:
    """The components that monitor a cluster while another tool upgrades it.

    `before` is the length of the baseline measurement and `check_interval_seconds` is the interval
    between metric checks, both in seconds. `gating` is None if no metrics server is configured.
    """

    clock: Clock
    prober: Prober
    observer: Observer
    kube: Kube
    before: float
    gating: MetricCheckSetup | None = None
    check_interval_seconds: float = 30.0


async def watch(
    cluster: WatchedCluster,
    command: Command,
    *,
    run: str,
    by: str,
    after: float,
    notify: Callable[[str], None],
) -> tuple[int, Report]:
    """Run an external upgrade command, and return its exit code and a report on the user impact.

    The prober runs from `cluster.before` seconds before the command starts until `after` seconds
    after it exits, or until the user interrupts.

    Raises:
        PawlError: The cluster cannot be measured. The command has not been started.
    """
    prober, clock = cluster.prober, cluster.clock
    new = not prober.runs()
    poller = _ClusterPoller(
        cluster, await cluster.observer.observe(), notify
    )  # fails early if unreachable
    recorder = OutageRecorder(cluster.kube, clock)
    await prober.start()
    try:
        if new and cluster.before:
            notify(f"measuring the baseline for {cluster.before:g} s")
            await clock.sleep(cluster.before)
        with ExitStack() as stack:
            async with anyio.create_task_group() as group:
                await recorder.start(group)
                stack.enter_context(command)
                start = clock.now()
                group.start_soon(poller.keep)
                group.start_soon(poller.evaluate_forever)
                code = await command.run()
                end = clock.now()
                notify(
                    f"the command ended with exit code {code}; measuring for another {after:g} s"
                )
                with anyio.move_on_after(after):
                    await command.wait_for_interrupt()
                group.cancel_scope.cancel()
            until = clock.now()
            await poller.last()
            await prober.stop()
    except BaseExceptionGroup as errors:
        raise first_exception(errors) from None
    finally:
        with anyio.CancelScope(shield=True):
            await prober.stop()
    execution = ExternalCommand(
        argv=command.argv, start=start, end=end, until=until, code=code, by=by
    )
    read = partial(prober.records, min(start, execution.baseline_interval.start), until)
    measured = measure_while_connected(read, start, until, execution.baseline_interval)
    return code, build_external_report(
        run, execution, poller.states, measured, poller.evaluation, recorder.events
    )


def new_id(at: float) -> str:
    """Return a unique ID in the format of a run ID for the start time `at` (Unix time)."""
    return time.strftime("%Y%m%d-%H%M%S", time.gmtime(at)) + f"-{secrets.token_hex(3)}"


class _ClusterPoller:
    """Collects cluster states and metric check results while an external command runs.

    Errors are reported and never stop the command.
    """

    def __init__(
        self, cluster: WatchedCluster, first: ClusterState, notify: Callable[[str], None]
    ) -> None:
        self.states = [first]
        self.evaluation: MetricEvaluation | None = None
        self._cluster = cluster
        self._notify = notify

    async def keep(self) -> None:
        """Poll the cluster state until canceled."""
        while True:
            await self._cluster.clock.sleep(POLL_SECONDS)
            await self._read(full=False)

    async def evaluate_forever(self) -> None:
        """Evaluate the metric checks until canceled, and report each change of verdict."""
        while self._cluster.gating is not None:
            await self._cluster.clock.sleep(self._cluster.check_interval_seconds)
            await self._evaluate()

    async def last(self) -> None:
        """Read the full cluster state and evaluate the metric checks one last time."""
        await self._read(full=True)
        await self._evaluate()

    async def _read(self, *, full: bool) -> None:
        observer, previous = self._cluster.observer, self.states[-1]
        try:
            read = (
                observer.observe(previous)
                if full
                else observer.refresh(previous, parts=POLLED_PARTS)
            )
            self.states.append(_reuse_unchanged_nodes(previous, await read))
        except Exception as error:  # no error may stop the command
            self._notify(f"could not read the cluster state: {error}")

    async def _evaluate(self) -> None:
        gating = self._cluster.gating
        if gating is None:
            return
        before = self.evaluation.verdict if self.evaluation else ""
        try:
            self.evaluation = await evaluate_external_upgrade(
                gating, self.states, self._cluster.clock.now()
            )
        except Exception as error:  # no error may stop the command
            self._notify(f"metric checks: {error}")
            return
        if self.evaluation.verdict != before:
            self._notify(f"metric checks {self.evaluation.verdict}: {self.evaluation.why}")


def _reuse_unchanged_nodes(previous: ClusterState, state: ClusterState) -> ClusterState:
    """Return the cluster state with unchanged nodes shared with the previous state, to save memory.

    Upgrading a thousand nodes takes a day and produces thousands of states.
    """
    before = {n.name: n for n in previous.nodes}
    nodes = tuple(old if (old := before.get(n.name)) == n else n for n in state.nodes)
    return replace(state, nodes=nodes)
