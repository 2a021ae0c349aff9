"""The event types of the journal, an append-only log of everything that happens in a run.

The journal records who did what and when. It is never the source of truth for the cluster's state,
so losing it affects reports but not the safety of the cluster.
"""

from collections.abc import Iterable, Sequence
from typing import Literal

import msgspec

from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import OptionalVersion
from pawl.core.model.outages import Baseline, Coverage, Outage, Recovery, Regression
from pawl.core.model.pod_network import NodeResult
from pawl.core.model.rehearsal import Rehearsal
from pawl.core.model.verification import BacktestResult, MetricEvaluation, Outcome

RequestState = Literal["waiting", "scheduled", "failed"]


class Event(msgspec.Struct, frozen=True, kw_only=True, tag_field="event"):
    """The base class of journal events. `at` is Unix time, `run` is the run ID, and `epoch` is the
    fencing epoch of the process that wrote the event."""

    at: float
    run: str
    epoch: int = 0


class RunStarted(Event, frozen=True, kw_only=True, tag="run-started"):
    plan: str
    """The digest of the plan."""
    operator: str
    pawl_version: str = ""
    resumed: bool = False
    is_rollback: bool = False
    waits: bool = True
    """Whether the runner process keeps running while it waits for the next maintenance window. If
    not, it exits, and its caller (such as cron) starts it again."""


class Approved(Event, frozen=True, kw_only=True, tag="approved"):
    digest: str
    name: str
    """The name of what was approved. It is "plan" for the plan itself, the name of a point of no
    return, the name of the permission to run outside the maintenance windows, or the ID of a run
    whose problems the operator accepts."""
    by: str
    why: str = ""
    """The operator's reason for the approval, for approvals that require one."""
    commit: str = ""
    """The ID of the Git merge commit that granted the approval, if any."""


class StepStarted(Event, frozen=True, kw_only=True, tag="step-started"):
    step: str
    attempt: int
    why: str = ""


class EffectIntended(Event, frozen=True, kw_only=True, tag="effect-intended"):
    """A journal event that pawl writes just before it makes a change. If the process crashes after
    this event, the change may or may not have been made."""

    step: str
    effect: str
    target: str


class EffectDone(Event, frozen=True, kw_only=True, tag="effect-done"):
    step: str
    effect: str
    target: str


class Waiting(Event, frozen=True, kw_only=True, tag="waiting"):
    step: str
    why: str
    unhealthy: bool = False
    """Whether the wait is caused by an unhealthy cluster and counts toward
    `policy.recovery_timeout`."""
    approval: str = ""
    """The name of the approval that the step is waiting for, if any."""


class StepDone(Event, frozen=True, kw_only=True, tag="step-done"):
    step: str
    note: str = ""


class StepFailed(Event, frozen=True, kw_only=True, tag="step-failed"):
    step: str
    why: str


class Paused(Event, frozen=True, kw_only=True, tag="paused"):
    why: str
    by: str


class Resumed(Event, frozen=True, kw_only=True, tag="resumed"):
    by: str


class Aborted(Event, frozen=True, kw_only=True, tag="aborted"):
    why: str
    by: str


class RunEnded(Event, frozen=True, kw_only=True, tag="run-ended"):
    outcome: str
    """How the run ended: "done", "paused", "waiting" (for a maintenance window), "aborted",
    "failed" or "interrupted"."""
    why: str = ""


class Quarantined(Event, frozen=True, kw_only=True, tag="quarantined"):
    """The run continues without a node, which keeps its version.

    If `host` is empty, the node could not be drained and stays cordoned. Otherwise the node was
    deleted or is unavailable, and the run also skips the steps on that host.
    """

    step: str
    node: str
    why: str
    host: str = ""


class PlanAuthor(Event, frozen=True, kw_only=True, tag="plan-author"):
    """The author of a plan, recorded so that teams can require approval by a different person."""

    digest: str
    by: str


class HealthChecksStarted(Event, frozen=True, kw_only=True, tag="metric-checks-started"):
    """The journal event that records that a run's metric checks have started.

    `blocking` is true if they can stop the run. Otherwise, `why` gives the reason.
    """

    blocking: bool
    why: str = ""


class HealthChecksEvaluated(Event, frozen=True, kw_only=True, tag="metric-checks-evaluated"):
    """The result of one evaluation of the metric health checks.

    `failed` has the keys ("check/group") that failed in two consecutive evaluations. `ends` is the
    number of steps that had ended when the evaluation started; it does not cover later steps.
    """

    verdict: str
    why: str
    ends: int = 0
    lacks_data: bool = False
    failed: tuple[str, ...] = ()


class ApprovalsExpired(Event, frozen=True, kw_only=True, tag="approvals-expired"):
    """A plan's run has ended, which invalidates all earlier approvals of the plan."""

    digest: str


class Milestone(Event, frozen=True, kw_only=True, tag="milestone"):
    """Progress within a step that the cluster state cannot show, such as a successful hook."""

    step: str
    name: str
    value: str = ""


