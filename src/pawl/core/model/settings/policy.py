"""The `policy` and `backup` sections of pawl.yaml: approvals, limits, timeouts and snapshots."""

from typing import Annotated, Literal

from msgspec import Meta, field

from pawl.core.model.rollout import LimitSetting
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.schedule import Freeze, Schedule, Window
from pawl.core.model.settings.section import (
    Duration,
    LocalFile,
    LocalPath,
    NodeCount,
    Seconds,
    Section,
)


class BackupConfig(Section, frozen=True, kw_only=True):
    """Storage of etcd snapshots. A backup directory is required for every plan that changes etcd or
    finalizes a minor version, because those plans take a snapshot."""

    directory: LocalPath = ""
    """Local directory in which pawl stores etcd snapshots."""
    keep: Annotated[int, Meta(ge=1)] = 10
    """Number of most recent snapshots to keep for this cluster. pawl never deletes other clusters'
    snapshots or a snapshot that a run may still need."""


class SoakConfig(Section, frozen=True, kw_only=True):
    """Soak times: how long pawl monitors the cluster before a run continues."""

    etcd: Seconds = 900.0
    """Soak time before the last etcd member is upgraded, while a binary rollback is still
    possible."""
    control_plane: Seconds = 900.0
    """Total soak time for the control plane. The first half monitors the emulating API servers or
    the canary. The second half follows finalization, which is when new behavior starts."""
    node: Seconds = 300.0
    """Soak time after the canary node of a pool, after each add-on and, if metric checks are
    enabled, after the last nodes. Metric checks include a pod only once it has run for
    `metrics.warm_up`."""


class TimeoutConfig(Section, frozen=True, kw_only=True):
    """Timeouts. After a timeout, pawl treats the outcome as unknown rather than failed,
    and checks the state again."""

    read: Seconds = 15.0
    """Timeout for one request to etcd or the Kubernetes API. A host that does not accept an SSH
    connection or respond to keepalives for this long is unreachable."""
    ssh: Seconds = 60.0
    """Timeout for an SSH login or a short command on a host that is reachable but slow."""
    stop: Seconds = 120.0
    """Timeout for a component to stop. An API server without
    --shutdown-watch-termination-grace-period waits 60 s for open watches."""
    member_healthy: Seconds = 180.0
    """Timeout for an upgraded etcd member to serve requests. pawl waits half as long for
    etcd's cluster version or storage version to change."""
    apiserver_ready: Seconds = 180.0
    """Timeout for an API server's /readyz to succeed at its own address."""
    node_ready: Seconds = 300.0
    """Timeout for a node to become Ready."""
    daemonsets_ready: Seconds = 300.0
    """Timeout for the DaemonSet pods on a new machine to become Ready before workloads move there.
    A DaemonSet that is not Ready on any other node is ignored. The same timeout limits how long an
    add-on rollout may stall without creating a new pod, and how long a drain waits for a node's
    labels and devices. 0 disables the DaemonSet check."""
    eviction: Seconds = 900.0
    """A drain times out if no pod leaves the node for this long. The timeout does not apply while
    pawl waits only for Jobs to complete. It also limits the waits for image pulls and for
    replicated storage before a drain."""
    service_load_balancers: Seconds = 30.0
    """Time that Service load balancers get to stop using a node before its maintenance or deletion,
    and to start using a node again. With 0, pawl does not set the exclusion label."""
    machine_ready: Seconds = 600.0
    """Timeout for a new machine of a group to become healthy, and for an old one to terminate."""
    reboot: Seconds = 900.0
    """Timeout for a host to reboot and become reachable again."""
    stage: Seconds = 300.0
    """Timeout for one upload or one long-running operation on a host."""

    @property
    def etcd_converge(self) -> float:
        """Return the timeout for etcd's cluster version or storage version to change."""
        return self.member_healthy / 2


