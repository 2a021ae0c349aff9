"""Rate limits for relocating pods, backoff triggers, and default durations for estimates.

The same struct is used for `policy.pace` in pawl.yaml and is embedded in each plan. The plan and
its run therefore use the same values, and the plan digest covers them.
"""

from __future__ import annotations

import math
from typing import Annotated

import msgspec
from msgspec import Meta

from pawl.core.model.settings.section import Duration

Share = Annotated[float, Meta(ge=0, le=1)]
AtLeastOne = Annotated[int, Meta(ge=1, le=100_000)]
Time = Annotated[Duration, Meta(ge=0, le=86_400)]
Pause = Annotated[Duration, Meta(ge=0.1, le=86_400)]


class Pace(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Rate limits for relocating pods. They are stored in each plan, so a change requires a new
    plan.

    The default limits follow common practice (see docs/workloads.md). Estimated durations are used
    only if pawl cannot measure them from the cluster's pods.
    """

    starts_share: Share = 0.05
    """Maximum concurrent pod starts, as a fraction of all pods that the plan relocates."""
    min_starts: AtLeastOne = 2
    """Number of concurrent pod starts that is always allowed, regardless of `starts_share`."""
    provider_share: Share = 0.25
    """Fraction of a backing service's client pods that may reconnect at the same time. At least one
    is always allowed."""
    pulls: AtLeastOne = 10
    """Maximum concurrent image pulls from one registry."""
    settle: Time = 10.0
    """Time that a workload must stay Ready before pawl relocates the workloads that depend on
    it."""
    handover: Time = 2.0
    """For a single-replica workload, time that the replacement pod must be Ready before the old
    pod is removed. kube-proxy picks up the new endpoint at its next sync, which happens at most
    once per second (iptables.minSyncPeriod)."""
    slow_start_ratio: Annotated[float, Meta(ge=1)] = 2.0
    """If a pod takes this many times longer than usual to start, pawl assumes that the cluster is
    overloaded and halves the number of concurrent starts. API server throttling has the same
    effect."""
    busy_cpu_share: Share = 0.8
    """If a backing service uses more than this fraction of its CPU limit, pawl halves the number of
    concurrent pod starts."""
    backoff_interval: Time = 5.0
    """Minimum time between two reductions of concurrent pod starts, because one cause often
    produces several signals."""
    recover_after: AtLeastOne = 3
    """Number of batches without a backoff after which pawl allows one more concurrent pod start, up
    to the maximum."""
    retry_delay: Pause = 1.0
    """Minimum time before a rejected eviction is retried. Each delay is random, up to three
    times the previous one, so that retries are spread out. `kubectl drain` uses 5 s."""
    max_retry_delay: Pause = 30.0
    """Maximum time before a rejected eviction is retried."""
    unschedulable_timeout: Time = 60.0
    """Time that a replacement pod may remain unschedulable before the run pauses."""
    last_ready_timeout: Time = 60.0
    """Minimum time that pawl waits for the last replacement pods after a node is drained.
    Otherwise the drain timeout (`policy.timeouts.eviction`) applies."""
    schedule: Time = 1.0
    """Estimated seconds to schedule a pod."""
    pull: Time = 5.0
    """Estimated seconds to pull one image."""
    ready: Time = 10.0
    """Estimated seconds from pod start to Ready, if no existing pod of the workload provides a
    measurement."""
    stop: Time = 5.0
    """Estimated seconds for a pod to terminate, capped at its grace period."""
    detach: Time = 10.0
    """Estimated seconds to detach a volume from its node."""
    attach: Time = 15.0
    """Estimated seconds to attach a volume to the new node."""
    boot: Time = 60.0
    """Estimated seconds for a new machine to become a Ready node."""
    machine_removal: Time = 15.0
    """Estimated seconds to delete an old machine after its last pod is relocated."""

    def starts(self, pods: int) -> int:
        """Return the maximum concurrent pod starts for a plan that relocates `pods` pods."""
        return max(self.min_starts, math.floor(self.starts_share * pods))

    def clients(self, pods: int) -> int:
        """Return how many of a backing service's `pods` clients may reconnect at the same time."""
        return max(1, math.floor(self.provider_share * pods))
