"""Compares the availability of applications with a baseline, to find regressions and outages."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from math import inf

from msgspec.structs import replace

from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.outages import RELAPSE_SECONDS, Baseline, Outage
from pawl.core.verify.availability.applications import Availability, Circumstances

OUTAGE_SECONDS = 60.0
"""Seconds after which an outage is lasting if no pod is starting. A readiness probe with default
settings needs up to 10 seconds to pass again, and an APIService is rechecked every 30 seconds."""
STABLE_SECONDS = 120.0
"""Seconds after which an improvement, such as a new workload, becomes part of the baseline."""
NEW_POD_SECONDS = 300.0
"""Seconds for which drains wait for the pods of a new or scaled-up workload to become Ready."""
MIN_OUTAGE_SECONDS = 1.0
"""Shorter outages are not recorded. Pods and their controllers have separate watches, so a
scale-down can briefly look like an outage."""


@dataclass
class Degradation:
    """A subject that is below its baseline.

    Attributes:
        since: The monotonic time of the start, or of the last wait for a node in progress.
        explained_at: The last monotonic time that starting pods or the run's work explained it.
        began: The Unix time of the start, or of the earlier failures that it continues.
        awaits_node: Whether its pods were drained from a node that is still in progress.
        follows_api_outage: Whether it began during or just after an announced API outage.
    """

    state: Availability
    since: float
    explained_at: float
    began: float
    awaits_node: bool = False
    follows_api_outage: bool = False


class Tracker:
    """Keeps the baseline of each subject current, and follows the subjects that fall below it.

    Args:
        baseline: The baseline that an earlier process of the run recorded, or None to take one.
        outages: The outages that an earlier process recorded.
        announced: The plan's announced downtime.
        recovery_seconds: The time that starting pods have, in addition to announced downtime.
    """

    def __init__(
        self,
        baseline: Mapping[str, Baseline] | None,
        outages: Iterable[Outage],
        announced: Iterable[AnnouncedDowntime],
        recovery_seconds: float,
    ) -> None:
        self.baseline = dict(baseline or {})
        self.degraded: dict[str, Degradation] = {}
        self.unsettled: set[str] = set()
        """The subjects whose result can change without a watch event."""
        self._is_new = baseline is None
        self._announced, self._recovery_seconds = tuple(announced), recovery_seconds
        self._candidates: dict[str, tuple[int, float]] = {}
        """The stable replicas that would replace a subject's baseline, and since when."""
        self._failures: dict[str, tuple[float, float]] = {}
        """The Unix times at which each subject's latest series of failures began and was seen."""
        self._outages: dict[str, Outage] = {}
        for outage in outages:
            if outage.has_failed or outage.ended is None:
                self._note_failure(outage.subject, outage.started, outage.ended or inf)
            if outage.ended is None:
                self._outages[outage.subject] = outage
        self._recorded = dict(self._outages)
        self._drain_downtime_at = self._node_downtime_at = -inf
        self._shortfalls: dict[str, tuple[int, float]] = {}
        """The working replicas of each subject that has never had all of them, and since when."""
        self._is_first_update = True

    def update(self, states: Mapping[str, Availability], run: Circumstances) -> list[Outage]:
        """Process the current state of some subjects, and return the outage records to journal."""
        records = []
        for subject, state in states.items():
            required = self._update_baseline(subject, state, run.now).required(state.desired)
            self._update_shortfall(subject, state, required, run.now)
            allowed = required if state.max_unavailable is None else state.max_unavailable
            is_rollout = state.is_rolling and state.healthy >= max(1, required - allowed)
            if state.healthy < required and not is_rollout:
                self._degrade(subject, state, run)
            else:
                self.degraded.pop(subject, None)
                if failure := self._failures.get(subject):
                    self._failures[subject] = failure[0], min(failure[1], run.unix_time)
            if record := self._update_outage(subject, state, run):
                records.append(record)
            is_waiting = subject in self.degraded or subject in self._candidates
            is_unsettled = is_waiting or state.stable < state.healthy
            (self.unsettled.add if is_unsettled else self.unsettled.discard)(subject)
        self._is_new = self._is_first_update = False
        return records

    @property
    def has_unrecorded_outage(self) -> bool:
        """Return whether an ongoing outage has not lasted `MIN_OUTAGE_SECONDS` yet."""
        return bool(self._outages.keys() - self._recorded.keys())

    def is_lasting(self, subject: str, now: float) -> bool:
        """Return whether a degraded subject has had enough time to recover."""
        found = self.degraded[subject]
        announced = max((d.seconds for d in self._announced if d.covers(subject)), default=0.0)
        # Any application may depend on one that a drain has taken down.
        if now - max(found.explained_at, self._drain_downtime_at) >= OUTAGE_SECONDS + announced:
            return True
        since = found.since if found.state.healthy else max(found.since, self._node_downtime_at)
        return now - since >= self._recovery_seconds + announced

    def tolerated_ready(self, subject: str, now: float) -> int | None:
        """Return the Ready pods of a workload whose other pods have never worked, or None."""
        ready, since = self._shortfalls.get(subject, (0, inf))
        return ready if now - since >= NEW_POD_SECONDS else None

    def _update_shortfall(
        self, subject: str, state: Availability, required: int, now: float
    ) -> None:
        before, since = self._shortfalls.pop(subject, (0, -inf if self._is_first_update else now))
        ready = max(state.healthy, required, before if state.drained_from else 0)
        if ready < state.desired:
            self._shortfalls[subject] = ready, since

    def _update_baseline(self, subject: str, state: Availability, now: float) -> Baseline:
        baseline = self.baseline.get(subject, Baseline())
        if state.desired < baseline.desired and not state.drained_from:
            baseline = Baseline(baseline.required(state.desired), state.desired, baseline.workloads)
        stable = min(state.stable, state.desired)
        candidate, since = self._candidates.pop(subject, (stable, now))
        if stable != baseline.healthy and stable >= baseline.required(state.desired):
            candidate = min(candidate, stable)
            if self._is_new or now - since >= STABLE_SECONDS:
                baseline = Baseline(candidate, state.desired - stable + candidate)
            if baseline.healthy != stable:
                is_applied = baseline.healthy == candidate
                self._candidates[subject] = (stable, now) if is_applied else (candidate, since)
        if baseline.healthy:
            workloads = state.workloads or baseline.workloads
            self.baseline[subject] = replace(baseline, workloads=workloads, vacated=state.vacated)
        else:
            self.baseline.pop(subject, None)
        return baseline

    def _onset(self, subject: str, unix_time: float) -> float:
        began, seen_at = self._failures.get(subject, (unix_time, unix_time))
        return began if unix_time - seen_at < RELAPSE_SECONDS else unix_time

    def _note_failure(self, subject: str, started: float, seen_at: float) -> None:
        self._failures[subject] = self._onset(subject, started), seen_at

    def _degrade(self, subject: str, state: Availability, run: Circumstances) -> None:
        follows = run.after_api_outage and not state.drained_from
        began = self._onset(subject, run.unix_time)
        new = Degradation(state, run.now, run.now, began, follows_api_outage=follows)
        found = self.degraded.setdefault(subject, new)
        found.state = state
        if state.has_failed:
            self._note_failure(subject, found.began, run.unix_time)
        found.awaits_node = bool(state.drained_from & run.in_progress) and not state.has_failed
        # In a large workload, different pods can be starting all the time.
        found.since = run.now if found.awaits_node else max(found.since, state.unready_since)
        if state.healthy or not state.has_failed or found.follows_api_outage:
            found.explained_at = run.now
        if state.is_down and state.drained_from and not state.has_failed:
            self._drain_downtime_at = run.now
            if found.awaits_node:
                self._node_downtime_at = run.now

    def _update_outage(
        self, subject: str, state: Availability, run: Circumstances
    ) -> Outage | None:
        """Start, update or end the subject's outage. Return it if its record has changed."""
        outage, found = self._outages.pop(subject, None), self.degraded.get(subject)
        recorded = self._recorded.pop(subject, None)
        if found is not None and state.is_down:
            if outage is None or (recorded is None and not outage.expected):
                outage = Outage(
                    subject=subject,
                    started=outage.started if outage else run.unix_time,
                    workloads=state.workloads,
                    expected=_expected_cause(found, run),
                )
            outage = replace(outage, has_failed=outage.has_failed or state.has_failed)
            if outage.expected and self.is_lasting(subject, run.now):
                outage = replace(outage, expected="")
            self._outages[subject] = outage
        elif outage is None:
            return None
        else:
            # An earlier process can leave an outage open for days, until the next window.
            is_backdated = self._is_first_update and outage.started < state.up_since < run.unix_time
            ended = state.up_since if is_backdated else max(outage.started, run.unix_time)
            outage = replace(outage, ended=ended)
            # The deletion of a namespace removes the pods before their controllers (KEP-5080).
            if not state.desired and run.unix_time - outage.started < OUTAGE_SECONDS:
                outage = replace(outage, expected="it was being deleted or scaled down")
        if recorded is None and run.unix_time - outage.started < MIN_OUTAGE_SECONDS:
            return None
        if outage.ended is None:
            self._recorded[subject] = outage
        return None if outage == recorded else outage


def _expected_cause(found: Degradation, run: Circumstances) -> str:
    if found.state.is_rolling:
        return "its own rollout"
    if found.state.is_daemonset and found.awaits_node:
        return "the restart of its DaemonSet's only node"
    return "the announced API outage" if found.follows_api_outage and run.after_api_outage else ""