class NodesDeleted(Event, frozen=True, kw_only=True, tag="nodes-deleted"):
    """The run has paused because these nodes were deleted."""

    nodes: tuple[str, ...]


class RegressionsFound(Event, frozen=True, kw_only=True, tag="regressions-found"):
    """The run is pausing because of these application regressions."""

    regressions: tuple[Regression, ...]


class NetworkBaseline(Event, frozen=True, kw_only=True, tag="pod-network-baseline"):
    """The results of the pod network test at the preflight."""

    results: tuple[NodeResult, ...]


class Rehearsed(Event, frozen=True, kw_only=True, tag="rehearsed"):
    """The result of a rehearsal."""

    result: Rehearsal


class UnannouncedDowntime(Event, frozen=True, kw_only=True, tag="unannounced-downtime"):
    """A summary of the unannounced outages of a completed run. Only pawl 0.4 wrote this event."""

    summary: str


class VerdictRecorded(Event, frozen=True, kw_only=True, tag="verdict"):
    """The verdict of a completed run, so that the web UI and notifications need no report."""

    summary: str
    has_problems: bool


class Detail(Event, frozen=True, kw_only=True, tag="detail"):
    """The base class of events that do not affect the state of a run (`RunState`).

    The journal returns an empty `Detail` in place of such an event with invalid fields, and in
    place of an event type that only another version of pawl has.
    """


class StartRequested(Detail, frozen=True, kw_only=True, tag="start-requested"):
    """A process wants to start a plan, or to continue its run.

    Attributes:
        holder: The identity of the process.
        after_epoch: The epoch of the plan's run, or 0. The next start raises it, which ends the
            request without a comparison of clocks.
        state: "waiting" if the process stays until the run starts. "scheduled" if it has exited
            outside a maintenance window, and a job is expected to call it again.
        by: The user for whom the web UI has launched the process, or "".
        error: Why the process has failed.
    """

    digest: str
    holder: str
    after_epoch: int = 0
    state: RequestState = "waiting"
    by: str = ""
    error: str = ""


class PlanCanceled(Detail, frozen=True, kw_only=True, tag="plan-canceled"):
    """An operator has canceled a plan before its run started."""

    digest: str
    by: str
    why: str


class PlanPreviewed(Detail, frozen=True, kw_only=True, tag="plan-previewed"):
    """A plan was made only for a dry run."""

    digest: str


class StopObserved(Detail, frozen=True, kw_only=True, tag="stop-observed"):
    """The state in which a run left the cluster when it stopped or ended.

    Attributes:
        versions: The running versions of each component.
        down: The applications and components whose outage has not ended.
        text: The diagnosis of a pause or a failure, if a component was failing.
    """

    versions: dict[str, tuple[str, ...]]
    down: tuple[str, ...] = ()
    text: str = ""


class HostStatus(Detail, frozen=True, kw_only=True, tag="host-status"):
    """A host became unreachable, became reachable again, or rebooted (its boot ID changed)."""

    host: str
    reachable: bool
    rebooted: bool = False


class ApiServerStatus(Detail, frozen=True, kw_only=True, tag="api-server-status"):
    """An API server that pawl had not stopped went down, or serves again."""

    host: str
    is_down: bool


class Rollback(Detail, frozen=True, kw_only=True, tag="automatic-rollback"):
    """A step rolled a component back automatically.

    `started` is a Unix time. `error` is empty if the component became healthy on `version`.
    """

    step: str
    host: str
    component: str
    version: str
    started: float
    error: str = ""


