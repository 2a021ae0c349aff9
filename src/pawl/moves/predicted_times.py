"""How long one pod's way takes, as predicted.

    a surge      |-- the successor starts --|-- handover --|-- the old pod ends --|
    an eviction  |-- the old pod ends --|-- volumes --|-- the successor starts --|

The start time is a low quartile of the times that the workload's current pods took.
"""

from __future__ import annotations

from collections.abc import Sequence

from pawl.model.settings.pace import Pace
from pawl.workloads.facts import Controller, Part, Pod
from pawl.workloads.surroundings import SURGES, Method

WATCH = 600.0
"""Longest start-to-Ready that is believed: a Ready condition that flapped later looks longer."""
DAY = 86_400.0
"""Longest time that a pod's own settings count for: they may say 292 billion years, after which no
calendar has a day for the end of the run."""


class Times(Part, frozen=True, kw_only=True):
    """One move takes `seconds` until its successor is Ready. The old pod stays for `hold` more, and
    has gone after `gone`, counted from the start."""

    seconds: float
    hold: float = 0.0
    gone: float = 0.0


def predicted(
    c: Controller, method: Method, every: Sequence[Pod], claims: int, pace: Pace
) -> Times:
    """Return how long one pod's move takes.

    `every`: the workload's pods. `claims`: volumes of one pod that move with it.
    """
    seen = _seen(every)
    # From a pod's start to Ready its images were pulled, where they had to be.
    start = seen[len(seen) // 4] if seen else _assumed(c, pace)
    up = pace.schedule + start + min(c.min_ready, DAY)
    end = _end(c, pace)
    if method in SURGES:
        hold = _hold(c, method, pace)
        return Times(seconds=up, hold=hold, gone=up + hold + end)
    down = end + claims * (pace.detach + pace.attach)
    return Times(seconds=down + up, gone=end)


def _seen(every: Sequence[Pod]) -> list[float]:
    return sorted(
        p.ready_after for p in every if p.ready_after is not None and p.ready_after <= WATCH
    )


def _assumed(c: Controller, pace: Pace) -> float:
    return pace.pull + pace.ready + min(c.shape.first_probe, DAY)


def _hold(c: Controller, method: Method, pace: Pace) -> float:
    """Return the handover time; a Deployment's own rolling update has none."""
    return pace.handover if method == "surge" and c.replicas == 1 else 0.0


def _end(c: Controller, pace: Pace) -> float:
    """Return how long a pod takes to end; at most its grace period."""
    return min(c.shape.grace, DAY, max(c.shape.pre_stop, pace.stop))