def resolve_node_count(value: int | str, pool_size: int) -> int:
    """Convert a `NodeCount` setting to a number of nodes. A percentage is rounded down, but the
    result is at least 1."""
    return value if isinstance(value, int) else max(1, int(value[:-1]) * pool_size // 100)


class PoolLimits(Section, frozen=True, kw_only=True):
    """Concurrency limits for one worker pool. They override the limits in `policy.limits`."""

    max_unavailable: NodeCount | None = None
    """Maximum number of the pool's nodes that are upgraded in place at the same time."""
    max_surge: NodeCount | None = None
    """Maximum number of the pool's nodes that are replaced at the same time."""


class LimitConfig(Section, frozen=True, kw_only=True):
    """Thresholds for preflight and safety checks."""

    certificate_days: Annotated[float, Meta(ge=0)] = 30.0
    """Minimum remaining validity of each certificate, in days."""
    certificate_renewal_days: Annotated[float, Meta(ge=0)] = 365.0
    """In a kubeadm cluster, an upgrade renews a node's certificates if one expires within this many
    days. kubeadm's certificates last 365 days, so every upgrade renews them. 0 disables renewal."""
    clock_offset: Seconds = 1.0
    """Maximum clock skew of a host."""
    disk_free_bytes: Annotated[int, Meta(ge=0)] = 2_000_000_000
    """Minimum free disk space on every host, in bytes."""
    min_api_servers: Annotated[int, Meta(ge=1)] = 2
    """Minimum number of API servers that must remain in the load balancer while one is being
    upgraded. A cluster with a single API server is upgraded with announced downtime instead."""
    max_unavailable: NodeCount = "10%"
    """Maximum number of nodes in a worker pool that are upgraded in place at the same time. A
    percentage refers to the size of the pool and is rounded down, to at least 1. See
    docs/how-to/concurrency.md."""
    max_surge: NodeCount = 1
    """Maximum number of nodes in a worker pool that are replaced at the same time, each with one
    additional machine. A percentage is rounded down, to at least 1. Before you raise this limit,
    make sure that your provider's quota allows that many additional machines."""
    pools: dict[str, PoolLimits] = field(default_factory=dict)
    max_quarantined: Annotated[int, Meta(ge=0)] = 0
    """Maximum number of nodes that may be left cordoned on the old version because they could not
    be drained. pawl reports each skipped node and continues. If the limit is exceeded, the run
    pauses. This is also the number of unavailable workers that pawl skips, if it is higher than the
    default of one worker in ten (at most ten)."""

    def for_pool(self, pool: str, setting: LimitSetting) -> int | str:
        """Return the pool's own value of a concurrency limit, or else the value for all pools."""
        value: int | str = getattr(self.pools.get(pool), setting, None) or getattr(self, setting)
        return value


class MetricChecksPolicy(Section, frozen=True, kw_only=True):
    """Whether metric checks can pause a run. These settings have no effect unless the `metrics`
    section is set.

    `off`: the checks do not run. `advisory`: results are reported but never pause the run. `block`:
    a failed or inconclusive check pauses the run. `backtested` is another name for `block`.
    """

    mode: Literal["off", "advisory", "backtested", "block"] = "block"
    """How metric check results affect a run."""
    interval: Annotated[Duration, Meta(ge=1)] = 30.0
    """Time between evaluations of the metric checks. A failure counts only if the next
    evaluation confirms it."""
    soak_extension: Seconds = 900.0
    """Maximum time by which a soak is extended while the metric checks are inconclusive. If the
    checks are still inconclusive after this time, the run pauses."""
    on_fail: Literal["pause", "roll-back-nodes"] = "pause"
    """Action when a metric check fails. `pause` pauses the run. `roll-back-nodes` automatically
    rolls back the nodes that run the new kubelet."""


class PolicyConfig(Section, frozen=True, kw_only=True):
    """The approvals, soak times, timeouts and limits that apply to a run."""

    approvals: tuple[Literal["plan", "etcd-last-member", "control-plane-finalize"], ...] = (
        "plan",
        "etcd-last-member",
        "control-plane-finalize",
    )
    """Approvals that you must give with `pawl approve`. In an upgrade across several minor
    versions, each finalization needs its own approval."""
    reboot: RebootPolicy = "never"
    """Whether a node reboots while pawl has drained it. `if-required` reboots the node if
    a reboot is pending after its `after_drain` hooks. `--reboot` overrides this setting."""
    require_rehearsal: bool = False
    """Whether a plan that upgrades the control plane must pass `pawl check rehearse` before it can
    be approved or started. See docs/how-to/rehearse.md."""
    soak: SoakConfig = field(default_factory=SoakConfig)
    timeouts: TimeoutConfig = field(default_factory=TimeoutConfig)
    limits: LimitConfig = field(default_factory=LimitConfig)
    metric_checks: MetricChecksPolicy = field(default_factory=MetricChecksPolicy)
    pace: Pace = field(default_factory=Pace)
    window: tuple[Window, ...] = ()
    freeze: tuple[Freeze, ...] = ()
    packs: tuple[LocalFile, ...] = ()
    """Verification packs to execute before, during and after each run. See
    docs/how-to/metric-checks.md."""
    retry_delay: Seconds = 5.0
    """Time to wait before retrying a failed step."""
    recovery_timeout: Seconds = 600.0
    """Time that a run waits for the cluster to become healthy again before it halts."""

    @property
    def schedule(self) -> Schedule:
        """Return the maintenance windows and change freezes as a schedule."""
        return Schedule(windows=self.window, freezes=self.freeze)
