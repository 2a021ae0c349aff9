"""Rate limits for relocating pods.

The same struct is used for `policy.pace` in pawl.yaml and is embedded in each plan. The plan and
its run therefore use the same values, and the plan digest covers them.
"""

import math
from typing import Annotated

import msgspec
from msgspec import Meta

from pawl.core.model.settings.section import Duration

MIN_STARTS = 2
"""Number of concurrent pod starts that is always allowed, regardless of `max_starts_ratio`."""
MAX_RECONNECT_RATIO = 0.25
"""Fraction of a backing service's client pods that may reconnect at the same time."""
Ratio = Annotated[float, Meta(ge=0, le=1)]
Time = Annotated[Duration, Meta(ge=0, le=86_400)]


class Pace(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Rate limits for relocating pods. The limits are stored in each plan, so changing them
    requires a new plan.

    The default limits follow common practice (see docs/explanation/drains.md).
    """

    max_starts_ratio: Ratio = 0.05
    """Maximum concurrent pod starts, as a fraction of all pods that the plan relocates."""
    settle: Time = 10.0
    """Time that a workload must stay Ready before pawl relocates the workloads that depend on
    it."""
    unschedulable_timeout: Time = 60.0
    """Time that a replacement pod may remain unschedulable, or a rolling restart may keep failing,
    before the run pauses. An evicted pod that waits for its own node to return is exempt."""

    def starts(self, pods: int) -> int:
        """Return the maximum concurrent pod starts for a plan that relocates `pods` pods."""
        return max(MIN_STARTS, math.floor(self.max_starts_ratio * pods))

    def clients(self, pods: int) -> int:
        """Return how many client pods of a backing service, such as a database, may reconnect at
        the same time. `pods` is the total number of client pods."""
        return max(1, math.floor(MAX_RECONNECT_RATIO * pods))
