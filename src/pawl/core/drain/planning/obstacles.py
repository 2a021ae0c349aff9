"""Obstacles to draining a node, with their resolutions.

The plan resolves the obstacles that it can, and any temporary change is recorded and reverted
afterward. Other blockers need manual action before the upgrade. pawl never forces an eviction after
a timeout.
"""

from typing import Literal

from msgspec.structs import force_setattr, replace

from pawl.core.model.downtime import DowntimeCause
from pawl.core.model.findings import Code, Finding, Severity, Subject

Resolution = Literal["restart", "always-allow", "operator", "retry", "wait", ""]
RESOLUTIONS: dict[Resolution, str] = {
    "restart": "a rolling restart replaces the pods without evicting them",
    "always-allow": "pawl sets unhealthyPodEvictionPolicy: AlwaysAllow during the drain",
    "operator": "the workload's operator moves the pod",
    "retry": "pawl cordons the node and retries the eviction until the operator allows it",
    "wait": "pawl waits for the pod to complete",
}
"""A description of each way to resolve a problem that blocks a drain, in order of preference."""

DEGRADED_REMEDY = "Fix the workload, or leave it as it is: the run does not wait for these pods."
_FROM_CATALOG = "See docs/reference/findings.md."
"""The default remedy, which `Obstacle` replaces with the one in the catalog."""
BY_OPERATOR = ("operator", "retry")
"""The resolutions that depend on an operator's reaction to the drain, which pawl cannot test."""
OPERATOR_REMEDY = (
    "pawl cannot test that in advance, so check that the operator is healthy. The run pauses if "
    "the pod has not moved after policy.timeouts.eviction."
)


class Obstacle(Finding, frozen=True, kw_only=True):
    """A problem that blocks or affects the drain of a workload.

    Attributes:
        about: The pod, PDB, volume or webhook concerned. Defaults to the workload.
        subject: Its displayed name. Defaults to the workload.
        severity: Defaults to the severity in the catalog, which is also its upper limit. It is
            info if the plan resolves the problem and leaves no remedy to the operator.
        blocks_forever: Whether the problem would block `kubectl drain` forever.
        resolution: How the plan resolves the problem, or "" if it does not. Its description is
            added to the remedy.
        nodes: The nodes whose drains cause the problem.
        downtime: The cause of the downtime that the plan announces for the problem, if any.
    """

    subject: str = ""
    remedy: str = _FROM_CATALOG
    workload: str = ""
    blocks_forever: bool = False
    resolution: Resolution = ""
    severity: Severity = Severity.BLOCKER
    nodes: tuple[str, ...] = ()
    downtime: DowntimeCause | None = None

    def __post_init__(self) -> None:
        if isinstance(self.code, Code):  # A copy has a plain string, and is already complete.
            if self.severity.rank < self.code.severity.rank:
                force_setattr(self, "severity", self.code.severity)
            if self.remedy == _FROM_CATALOG:
                force_setattr(self, "remedy", self.code.remedy)
        if not self.subject:
            force_setattr(self, "subject", str(self.about) or self.workload)
        about = self.about if str(self.about) else Subject.of_workload(self.workload)
        force_setattr(self, "about", replace(about, part=self.workload))
        remedy = self.remedy or "No action is required."
        if self.resolution in BY_OPERATOR:
            remedy = f"During the drain, {RESOLUTIONS[self.resolution]}. {OPERATOR_REMEDY}"
        elif self.resolution:
            if not (self.remedy or self.downtime):
                force_setattr(self, "severity", Severity.INFO)
            prefix = f"The plan resolves it: {RESOLUTIONS[self.resolution]}. "
            remedy = prefix + remedy.removeprefix(prefix)  # `replace` calls this method again.
        force_setattr(self, "remedy", remedy)
        super().__post_init__()


def obstacle_sort_key(o: Obstacle) -> tuple[object, ...]:
    return (o.severity.rank, not o.blocks_forever, o.code, o.subject, o.message)
