"""Keep the most recent observations of the cluster, which all steps of a run share.

A condition that must have held for some time, such as "all other voting members were healthy in two
polls 2 seconds apart", can then use the previous step's observations instead of waiting again.
"""

from collections import deque
from collections.abc import Callable

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import StatePart

HISTORY_SIZE = 24
"""The number of recent polls of the cluster state to keep. At up to four polls per second, this
covers at least 6 s."""


class ObservationHistory:
    def __init__(self) -> None:
        self._history: deque[tuple[float, frozenset[StatePart], ClusterState]] = deque(
            maxlen=HISTORY_SIZE
        )

    def note(self, at: float, parts: frozenset[StatePart], state: ClusterState) -> None:
        """Add a poll of the cluster state to the history. `parts` are the parts of the state that
        it read, and `at` is the monotonic time in seconds."""
        self._history.append((at, parts, state))

    def satisfied_since(
        self, condition: Callable[[ClusterState], str | None], parts: frozenset[StatePart]
    ) -> float | None:
        """Return the time since which a condition has held in every poll that read the given
        `parts` of the cluster state.

        Returns None if there is no such observation, or if the condition does not hold in the
        latest.
        """
        since = None
        for at, observed_parts, state in reversed(self._history):
            if parts <= observed_parts:
                if condition(state):
                    break
                since = at
        return since
