"""The results of the pod network check, and the rules that compare them with the baseline."""

from collections.abc import Iterable, Sequence
from typing import Literal

import msgspec

from pawl.core.model.actions import (
    InstallAddOn,
    MaintainNode,
    ReplaceMachine,
    UpgradeAddOns,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action

NAME = "pod network"
TEST_EFFECT = "test-network"

NetworkPath = Literal["start", "pod", "service", "dns"]
PATH_NAMES: dict[NetworkPath, str] = {
    "start": "pod startup",
    "pod": "pod-to-pod traffic across nodes",
    "service": "Service traffic",
    "dns": "DNS resolution",
}


class NodeResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one test pod. A path that neither passed nor failed was not tested.

    Attributes:
        failed: The cause of each failure, such as "no answer from the Service at 10.96.0.10:53".
        not_run: Why the test could not run, or "".
        pool: The node's pool. It is set only in the baseline.
    """

    node: str
    passed: tuple[NetworkPath, ...] = ()
    failed: dict[NetworkPath, str] = {}
    not_run: str = ""
    pool: str = ""


def needs_check(actions: Iterable[Action]) -> bool:
    """Return whether any of the actions changes an add-on or puts a node into service."""
    return any(
        isinstance(a, InstallAddOn | UpgradeAddOns)
        or (isinstance(a, UpgradeNode | MaintainNode | ReplaceMachine) and a.node)
        for a in actions
    )


def expected_paths(baseline: Sequence[NodeResult], node: str) -> set[NetworkPath]:
    """Return the paths that must work from a node: those that passed on any node at the baseline,
    except those that were already failing on this node."""
    broken = {path for result in baseline if result.node == node for path in result.failed}
    return set() if "start" in broken else {p for r in baseline for p in r.passed} - broken


def was_testable(baseline: Sequence[NodeResult], node: str, pool: str) -> bool:
    """Return whether the test could run on a node at the baseline. A node that was not tested then
    is compared with its pool, or else with all nodes."""
    peers = [r for r in baseline if r.node == node] or [r for r in baseline if r.pool == pool]
    return any(not r.not_run for r in peers or baseline)
