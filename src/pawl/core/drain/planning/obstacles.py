"""Obstacles to draining a node, with their finding codes and resolutions.

The plan resolves the obstacles that it can, and any temporary change is recorded and reverted
afterward. Other blockers need manual action before the upgrade. pawl never forces an eviction after
a timeout.
"""

from __future__ import annotations

from typing import Literal

from msgspec.structs import force_setattr, replace

from pawl.core.drain.inventory.facts import FrozenStruct
from pawl.core.model.downtime import DowntimeCause
from pawl.core.model.findings import Finding, Severity, Subject

Resolution = Literal["restart", "always-allow", "operator", "retry", "wait", ""]
RESOLUTIONS: dict[Resolution, str] = {
    "restart": "a rolling restart replaces the pods without evicting them",
    "always-allow": "pawl sets unhealthyPodEvictionPolicy: AlwaysAllow during the drain",
    "operator": "the workload's operator moves the pod",
    "retry": "pawl cordons the node and retries the eviction until the operator allows it",
    "wait": "pawl waits for the pod to complete",
}
"""A description of each way to resolve a problem that blocks a drain, in order of preference."""

CODES: dict[str, str] = {
    "W101": "a PodDisruptionBudget never allows an eviction",
    "W102": "several PodDisruptionBudgets select one pod",
    "W103": "unhealthy pods exhaust a PodDisruptionBudget",
    "W104": "a pod cannot be scheduled on any remaining node",
    "W105": "a pod has no controller",
    "W106": "a pod stores data on its node",
    "W107": "a PersistentVolumeClaim does not exist",
    "W108": "an eviction would count as a Job failure",
    "W109": "a fail-closed webhook has no redundant backend",
    "W110": "a finalizer delays the deletion of a pod",
    "W111": "a pod opts out of eviction",
    "W112": "a grace period exceeds the eviction timeout",
    "W113": "an eviction causes downtime",
    "W114": "an operator must switch over a primary",
    "W115": "a webhook can deny evictions",
    "W116": "a dependency annotation refers to an unknown object",
    "W117": "a workload is already degraded",
    "W118": "a Job has no deadline",
    "W119": "a workload has no readiness probe",
    "W120": "a workload uses a custom scheduler",
    "W121": "a pod is down until its node is upgraded",
    "W122": "a broken StatefulSet pod keeps later pods from restarting",
    "W123": "a requested move method cannot be used",
    "W124": "a restarted pod may be Ready only as the leader",
}
"""The title of each finding code that `pawl check workloads` reports. The codes are described in
docs/reference/findings.md."""
DEGRADED_REMEDY = "Fix the workload, or leave it as it is: the run does not wait for these pods."
RETRY_REMEDY = (
    "No action is needed. If the operator does not allow the eviction within "
    "policy.timeouts.eviction, the run pauses and names the PDB."
)


class Obstacle(FrozenStruct, frozen=True, kw_only=True):
    """A problem that blocks or affects the drain of a workload.

    Attributes:
        about: The pod, PDB, volume or webhook concerned, if any.
        subject: Its displayed name. Defaults to the workload.
        blocks_forever: Whether the problem would block `kubectl drain` forever.
        resolution: How the plan resolves the problem, or "" if it does not.
        nodes: The nodes whose drains cause the problem.
        downtime: The cause of the downtime that the plan announces for the problem, if any.
    """

    code: str
    about: Subject = Subject()
    subject: str = ""
    message: str
    remedy: str
    workload: str = ""
    blocks_forever: bool = False
    resolution: Resolution = ""
    severity: Severity = Severity.BLOCKER
    uid: str = ""
    nodes: tuple[str, ...] = ()
    downtime: DowntimeCause | None = None

    def __post_init__(self) -> None:
        if not self.subject:
            force_setattr(self, "subject", str(self.about) or self.workload)

    def finding(self) -> Finding:
        """Convert this drain problem to a finding that the upgrade plan reports."""
        resolution = (
            f" The plan resolves it: {RESOLUTIONS[self.resolution]}." if self.resolution else ""
        )
        return Finding(
            code=f"PAWL-{self.code}",
            severity=self.severity,
            subject=self.subject,
            message=self.message + resolution,
            remedy=self.remedy or "No action is required.",
            uid=self.uid,
            about=replace(self.about, part=self.workload),
        )


def obstacle_sort_key(o: Obstacle) -> tuple[object, ...]:
    return (o.severity.rank, not o.blocks_forever, o.code, o.subject, o.message)
