"""Predicts how long it takes to move one pod.

    surge     |-- replacement starts --|-- handover --|-- old pod terminates --|
    eviction  |-- old pod terminates --|-- volumes move --|-- replacement starts --|

The startup time is the lower quartile of the startup times of the workload's current pods.
"""

from __future__ import annotations

from collections.abc import Sequence

from pawl.model.settings.pace import Pace
from pawl.workloads.facts import Controller, Part, Pod
from pawl.workloads.surroundings import SURGES, Method

WATCH = 600.0
"""Longer startup times are ignored, because a Ready condition that flapped later inflates them."""
DAY = 86_400.0
"""The cap on durations from a pod spec. The API accepts up to 292 billion years, which would
overflow the predicted end date of the run."""


class Times(Part, frozen=True, kw_only=True):
    """The predicted durations of one pod move, in seconds.

    Attributes:
        seconds: From the start of the move until the replacement pod is Ready.
        hold: How long the old pod keeps serving after that.
        gone: From the start of the move until the old pod has terminated.
    """

    seconds: float
    hold: float = 0.0
    gone: float = 0.0


def predicted(
    c: Controller, method: Method, every: Sequence[Pod], claims: int, pace: Pace
) -> Times:
    """Predict the durations of moving one pod of a workload.

    `every` is all pods of the workload, and `claims` is the number of volumes that move with one
    pod.
    """
    observed = _seen(every)
    # An observed startup time already includes any image pulls.
    start = observed[len(observed) // 4] if observed else _assumed(c, pace)
    startup = pace.schedule + start + min(c.min_ready, DAY)
    termination = _end(c, pace)
    if method in SURGES:
        hold = _hold(c, method, pace)
        return Times(seconds=startup, hold=hold, gone=startup + hold + termination)
    before_startup = termination + claims * (pace.detach + pace.attach)
    return Times(seconds=before_startup + startup, gone=termination)


def _seen(every: Sequence[Pod]) -> list[float]:
    return sorted(
        p.ready_after for p in every if p.ready_after is not None and p.ready_after <= WATCH
    )


def _assumed(c: Controller, pace: Pace) -> float:
    return pace.pull + pace.ready + min(c.shape.first_probe, DAY)


def _hold(c: Controller, method: Method, pace: Pace) -> float:
    """Return the handover time, which applies only to the surge of a single-replica workload."""
    return pace.handover if method == "surge" and c.replicas == 1 else 0.0


def _end(c: Controller, pace: Pace) -> float:
    """Return the seconds that a pod takes to terminate, at most its grace period."""
    return min(c.shape.grace, DAY, max(c.shape.pre_stop, pace.stop))
