"""The fleet scheduler: decide which clusters may start upgrading, and why the others must wait.

Like `pawl.core.decision.decide`, the scheduler is a pure function. It evaluates all clusters at
once and guarantees the following:

- The active runs in a wave never exceed its concurrency limit, including resumed runs.
- A run starts only if it is predicted to fit into the cluster's maintenance windows.
- A wave starts only after the previous wave has completed and soaked without promotion blockers.
- A failed cluster blocks its own wave and the waves that follow it, but no others.
- A cluster that fleet.yaml skips neither starts nor blocks other clusters.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from pawl.core.model.durations import format_duration
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.settings.fleet import Wave
from pawl.core.model.settings.schedule import Schedule
from pawl.core.model.version import Version
from pawl.core.scheduling import scheduling


class RolloutMember(msgspec.Struct, frozen=True, kw_only=True):
    """The scheduler's view of one cluster in a fleet rollout.

    Attributes:
        name: The name of the cluster.
        wave: The name of the cluster's wave.
        seconds: The predicted duration of the run.
        schedule: The maintenance windows and freezes of the cluster and the fleet.
        estimated: Whether the duration is estimated from other clusters instead of a plan.
        is_canary: Whether this is a canary cluster, for which the rest of its wave waits.
        started_at: Unix time when the run started, or None.
        completed_at: Unix time when the run completed, or None.
        predicted_end: The predicted end of a run that is waiting for its next window, otherwise 0.
        unfinished: Whether the run has started and not ended, so that it can be resumed at any
            time.
        failed: The reason why the run stopped, or "".
        is_paused: Whether the run stopped because it was paused.
        promotion_blocker: The measured problems that block promotion to the next wave, or "".
        required_action: The operator action that is required before the run can start, or "".
        skipped: The reason why fleet.yaml skips the cluster, or "".
        target_versions: The target version of each component.
        source_versions: The version of each component before the upgrade.
        previous_run: The state after the previous run, as long as the next plan is unapproved.
    """

    name: str
    wave: str
    seconds: float
    schedule: Schedule
    estimated: bool = False
    is_canary: bool = False
    started_at: float | None = None
    completed_at: float | None = None
    predicted_end: float = 0.0
    unfinished: bool = False
    failed: str = ""
    is_paused: bool = False
    promotion_blocker: str = ""
    is_backing_off: bool = False
    required_action: str = ""
    skipped: str = ""
    target_versions: dict[str, str] = {}
    source_versions: dict[str, str] = {}
    previous_run: RolloutMember | None = None

    @property
    def is_active(self) -> bool:
        return self.started_at is not None and self.completed_at is None and not self.failed

    @property
    def stopped_phrase(self) -> str:
        """Return the words that describe the cluster's stopped run in a message."""
        return "is paused" if self.is_paused else "has stopped"


class StartNow(msgspec.Struct, frozen=True, tag="start"):
    """The scheduler's decision that a cluster's upgrade may start now."""

    why: str = "Ready to start."


class Wait(msgspec.Struct, frozen=True, tag="wait"):
    """The scheduler's decision that a cluster must wait.

    `until` is the Unix time at which to decide again, or None if the wait depends on other clusters
    or on an operator.
    """

    why: str
    until: float | None = None
    needs_operator: bool = False
    """Whether the cluster itself lacks a plan, an approval or a valid configuration."""


StartDecision = StartNow | Wait
MAX_CANARY_WAIT = 8 * 86_400.0
"""The longest time in seconds that a wave waits for a canary cluster's maintenance window. This
covers a weekly window."""


def decide(
    waves: Sequence[Wave], members: Sequence[RolloutMember], now: float
) -> dict[str, StartDecision]:
    """Return the decision to start or wait for each cluster that has not started, by cluster
    name."""
    decisions: dict[str, StartDecision] = {
        m.name: Wait(m.skipped) for m in members if m.skipped and m.started_at is None
    }
    active = [m for m in members if m.is_active]
    members = [m for m in members if not m.skipped]
    by_wave = {w.name: [m.previous_run or m for m in members if m.wave == w.name] for w in waves}
    for index, wave in enumerate(waves):
        waiting = [m for m in members if m.wave == wave.name and m.started_at is None]
        if not waiting:
            continue
        previous_wave = _predecessor(wave, waves[:index], by_wave)
        wave_blocker = _previous_wave_blocker(
            previous_wave, by_wave, now
        ) or _failure_limit_blocker(wave, by_wave[wave.name])
        verified = (
            {}
            if wave_blocker or previous_wave is None
            else _verified_releases(by_wave[previous_wave.name])
        )
        canaries = [
            m for m in members if m.wave == wave.name and m.is_canary and m.completed_at is None
        ]
        stopped = [m for m in members if m.wave == wave.name and m.failed and m.unfinished]
        occupying = [m.name for m in (*active, *stopped) if m.wave == wave.name]
        for member in sorted(waiting, key=lambda m: not m.is_canary):
            decision = wave_blocker or _version_blocker(member, verified)
            decision = (
                decision or _canary_blocker(member, canaries) or _cluster_blocker(member, now)
            )
            if decision is None and len(occupying) >= wave.max_concurrent:
                decision = _wait_for_capacity(wave, occupying, stopped)
            elif decision is None:
                occupying.append(member.name)
            decisions[member.name] = decision or StartNow()
    return decisions


