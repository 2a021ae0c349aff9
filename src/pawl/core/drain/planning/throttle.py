"""Limits the number of pods that start concurrently during drains.

The limit is between 1 and the plan's maximum. It is halved when the API server throttles requests,
half of a batch of pods starts slowly, or a dependency is short of CPU. It doubles after a batch
with few slow pods. A batch has as many pods as the current limit.

Separate limits apply to the reconnecting clients of each dependency.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from pawl.core.model.kube.facts import FrozenStruct
from pawl.core.model.plural import counted

SLOW_START_RATIO = 2.0
"""The ratio of a pod's actual to predicted startup time above which the start is slow."""
BACKOFF_INTERVAL_SECONDS = 5.0
"""The minimum seconds between two reductions of the limit on concurrent pod starts, because one
cause often produces several signs of overload."""
BACKOFF_SHARE, RECOVERY_SHARE = 0.5, 0.25
"""The share of slow starts in a batch at which the limit is halved, and up to which it doubles. A
few slow starts are normal, for example on nodes that must pull the image."""
MIN_BATCH = 6
"""The fewest pod starts from which a share is calculated."""


class PodStart(FrozenStruct, frozen=True, kw_only=True):
    """A replacement pod that is starting.

    Attributes:
        since: The time at which the latest move of this workload began. A move finishes only when
            the whole workload is Ready again, so it also waits for the pods of later moves.
        expected: The predicted seconds until the pod is Ready, or 0 if unknown.
        needs: The slots that the pod occupies, for its dependencies.
    """

    workload: str
    since: float
    expected: float = 0.0
    needs: tuple[str, ...] = ()
    is_operator: bool = False


class Throttle:
    """The limit on concurrent pod starts, shared by all drains of a run.

    `cap` is the maximum.
    """

    def __init__(self, cap: int) -> None:
        self.cap = max(1, cap)
        self.allowed = float(self.cap)
        self.starting: dict[str, PodStart] = {}
        self.peak = 0
        self.why = ""
        """Why the limit on concurrent pod starts is currently below its maximum, or "" if it is
        not."""
        self._finished = self._slow = 0
        self._reduced_at = float("-inf")

    def start_blocker(
        self,
        workload: str,
        max_concurrent: int,
        slots: Mapping[str, int],
        dependency_problem: str | None = None,
    ) -> str | None:
        """Return why no pod of the workload may start now, or None if one may.

        Args:
            workload: The workload's key.
            max_concurrent: The number of its pods that may start concurrently.
            slots: The slots that the pod would occupy, each with its limit.
            dependency_problem: A problem with one of its dependencies, which blocks the start if
                set.
        """
        if dependency_problem:
            return dependency_problem
        running = self.starting.values()
        if sum(f.workload == workload for f in running) >= max_concurrent:
            return f"{workload} has reached its limit of concurrent moves ({max_concurrent})"
        if len(self.starting) >= int(self.allowed):
            cause = self.why or "the limit of `policy.pace.max_starts_ratio`"
            return f"{counted(len(self.starting), 'pod', 'are')} already starting ({cause})"
        used = Counter(n for f in running for n in f.needs)
        exhausted = next((n for n, limit in slots.items() if used[n] >= limit), "")
        return (
            f"the limit on concurrent {exhausted} is reached ({used[exhausted]})"
            if exhausted
            else None
        )

    def begin(self, key: str, start: PodStart) -> None:
        """Record the start of a pod move, with the pod's UID as `key`.

        Repeating the call for the same pod, as happens after a crash, has no effect.
        """
        if key in self.starting:
            return
        for other_key, other in self.starting.items():
            if other.workload == start.workload:
                self.starting[other_key] = replace(other, since=start.since)
        self.starting[key] = start
        self.peak = max(self.peak, len(self.starting))

    def finish(self, key: str, now: float) -> PodStart | None:
        """Record that a pod's move has finished, and adjust the limit on concurrent pod starts.
        Return the move, or None if it was not in progress."""
        start = self.starting.pop(key, None)
        if start is None:
            return None
        if start.since < self._reduced_at:
            return start  # This pod does not show whether the lower limit has helped.
        self._finished += 1
        self._slow += 0 < SLOW_START_RATIO * start.expected < now - start.since
        batch = max(MIN_BATCH, int(self.allowed))
        if self._slow >= BACKOFF_SHARE * batch:
            self.slow_down(f"{self._slow} of the last {self._finished} pods started slowly", now)
        elif self._finished >= batch:
            if self._slow <= RECOVERY_SHARE * batch:
                self.allowed = min(float(self.cap), 2 * self.allowed)
                self.why = self.why if self.allowed < self.cap else ""
            self._finished = self._slow = 0
        return start

    def forget(self, keys: Iterable[str]) -> None:
        """Stop counting these pod moves against the limit on concurrent pod starts, without
        adjusting the limit itself."""
        for key in keys:
            self.starting.pop(key, None)

    def slow_down(self, why: str, now: float) -> None:
        """Halve the number of pods that may start at once, because the cluster is under strain."""
        self._finished = self._slow = 0
        if now - self._reduced_at >= BACKOFF_INTERVAL_SECONDS:
            self._reduced_at = now
            self.allowed = max(1.0, self.allowed / 2)
            self.why = why
