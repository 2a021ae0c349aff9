"""Follow the availability of applications during a run, and journal its baseline and outages."""

from collections.abc import Collection
from contextlib import suppress
from math import inf

import anyio
from anyio.abc import TaskGroup

from pawl.core.decision import dead_workers
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.engine.recovery_monitor import RecoveryMonitor
from pawl.core.engine.run_scope import RunScope
from pawl.core.model.actions import Preflight
from pawl.core.model.errors import PawlError
from pawl.core.model.events import (
    BaselineChanged,
    CoverageChanged,
    OutageChanged,
    Waiting,
    of_type,
    outages,
)
from pawl.core.model.facts import markers
from pawl.core.model.facts.add_ons import add_on_workloads, workloads_of
from pawl.core.model.outages import Baseline, Coverage, Regression
from pawl.core.ports.watch import APPLICATION_KINDS
from pawl.core.verify.availability import probes
from pawl.core.verify.availability.applications import Applications, Availability, Circumstances
from pawl.core.verify.availability.tracker import MIN_OUTAGE_SECONDS, OUTAGE_SECONDS, Tracker

UNREADABLE = "application health"
"""The subject of the regression that is reported while the watches are failing."""
OUTAGE_PREFIX = "outage/"
"""Precedes a workload's key in the subject of a regression that a drain would cause."""
DEBOUNCE_SECONDS = 0.25
"""Seconds between a watch event and its evaluation, so that related events are seen together."""
TICK_SECONDS, IDLE_TICK_SECONDS = 1.0, 15.0
"""The maximum seconds between evaluations while an application is degraded, and otherwise."""
SAVE_SECONDS = 60.0
"""The minimum seconds between journal entries for the baseline, which every autoscaler changes."""
API_RECOVERY_SECONDS = 30.0
"""Seconds after an announced API outage in which a pod's failure is attributed to it. A probe with
default settings takes this long to fail."""