class RollbackAdvice(Detail, frozen=True, kw_only=True, tag="rollback-advice"):
    """The rollback instructions for a run that stopped before it was complete."""

    text: str


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd snapshot that was verified with a test restore.

    `path` is on the workstation, `size` is in bytes, `etcd` is the version of the source member,
    and `verification` describes the result of the test restore. `served` is the highest Kubernetes
    minor version that had written to the data, if it is known.
    """

    step: str
    path: str
    sha256: str
    size: int
    revision: int
    etcd: OptionalVersion
    verification: str
    served: OptionalVersion = ""


class BackupRecord(Detail, frozen=True, kw_only=True, tag="backup"):
    """A step created an etcd backup."""

    backup: Backup


class StateObserved(Detail, frozen=True, kw_only=True, tag="state-observed"):
    """The cluster state at the preflight, the start of a rollback, or the final verification."""

    when: Literal["before", "after"]
    state: ClusterState


class DrainTimes(msgspec.Struct, frozen=True, kw_only=True):
    """The drain of one node.

    `peak` is the highest number of pods that were starting at once in the run, and `cap` is the
    limit. `settled` is the time in seconds spent waiting for dependencies to stay Ready.
    """

    node: str
    moved: int
    seconds: float
    peak: int
    cap: int
    settled: float = 0.0


class Drained(Detail, frozen=True, kw_only=True, tag="drained"):
    """A node was drained."""

    times: DrainTimes


class NodesLeftOut(Detail, frozen=True, kw_only=True, tag="nodes-left-out"):
    """These nodes are outdated, and the plan did not include them."""

    nodes: tuple[str, ...]


class TerraformChecked(Detail, frozen=True, kw_only=True, tag="terraform-checked"):
    """The final Terraform plans left these tasks for the operator."""

    tasks: tuple[str, ...]


class ChangeFound(Detail, frozen=True, kw_only=True, tag="unannounced-change"):
    """After a step, an object or file differed from what the plan had announced."""

    step: str
    change: UnannouncedChange


class ProxyRolloutStalled(Detail, frozen=True, kw_only=True, tag="kube-proxy-rollout-stalled"):
    """These NotReady nodes stall the kube-proxy rollout."""

    nodes: tuple[str, ...]


class NetworkTested(Detail, frozen=True, kw_only=True, tag="pod-network-tested"):
    """The results of a pod network test after a change."""

    results: tuple[NodeResult, ...]


class BaselineChanged(Detail, frozen=True, kw_only=True, tag="availability-baseline"):
    """The availability baseline by subject: in full at first, and then only its changes.
    `down` has the subjects that pawl saw without a healthy replica before it changed anything."""

    changes: dict[str, Baseline]
    down: tuple[str, ...] = ()


class OutageChanged(Detail, frozen=True, kw_only=True, tag="outage"):
    """An application outage started, changed or ended."""

    outage: Outage


class RecoveryChanged(Detail, frozen=True, kw_only=True, tag="recovery"):
    """A subject was down when a rollback started, or its status has changed since."""

    recovery: Recovery


class CoverageChanged(Detail, frozen=True, kw_only=True, tag="availability-coverage"):
    """pawl started or stopped observing application availability."""

    coverage: Coverage


class MetricResults(Detail, frozen=True, kw_only=True, tag="metric-results"):
    """The complete results of a failed or final evaluation of the metric checks."""

    evaluation: MetricEvaluation


class Backtested(Detail, frozen=True, kw_only=True, tag="metric-backtest"):
    """The result of `pawl verify --backtest` in a journal of pawl 0.6 or earlier."""

    result: BacktestResult


class PackResults(Detail, frozen=True, kw_only=True, tag="pack-results"):
    """The outcomes of checks from verification packs, without their output."""

    outcomes: tuple[Outcome, ...]


class Notified(Detail, frozen=True, kw_only=True, tag="notified"):
    """The notification with this ID was delivered."""

    id: str


class InternalError(Detail, frozen=True, kw_only=True, tag="internal-error"):
    """A step failed because of a bug in pawl."""

    traceback: str


AnyEvent = (
    RunStarted
    | Approved
    | StepStarted
    | EffectIntended
    | EffectDone
    | Waiting
    | StepDone
    | StepFailed
    | Paused
    | Resumed
    | Aborted
    | RunEnded
    | PlanAuthor
    | Notified
    | Quarantined
    | HealthChecksStarted
    | HealthChecksEvaluated
    | ApprovalsExpired
    | Milestone
    | NodesDeleted
    | RegressionsFound
    | NetworkBaseline
    | Rehearsed
    | UnannouncedDowntime
    | VerdictRecorded
    | Detail
    | StartRequested
    | PlanCanceled
    | PlanPreviewed
    | StopObserved
    | HostStatus
    | ApiServerStatus
    | Rollback
    | RollbackAdvice
    | BackupRecord
    | StateObserved
    | Drained
    | NodesLeftOut
    | TerraformChecked
    | ChangeFound
    | ProxyRolloutStalled
    | NetworkTested
    | BaselineChanged
    | OutageChanged
    | RecoveryChanged
    | CoverageChanged
    | MetricResults
    | Backtested
    | PackResults
    | InternalError
)


def of_type[E: "Event"](events: Iterable[Event], kind: type[E]) -> list[E]:
    """Return the events of one type, in order."""
    return [event for event in events if isinstance(event, kind)]


def outages(events: Iterable[Event]) -> list[Outage]:
    """Return the latest record of each outage in a run's journal, ordered by start time."""
    records = (event.outage for event in of_type(events, OutageChanged))
    latest = {(outage.started, outage.subject): outage for outage in records}
    return [latest[key] for key in sorted(latest)]


def unresolved_outages(events: Sequence[Event]) -> list[str]:
    """Return the subjects whose outage has not ended. A workload stands for its Service."""
    ongoing = (outage for outage in outages(events) if outage.ended is None)
    names = {o.workloads[0] if len(o.workloads) == 1 else o.subject for o in ongoing}
    return sorted(names | {each.subject for each in recoveries(events) if each.is_unresolved})


def unannounced_changes(events: Iterable[Event]) -> list[UnannouncedChange]:
    """Return the latest unannounced change that each step found in each object or file."""
    latest = {(e.step, e.change.subject): e.change for e in of_type(events, ChangeFound)}
    return [change for change in latest.values() if change.foreign_at is None]


def recoveries(events: Iterable[Event]) -> list[Recovery]:
    """Return the latest record of each subject that was down when a rollback started."""
    latest = {e.recovery.subject: e.recovery for e in of_type(events, RecoveryChanged)}
    return list(latest.values())
