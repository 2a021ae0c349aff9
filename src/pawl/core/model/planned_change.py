"""The temporary changes that a plan allows while a workload's pods are moved."""

from typing import Literal

import msgspec


class PlannedChange(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A temporary change to a workload such as "shop/Deployment/web", which pawl reverts after the
    workload's pods have moved to other nodes.

    "always-allow" lets the workload's PDB allow the eviction of unhealthy pods.
    """

    kind: Literal["always-allow"]
    workload: str
