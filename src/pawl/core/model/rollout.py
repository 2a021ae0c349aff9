"""The concurrency limits of a rollout, which changes the nodes of one pool several at a time.

The steps of a rollout do not wait for specific other nodes. Instead, each node occupies a slot from
the start of its first step until the end of its last step, and the next node starts as soon as a
slot is free.
"""

from typing import Literal

import msgspec

LimitSetting = Literal["max_unavailable", "max_surge"]


class Slot(msgspec.Struct, frozen=True, kw_only=True):
    """The concurrency limits that apply to the steps of one node in a rollout.

    Attributes:
        rollout: The rollout's name, such as "nodes/1.37.0/default". Its nodes share the slots.
        node: The name of the node. All steps with the same rollout and node share one slot.
        limit: The maximum number of nodes in progress after the ramp-up.
        workloads: Lower limits for workloads that can run on only a few nodes, including this one.
            Maps each workload to the number of those nodes that may be in progress at once.
        spare: The predicted limit from the spare capacity, if it is lower. Only estimates use it.
    """

    rollout: str
    node: str
    limit: int
    workloads: dict[str, int] = {}
    spare: int | msgspec.UnsetType = msgspec.UNSET

    def completions_needed(self, started: int) -> int:
        """Return how many nodes must be complete before another node can start, if `started` nodes
        have started so far.

        A rollout begins with one slot. Each completed node frees its slot and adds another, so
        concurrency doubles in each round (1, 2, 4, ...) until it reaches the limit.
        """
        return max(started - self.limit + 1, (started + 1) // 2)


class StagingLimit(msgspec.Struct, frozen=True, kw_only=True):
    """The number of staging steps that may run at once on the hosts that `hosts` describes."""

    hosts: str
    limit: int


DEFAULT_STAGING = StagingLimit(hosts="other hosts", limit=2)
"""Lets one host receive its files while another verifies them."""
ETCD_STAGING = StagingLimit(hosts="etcd hosts", limit=1)
"""Unpacking competes with etcd for CPU time and the disk, so it must not slow down a quorum."""


class PoolConcurrency(msgspec.Struct, frozen=True, kw_only=True):
    """The concurrency limit of one pool and its origin, as the plan shows it.

    Attributes:
        size: The number of nodes in the pool.
        setting: The setting that determines the limit.
        value: The value of that setting, such as "10%" or "2".
        limit: The resulting maximum number of nodes in progress.
        zones: The topology zones in rollout order, if any. "" is the nodes without a zone label.
    """

    pool: str
    size: int
    setting: LimitSetting
    value: str
    limit: int
    zones: tuple[str, ...] = ()
