"""Background tasks of a run: metric health checks, and alert silences for hosts being upgraded."""

import msgspec
from anyio.abc import TaskGroup

from pawl.core.engine.run_scope import RunScope
from pawl.core.model.actions import STAGING_ACTIONS
from pawl.core.model.events import HealthChecksStarted
from pawl.core.ports.journal import PREPARATION
from pawl.core.verify.checks.monitor import MetricCheckMonitor, with_addresses
from pawl.core.verify.checks.silencing import Silencer


class Monitors:
    """Starts a run's background tasks in `group`: metric checks if a metrics server is configured,
    and alert silencing if an Alertmanager is."""

    def __init__(self, group: TaskGroup, run: RunScope) -> None:
        ports, record = run.ports, run.record
        self._cluster, self._live = run.cluster, run.live
        self._gates: MetricCheckMonitor | None = None
        self._silencer: Silencer | None = None
        if (gating := ports.health_checks) is not None and record.run != PREPARATION:
            if run.plan.is_rollback:
                held = "because health checks never block a rollback."
                gating = msgspec.structs.replace(gating, advisory_reason=held)
            self._gates = MetricCheckMonitor(
                gating,
                run.plan,
                record,
                ports.clock,
                ports.config.policy.metric_checks,
                lambda: run.cluster.state,
                lambda: frozenset(run.live.hosts()),
            )
            group.start_soon(self._gates.keep)
        elif record.view().metric_checks:  # No evaluation would end a wait for an earlier result.
            why = "because pawl.yaml no longer enables them."
            record.append(HealthChecksStarted(blocking=False, why=why, **record.stamp()))
        if ports.silencing is not None:
            self._silencer = Silencer(
                ports.silencing,
                ports.clock,
                f"pawl:{record.run}",
                self._hosts_in_maintenance,
                lambda why: record.listener.progress("", why),
            )
            group.start_soon(self._silencer.keep)

    def health_check_blocker(self, since: float) -> str | None:
        """Return why the metric-based health checks since the time `since` block the run, or None
        if they do not."""
        return self._gates.soak_blocker(since) if self._gates is not None else None

    def on_step_started(self) -> None:
        """Update the alert silences immediately, because a step has started."""
        if self._silencer is not None:
            self._silencer.wake()

    def finish(self) -> None:
        if self._gates is not None:
            self._gates.finish()

    def _hosts_in_maintenance(self) -> dict[str, frozenset[str]]:
        """Return the hosts that the running steps change, each with the names that alerts may use.

        Staging binaries and images does not affect a host's services, and is excluded.
        """
        return {
            host: with_addresses(self._cluster.state, {host})
            for step in self._live.steps.values()
            if not isinstance(step.action, STAGING_ACTIONS)
            for host in step.action.affected_hosts
        }
