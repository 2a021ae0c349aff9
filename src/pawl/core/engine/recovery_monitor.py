"""Journal whether a rollback repairs the applications and components that were down at first."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf

from pawl.core.engine.run_journal import read_run_outline
from pawl.core.engine.run_scope import RunScope
from pawl.core.model.errors import PawlError
from pawl.core.model.events import (
    AnyEvent,
    BaselineChanged,
    RecoveryChanged,
    StepStarted,
    of_type,
    recoveries,
)
from pawl.core.model.outages import Recovery
from pawl.core.ports.journal import Journal
from pawl.core.verify.availability import probes
from pawl.core.verify.availability.applications import Availability
from pawl.core.verify.availability.recoveries import Recoveries, UpgradeBaseline, component_health

POLL_SECONDS = 1.0


class RecoveryMonitor:
    """Follows the subjects that were down. `upgrade` is the reverted run, which may be unknown."""

    def __init__(self, run: RunScope, upgrade: str) -> None:
        self._run = run
        events = run.ports.journal.events(run.record.run)
        self._baseline = UpgradeBaseline(_upgrade_events(run.ports.journal, upgrade))
        self._recoveries = Recoveries(self._baseline, recoveries(events))
        # If the API is down at first, the applications are read only after its repair.
        self._has_read_applications = bool(of_type(events, BaselineChanged))
        self._unread_probes = set[str]()
        self._last_restart_at = -inf
        if not of_type(events, StepStarted):  # A step can leave a component stopped.
            services = run.ports.config.probes.services
            self._unread_probes = {f"{probes.PREFIX}{service.name}" for service in services}
            for subject, works in component_health(run.cluster.state).items():
                state = Availability(desired=1, healthy=works)
                self._journal(self._recoveries.add_if_down(subject, state))
            for each in _repaired_before(run):
                if each.subject not in self._recoveries.records:
                    self._recoveries.records[each.subject] = each
                    self._journal(each)

    @property
    def applications(self) -> list[Recovery]:
        """Return the records of the workloads, Services, APIServices and probed services."""
        return [r for r in self._recoveries.records.values() if not r.is_component]

    async def follow_components(self) -> None:
        """Evaluate the run's latest cluster state until canceled, if any component was down."""
        while any(r.is_component for r in self._recoveries.records.values()):
            await self._run.ports.clock.sleep(POLL_SECONDS)
            with suppress(PawlError):  # The next side effect detects a journal failure.
                self.update_components()

    def update_components(self) -> None:
        """Journal the changes of the components that were down."""
        cluster, steps = self._run.cluster.state, self._run.live.steps.values()
        health = component_health(cluster)
        if any(not step.action.NON_DISRUPTIVE for step in steps):
            self._last_restart_at = self._run.ports.clock.now()
        # Just after a step, the latest state can still show its planned restart.
        has_failed = cluster.taken_at > self._last_restart_at
        for subject in [r.subject for r in self._recoveries.records.values() if r.is_component]:
            if subject in health:
                state = Availability(desired=1, healthy=health[subject], has_failed=has_failed)
                self._update(subject, state)
            elif cluster.complete or (cluster.nodes and subject.startswith("kubelet ")):
                self._update(subject, Availability())

    def update_applications(self, states: Mapping[str, Availability]) -> None:
        """Journal the changes of applications. The first call must include all of them."""
        down = {subject for subject, state in states.items() if state.desired and not state.healthy}
        for subject, state in states.items():
            if probes.is_probe(subject):
                self._update_probe(subject, state)
            elif subject in self._recoveries.records:
                self._update(subject, state)
            elif not down.isdisjoint(self._baseline.backends.get(subject, ())):
                continue  # A Service is not listed in addition to its workload.
            elif not self._has_read_applications:
                self._journal(self._recoveries.add_if_down(subject, state))
        self._has_read_applications = True

    def _update_probe(self, subject: str, state: Availability) -> None:
        """Follow a probed service until it recovers. The report evaluates any later failure."""
        if state in (probes.NOT_MEASURED, probes.NO_RESULTS):
            return
        if subject in self._unread_probes:
            self._unread_probes.remove(subject)
            self._journal(self._recoveries.add_if_down(subject, state))
        elif any(r.subject == subject and r.status == "down" for r in self.applications):
            self._update(subject, state)

    def _update(self, subject: str, state: Availability) -> None:
        self._journal(self._recoveries.update(subject, state, self._run.ports.clock.now()))

    def _journal(self, recovery: Recovery | None) -> None:
        if recovery is not None and self._run.fence.lost is None:
            record = self._run.record
            record.append(RecoveryChanged(recovery=recovery, **record.stamp()))


def _repaired_before(run: RunScope) -> list[Recovery]:
    """Return the components that the previous run brought back, if it was a repair."""
    journal = run.ports.journal
    earlier = [name for name in journal.runs() if name != run.record.run]
    with suppress(IndexError, KeyError, PawlError):
        plan = journal.plan(read_run_outline(journal, earlier[0]).plan, past=True)
        if plan.is_repair and plan.target.kubernetes == run.plan.target.kubernetes:
            found = recoveries(journal.events(earlier[0]))
            return [each for each in found if each.is_component and each.status != "down"]
    return []


def _upgrade_events(journal: Journal, run: str) -> Sequence[AnyEvent]:
    """Return the events of an upgrade run, after those of the preceding runs to the same releases.

    An upgrade can take several runs, and the first one may have broken an application.
    """

    def releases(name: str) -> dict[str, str]:
        return journal.plan(read_run_outline(journal, name).plan, past=True).releases

    runs = journal.runs()
    if run not in runs:
        return ()
    events: list[AnyEvent] = []
    with suppress(KeyError, PawlError):  # Unreadable history must not prevent a rollback.
        events += journal.events(run)
        target = releases(run)
        for earlier in runs[runs.index(run) + 1 :]:
            if not target or not target.items() <= releases(earlier).items():
                break
            events[:0] = journal.events(earlier)
    return events
