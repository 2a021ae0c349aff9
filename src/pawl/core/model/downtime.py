"""The application downtime that a plan announces."""

from typing import Literal

import msgspec

DowntimeCause = Literal[
    "eviction", "node-bound", "switchover", "leader-election", "kubelet", "add-on", "controller"
]


class AnnouncedDowntime(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A workload that is expected to be unavailable during a drain or an add-on's upgrade.

    A drain's announcement applies to any node that runs the workload at the time, because
    pods move between planning and running, and a run can move a pod more than once.

    Attributes:
        workload: The pods' top-level owner as "namespace/Kind/name", or a Service that selects only
            one of that owner's pods.
        cause: "eviction" if its last Ready pod stops before a replacement is Ready, "node-bound"
            if that pod must wait for its own node, or "switchover" if an operator replaces a
            primary, which interrupts writes although other pods stay Ready. "leader-election"
            permits the eviction of a leader whose rolling restart stalls. "kubelet" if its node is
            upgraded without a drain, because a new kubelet can restart pods or mark them unready.
            "add-on" if a new version of its add-on stops all its pods before it starts one.
            "controller" if an older controller manager replaces its only pod.
        seconds: The predicted duration of one outage.
        nodes: The drained nodes that ran the affected pods when the plan was made.
        services: The Services that select the workload, as "namespace/Service/name".
        dependents: The workloads that are known to depend on it, directly or indirectly.
        add_on: The add-on that it belongs to, if that is the cause.
    """

    workload: str
    cause: DowntimeCause
    seconds: float
    nodes: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    dependents: tuple[str, ...] = ()
    add_on: str | msgspec.UnsetType = msgspec.UNSET

    @property
    def occasion(self) -> str:
        """When the outage occurs, as the end of a sentence."""
        return "per version change" if self.add_on or self.cause == "controller" else "per drain"

    @property
    def is_predicted(self) -> bool:
        """Return whether the outage is likely, rather than only possible."""
        return self.cause not in ("leader-election", "kubelet")

    def covers(self, subject: str) -> bool:
        """Return whether this explains an outage of a workload or Service (namespace/Kind/name)."""
        return subject in (self.workload, *self.services, *self.dependents)
