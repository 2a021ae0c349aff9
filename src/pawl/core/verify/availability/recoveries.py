"""Finds the applications and components that are down when a rollback starts, and follows them."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pawl.core.model.events import AnyEvent, BaselineChanged, StateObserved, of_type
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.outages import API, EarlierHealth, Recovery
from pawl.core.rules import health
from pawl.core.verify.availability.applications import Availability


def component_health(state: ClusterState) -> dict[str, bool]:
    """Return whether the API, each control plane component and each node works, by subject."""
    works = {API: state.has_api} if state.api_servers else {}
    for each in health.control_plane(state):
        works[f"{each.component} on {each.host}"] = each.is_reliable
    for node in state.nodes:
        works[f"kubelet on {node.host or node.name}"] = node.ready
    return works


class UpgradeBaseline:
    """The health of each subject before an upgrade, from its journal events (which may be none)."""

    def __init__(self, events: Sequence[AnyEvent]) -> None:
        baselines = of_type(events, BaselineChanged)
        self._healthy, self._down = set[str](), set[str]()
        self.backends: dict[str, tuple[str, ...]] = {}
        """The workloads behind each Service."""
        for event in baselines:
            if event.run == baselines[0].run:  # A later run may have seen the first one's damage.
                self._down.update(event.down)
            for name, baseline in event.changes.items():
                if baseline.healthy:
                    self._healthy.add(name)
                if baseline.healthy and "/Service/" in name:
                    self.backends[name] = baseline.workloads
        for state in [e.state for e in of_type(events, StateObserved) if e.when == "before"][:1]:
            for name, works in component_health(state).items():
                (self._healthy if works else self._down).add(name)
            self._down.update(api.subject for api in state.unavailable_apis)
            for workload in state.workloads:
                if workload.desired and not workload.ready:
                    self._down.add(f"{workload.namespace}/{workload.kind}/{workload.name}")

    def health(self, subject: str) -> EarlierHealth:
        """Return the health of a subject. It is unknown unless pawl observed the subject."""
        if subject in self._healthy:
            return "healthy"
        return "down" if subject in self._down else "unknown"


class Recoveries:
    """Keeps the `Recovery` of each subject current. `saved` are those of an earlier process."""

    def __init__(self, baseline: UpgradeBaseline, saved: Iterable[Recovery]) -> None:
        self._baseline = baseline
        self.records = {recovery.subject: recovery for recovery in saved}

    def add_if_down(self, subject: str, state: Availability) -> Recovery | None:
        """Start to follow a subject if its first state is down, and return its new record."""
        if state.healthy or not state.desired or subject in self.records:
            return None
        before = self._baseline.health(subject)
        if "/Service/" in subject and before != "healthy":
            return None  # Many Services never have an endpoint.
        self.records[subject] = Recovery(subject=subject, before_upgrade=before)
        return self.records[subject]

    def update(self, subject: str, state: Availability, unix_time: float) -> Recovery | None:
        """Process the state of a subject that is followed. Return its record if it has changed."""
        old = self.records[subject]
        if not state.desired:
            new = replace(old, status="removed", at=old.at or unix_time)
        elif state.healthy:
            new = replace(old, status="recovered", at=old.at or unix_time)
        else:
            # A later drain or planned restart does not change the time of the recovery.
            new = replace(old, status="down", at=None if state.has_failed else old.at)
        self.records[subject] = new
        return None if new == old else new