class ApplicationMonitor:
    """Evaluates the watch events of a run. It does nothing in a cluster without API servers."""

    def __init__(self, group: TaskGroup, run: RunScope, cache: WatchCache) -> None:
        self._group, self._run, self._cache = group, run, cache
        self._recovery_seconds = max(OUTAGE_SECONDS, run.ports.config.policy.recovery_timeout)
        self._add_ons = set(add_on_workloads(run.ports.config))
        self._applications = Applications(self._add_ons)
        self._probes = probes.ProbeHealth(run.ports.prober, run.ports.config.probes)
        self._node_steps = [
            s for s in run.plan.steps if s.action.node and not s.action.NON_DISRUPTIVE
        ]
        self._tracker: Tracker | None = None
        self._recoveries: RecoveryMonitor | None = None
        self._is_active = self._is_restored = False
        self._changed = anyio.Event()
        self._saved: dict[str, Baseline] | None = None
        self._down: set[str] = set()
        """The subjects for the next `BaselineChanged.down`."""
        self._saved_at = self._api_outage_at = self._probed_at = -inf
        self._unreadable: tuple[float, Coverage] | None = None
        """The monotonic time and the record of the current watch failure."""
        self._is_covered: bool | None = None

    def start(self) -> None:
        """Start the watches. A new run has no baseline until its preflight step takes one."""
        run, view = self._run, self._run.record.view()
        if run.plan.origin is not None:
            self._recoveries = RecoveryMonitor(run, run.plan.origin.run)
            self._group.start_soon(self._recoveries.follow_components)
        if not run.cluster.state.api_servers:
            return
        self._is_active = True
        self._add_ons |= workloads_of(run.ports.config.add_ons, run.cluster.state)
        self._cache.start(self._group, self._on_change)
        self._group.start_soon(self._keep)
        if not any(
            isinstance(s.action, Preflight) and not view.step(s.id).done for s in run.plan.steps
        ):
            self.take_baseline()

    def take_baseline(self) -> None:
        """Use the run's recorded baseline, or else take one at the next evaluation."""
        if self._tracker is not None:
            return
        run = self._run
        events = run.ports.journal.events(run.record.run)
        if saved := of_type(events, BaselineChanged):
            merged = {subject: b for event in saved for subject, b in event.changes.items()}
            self._saved = {subject: b for subject, b in merged.items() if b.healthy}
        self._tracker = Tracker(
            self._saved, outages(events), run.plan.downtime, self._recovery_seconds
        )

    async def finish(self) -> None:
        """Journal the latest state, and stop."""
        self._evaluate()
        if self._tracker is not None and self._tracker.has_unrecorded_outage:
            # A run can stop right after an eviction, when the outage is too short to record yet.
            record = self._run.record
            why = "checking whether an application that has just lost its pods is down."
            record.listener.event(Waiting(step="", why=why, **record.stamp()))
            await self._run.ports.clock.sleep(MIN_OUTAGE_SECONDS + DEBOUNCE_SECONDS)
        self._saved_at = -inf
        self._evaluate()
        self._is_active = False
        if self._recoveries is not None:
            self._recoveries.update_components()

    def unrecovered(self) -> list[str]:
        """Return the subjects that are down or unreadable, unless an operator has accepted that or
        they were already down before the upgrade."""
        down = {r.subject for r in self.regressions() if not r.healthy}
        down = {subject for subject in down if not probes.is_probe(subject)}
        if self._recoveries is not None:
            down.update(r.subject for r in self._recoveries.applications if r.is_unresolved)
        return sorted(down)

    def regressions(self, *, since: float = inf) -> list[Regression]:
        """Return the current regressions that the operator has not accepted, worst first.

        Workloads that wait for a node in progress are left out. So is a recent loss of some
        replicas that began after the monotonic time `since`, because a large cluster always has
        one.
        """
        self._evaluate()
        now, tracker = anyio.current_time(), self._tracker
        if not self._is_active or tracker is None:
            return []
        found = [
            Regression(
                subject=subject,
                problem=f"{subject} {d.state.problem}.",
                healthy=d.state.healthy,
                is_lasting=is_lasting,
                began=d.began,
                workloads=d.state.workloads,
            )
            for subject, d in tracker.degraded.items()
            if not d.awaits_node and not any(map(self.may_go_down, (subject, *d.state.workloads)))
            if (is_lasting := tracker.is_lasting(subject, now))
            or d.since <= since
            or not d.state.healthy
        ]
        if self._unreadable is not None:
            limit = OUTAGE_SECONDS if self._saved is None else self._recovery_seconds
            why = self._cache.failure(APPLICATION_KINDS) or ""
            problem = f"{UNREADABLE} cannot be read: {why.rstrip('.')}."
            is_lasting = now - self._unreadable[0] >= limit
            found = [r for r in found if probes.is_probe(r.subject)]
            found.append(Regression(subject=UNREADABLE, problem=problem, is_lasting=is_lasting))
        accepted = self._run.record.view().accepted_regressions
        found = [r for r in found if r.healthy < accepted.get(r.subject, inf)]
        return sorted(found, key=lambda r: (not r.is_lasting, r.healthy, r.subject))

    def may_go_down(self, workload: str) -> bool:
        """Return whether the operator has accepted that drains evict all pods of a workload."""
        return OUTAGE_PREFIX + workload in self._run.record.view().accepted_regressions

    def tolerated_ready(self, workload: str) -> int | None:
        """Return the Ready pods to expect of a workload that was already unhealthy or whose
        regression an operator has accepted. Return None if all its pods must be Ready."""
        if self.may_go_down(workload):
            return 0
        accepted = self._run.record.view().accepted_regressions
        if workload in accepted or self._tracker is None:
            return accepted.get(workload)
        if self._unreadable and UNREADABLE in accepted:
            return 0
        return self._tracker.tolerated_ready(workload, anyio.current_time())

    def is_degraded(self, workload: str) -> bool:
        """Return whether a workload was below its baseline at the last evaluation."""
        return self._tracker is not None and workload in self._tracker.degraded

    def replicas(self, workload: str) -> int | None:
        """Return the replica count of a Deployment, StatefulSet or DaemonSet, or None."""
        return self._applications.replicas(workload)

    def has_local_endpoint(self, node: str) -> bool:
        """Return whether a Service with `externalTrafficPolicy: Local` is ready on a node."""
        return self._applications.has_local_endpoint(node)

    def local_service_needing(self, uid: str, leaving: Collection[str]) -> str | None:
        """Return a Service whose load balancer reaches only the pod `uid` and the `leaving` pods,
        and for which the plan announces no downtime, or None."""
        for service in self._applications.local_services_needing(uid, leaving):
            if all(announced.workload != service for announced in self._run.plan.downtime):
                return service
        return None

    def prober_gap(self) -> str:
        """Return a note if the prober has stopped during this process, or ""."""
        return "the prober has stopped and sent no requests." if self._probes.has_stopped else ""

    def _on_change(self, old: object, new: object) -> None:
        self._applications.update(old, new)
        self._changed.set()

    async def _keep(self) -> None:
        while True:
            is_degraded = self._unreadable or (self._tracker and self._tracker.degraded)
            with anyio.move_on_after(TICK_SECONDS if is_degraded else IDLE_TICK_SECONDS):
                await self._changed.wait()
            await self._run.ports.clock.sleep(DEBOUNCE_SECONDS)
            self._changed = anyio.Event()
            with suppress(PawlError):  # The next side effect detects a journal failure.
                self._evaluate()

    def note_api_outage(self) -> None:
        """Record the time if a running step restarts a control plane that has no redundancy."""
        state = self._run.cluster.state
        essential = {m.host for m in state.voters} if len(state.voters) < 3 else set()
        essential.update(a.host for a in state.api_servers if len(state.api_servers) == 1)
        config = self._run.ports.config
        if config.endpoint_host and not config.failover_addresses:
            essential.add(config.endpoint_host)
        actions = (step.action for step in self._run.live.steps.values())
        if any(not a.NON_DISRUPTIVE and essential.intersection(a.affected_hosts) for a in actions):
            self._api_outage_at = anyio.current_time()

    def _evaluate(self) -> None:
        tracker, applications = self._tracker, self._applications
        if not self._is_active or tracker is None or self._run.fence.lost is not None:
            return
        self.note_api_outage()
        is_readable = self._check_coverage()
        if not is_readable and not self._is_restored:
            return
        states = self._probe_states(tracker)
        if not self._is_restored:
            cordoned = self._circumstances().in_progress
            for subject, baseline in tracker.baseline.items():
                applications.restore(subject, baseline.workloads, baseline.vacated, cordoned)
        subjects = applications.take_changed() | tracker.unsettled if is_readable else set()
        if is_readable and self._recoveries is not None:
            subjects.update(recovery.subject for recovery in self._recoveries.applications)
        if subjects or states or not self._is_restored:
            self._is_restored, run = True, self._circumstances()
            for subject in sorted(s for s in subjects if not probes.is_probe(s)):
                states[subject] = applications.availability(subject, run)
            if self._recoveries is not None:
                self._recoveries.update_applications(states)
            down = {s for s, state in states.items() if state.desired and not state.healthy}
            if down and not self._has_begun():
                self._down.update(s for s in down if states[s] != probes.NO_RESULTS)
            for outage in tracker.update(states, run):
                self._run.record.append(OutageChanged(outage=outage, **self._run.record.stamp()))
            for subject in states.keys() - tracker.unsettled:
                applications.end_drain(subject)
        self._save_baseline(tracker.baseline)

    def _has_begun(self) -> bool:
        """Return whether the run has started a step that can affect an application."""
        view, steps = self._run.record.last_view, self._run.plan.steps
        return any(view.step(s.id).attempts for s in steps if not s.action.NON_DISRUPTIVE)

    def _probe_states(self, tracker: Tracker) -> dict[str, Availability]:
        ports, now = self._run.ports, anyio.current_time()
        if now - self._probed_at < 2 * TICK_SECONDS:
            return {}
        self._probed_at = now
        is_announced = now - self._api_outage_at < API_RECOVERY_SECONDS
        states = self._probes.states(ports.clock.now(), is_api_outage_announced=is_announced)
        return (
            dict.fromkeys(filter(probes.is_probe, tracker.unsettled), probes.NOT_MEASURED) | states
        )

    def _check_coverage(self) -> bool:
        """Return whether the watches work, and journal a change that lasts longer than a tick."""
        now, error = anyio.current_time(), self._cache.failure(APPLICATION_KINDS)
        coverage = Coverage(since=self._run.ports.clock.now(), error=error or "")
        self._unreadable = (self._unreadable or (now, coverage)) if error else None
        since, coverage = self._unreadable or (-inf, coverage)
        if self._is_covered != (not error) and now - since >= TICK_SECONDS:
            self._is_covered = not error
            self._run.record.append(CoverageChanged(coverage=coverage, **self._run.record.stamp()))
        return not error

    def _circumstances(self) -> Circumstances:
        run, nodes, now = self._run, self._cache.nodes.values(), anyio.current_time()
        state, view = run.cluster.state, run.record.view()
        not_ready, skipped = frozenset(n.name for n in nodes if not n.ready), set(view.quarantined)
        if not_ready:
            excluded = dead_workers.exclusion(run.plan, view, state, run.ports.config.policy)
            skipped.update(worker.node for worker in excluded.workers)
        own = {step.action.node for step in run.live.steps.values()}
        own.update(n.name for n in state.nodes if n.cordoned_by and markers.is_cordoned_by_pawl(n))
        cordoned = frozenset(n.name for n in nodes if n.unschedulable)
        started = (
            s.action for s in self._node_steps if s.id in view.steps and view.steps[s.id].attempts
        )
        return Circumstances(
            now=now,
            unix_time=run.ports.clock.now(),
            in_progress=(cordoned & own) - skipped,
            not_ready=not_ready,
            skipped=frozenset(skipped),
            nodes=frozenset(self._cache.nodes),
            changed={a.node: a.REMOVES_MACHINE for a in started},
            after_api_outage=now - self._api_outage_at < API_RECOVERY_SECONDS,
        )

    def _save_baseline(self, current: dict[str, Baseline]) -> None:
        is_unchanged = current == self._saved and not self._down
        if anyio.current_time() - self._saved_at < SAVE_SECONDS or is_unchanged:
            return
        saved = self._saved or {}
        removed = dict.fromkeys(saved.keys() - current.keys(), Baseline())
        changes = removed | {s: b for s, b in current.items() if saved.get(s) != b}
        record, down = self._run.record, tuple(sorted(self._down))
        record.append(BaselineChanged(changes=changes, down=down, **record.stamp()))
        self._down.clear()
        self._saved, self._saved_at = dict(current), anyio.current_time()
