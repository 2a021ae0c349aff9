"""A pod, as the Kubernetes port and its watches return it."""

import msgspec

CRASH_LOOP_SECONDS = 600.0
"""The seconds that a container must run before the kubelet resets its restart backoff
(https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy)."""


class Pod(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a pod that a drain needs.

    `owner` is the "Kind/name" of the controller, or "" for an unmanaged pod. `workload` is its
    top-level owner, as "namespace/Kind/name".
    """

    namespace: str
    name: str
    uid: str
    node: str
    owner: str = ""
    mirror: bool = False
    ready: bool = False
    ready_since: float | None = None
    """The Unix time at which a Ready pod last became Ready, by its node's clock, if it is known."""
    pending: bool = False
    """Whether some containers have not started yet, for example because an image is missing."""
    terminating: bool = False
    finished: bool = False
    grace_seconds: float = 30.0
    priority: int = 0
    workload: str = ""
    primary: bool = False
    """Whether the pod is labeled as a database primary."""
    finalizers: tuple[str, ...] = ()
    kept: str = ""
    """The annotation with which the pod opts out of eviction, or ""."""
    tolerates_cordon: bool = False
    """Whether the pod tolerates a cordon, as the operators of many network plugins do. The
    scheduler may then place its replacement on the same node."""
    cpu: int = 0
    """The CPU request in millicores, as the scheduler computes it."""
    memory: int = 0
    """The memory request in bytes."""
    runs_to_completion: bool = False
    """Whether the pod is meant to exit, like the pod of a Job."""
    restarts: int = 0
    crashing: bool = False
    """Whether a container is in CrashLoopBackOff."""
    crashed_at: float | None = None
    """The Unix time at which a restarted container last exited within `CRASH_LOOP_SECONDS`."""

    @property
    def stays_on_node(self) -> bool:
        """Return whether a drain skips the pod: it is a static, DaemonSet or terminated pod."""
        return self.mirror or self.finished or self.owner.startswith("DaemonSet/")
