"""The action that checks the spread of replicas after the drains."""

import msgspec

from pawl.core.model.actions.action import Action

LOST_SPREAD = "lost spread "
"""The prefix of the milestone of a workload that is less spread than before."""


class Spread(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The distribution of a workload's Ready pods: how many there are, on how many nodes and in how
    many zones they run, and the `most` on one node."""

    workload: str
    pods: int
    nodes: int
    zones: int
    most: int


class CheckSpread(Action, frozen=True, kw_only=True, tag="spread-replicas"):
    """Record the workloads that are less spread than `before` the drains."""

    SECONDS = 1.0

    before: tuple[Spread, ...]