def _wait_for_capacity(
    wave: Wave, occupying: Sequence[str], stopped: Sequence[RolloutMember]
) -> Wait:
    """Return the decision to wait because a wave has reached its concurrency limit.

    A run that stopped partway still counts toward the limit, because `pawl run` bypasses the
    scheduler.
    """
    limit = f"{counted(wave.max_concurrent, 'cluster')} of {wave.name}"
    why = f"At most {limit} may be upgraded at once; in progress: {abbreviate(occupying)}."
    if stopped:
        why += (
            f" {stopped[0].name} {stopped[0].stopped_phrase}, and counts toward this limit until "
            "its run is completed or aborted."
        )
    return Wait(why)


def _predecessor(
    wave: Wave, earlier: Sequence[Wave], by_wave: Mapping[str, Sequence[RolloutMember]]
) -> Wave | None:
    """Return the wave that must complete before this wave starts, skipping waves without
    clusters."""
    name = wave.after or (earlier[-1].name if earlier else "")
    index = next((i for i, w in enumerate(earlier) if w.name == name), None)
    if index is None or by_wave[name]:
        return None if index is None else earlier[index]
    return _predecessor(earlier[index], earlier[:index], by_wave)


def _previous_wave_blocker(
    previous_wave: Wave | None, by_wave: Mapping[str, Sequence[RolloutMember]], now: float
) -> Wait | None:
    """Return a decision to delay a cluster's upgrade unless the previous wave has completed and
    passed its soak period without problems that block later waves."""
    if previous_wave is None:
        return None
    name, members = previous_wave.name, by_wave[previous_wave.name]
    failed = [m for m in members if m.failed]
    if len(failed) > previous_wave.max_failures:
        return Wait(f"{failed[0].name} of {name} {failed[0].stopped_phrase}: {failed[0].failed}")
    pending = [m for m in members if m.completed_at is None and not m.failed]
    if pending:
        message = (
            f"Waiting for {counted(len(pending), 'cluster')} of {name}, {pending[0].name} first."
        )
        return Wait(f"{message} {pending[0].required_action}".rstrip())
    if blocked := next((m for m in members if m.promotion_blocker), None):
        return Wait(f"{blocked.name} of {name} blocks promotion: {blocked.promotion_blocker}")
    completion_times = [m.completed_at for m in members if m.completed_at is not None]
    if not completion_times:  # Tolerated failures do not validate the upgrade.
        stopped = f"{failed[0].name} {failed[0].stopped_phrase}: {failed[0].failed}"
        return Wait(f"No cluster of {name} has completed the upgrade; {stopped}")
    soak_end = max(completion_times) + previous_wave.soak
    if now < soak_end:
        return Wait(f"{name} is soaking for another {format_duration(soak_end - now)}.", soak_end)
    return None


def _verified_releases(clusters: Sequence[RolloutMember]) -> dict[tuple[str, str], RolloutMember]:
    """Map each (component, version) on the successfully upgraded clusters to one cluster that runs
    it."""
    done = [m for m in clusters if m.completed_at is not None]
    return {
        release: m for m in done for release in {**m.source_versions, **m.target_versions}.items()
    }


def _version_blocker(
    member: RolloutMember, verified: Mapping[tuple[str, str], RolloutMember]
) -> Wait | None:
    """Return a decision to delay a cluster's upgrade if it targets a newer version than the
    clusters earlier in the rollout run.

    This happens when the last upgrade of those clusters was part of an earlier rollout.
    """
    for (product, verified_version), other in verified.items():
        target = member.target_versions.get(product, verified_version)
        if target != verified_version and Version.parse(verified_version) < Version.parse(target):
            return Wait(
                f"{other.name} of {other.wave} runs {product} {verified_version}, but this plan "
                f"targets {target}. Upgrade that cluster first."
            )
    return None


def _failure_limit_blocker(wave: Wave, members: Sequence[RolloutMember]) -> Wait | None:
    """Return a decision to wait if more clusters in the wave have failed than the wave
    tolerates."""
    failed = [m for m in members if m.failed]
    if len(failed) <= wave.max_failures:
        return None
    first = failed[0]
    return Wait(f"{first.name} {first.stopped_phrase} and blocks {wave.name}: {first.failed}")


def _canary_blocker(member: RolloutMember, canaries: Sequence[RolloutMember]) -> Wait | None:
    """Return a decision to wait if a canary cluster in the same wave must be upgraded first."""
    pending = (
        m
        for m in canaries
        if not m.previous_run or _version_blocker(member, _verified_releases([m.previous_run]))
    )
    if member.is_canary or (first := next(pending, None)) is None:
        return None
    why = f"{first.name} is a canary for this wave and must be upgraded first."
    return Wait(f"{why} {first.required_action}".rstrip())


def is_canary_candidate(member: RolloutMember, others: Sequence[RolloutMember], now: float) -> bool:
    """Return whether a cluster can be a canary for its wave.

    The cluster must not have failed, must be able to start within `MAX_CANARY_WAIT` seconds of
    approval, and must not have completed an upgrade to older versions than the other clusters
    target.
    """
    if member.started_at is None:
        blocker = _cluster_blocker(msgspec.structs.replace(member, required_action=""), now)
        return blocker is None or (
            blocker.until is not None and blocker.until <= now + MAX_CANARY_WAIT
        )
    verified = _verified_releases([member])
    return not member.failed and not any(
        _version_blocker(m, verified) for m in others if m.started_at is None
    )


def _cluster_blocker(member: RolloutMember, now: float) -> Wait | None:
    """Return a decision to delay a cluster's upgrade if it needs operator action or must wait for a
    maintenance window."""
    if member.required_action:
        return Wait(member.required_action, needs_operator=not member.is_backing_off)
    held = scheduling.delay_for(member.schedule, member.seconds, now)
    return Wait(held.why, held.until) if held else None
