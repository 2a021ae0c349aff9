"""The state of a run, which `replay` computes from its journal events.

The journal records who did what, the attempts, and the timing. Whether a step's end state is in
effect is always checked against the cluster (`Action.is_complete`). An empty journal is a run that
has not started, so losing the journal loses history and repeats soaks and approvals, but is safe.
"""

import msgspec

from pawl.core.model.actions.action import Action
from pawl.core.model.actions.groups import SUCCESSORS
from pawl.core.model.commands import command
from pawl.core.model.pod_network import NodeResult
from pawl.core.model.rehearsal import Rehearsal, Verdict

ENDED = ("done", "aborted")
"""The final outcomes, after which a run cannot be resumed."""
WAITING = "waiting"
"""The outcome of a run that has stopped and will resume in its next maintenance window."""
STARTING = "checking the preconditions"
"""The activity of a step that has not yet recorded a change or a wait."""
MOVES = ("evict", "restart")
"""The names under which the journal records operations that remove a pod from its node."""
NODE_BOUND = "node-bound "
"""The prefix of the milestone of a workload that waits for the node. Its value is the expected
number of Ready pods."""
PREDECESSOR, UNHEALTHY_STORAGE = "node before drain", "unhealthy storage"
"""The milestones that describe the step's node and the storage systems before a drain. They are
kept after the step is done, for the checks of later drains."""
IMAGE_TEST = "image test"
"""The milestone of a step that may have created test copies of pods. It is kept too."""
GATES = "metric-checks"
"""The value that is recorded as the initiator of a pause (`paused_by`) when a metric check paused
the run."""
APPLICATION_HEALTH = "application-health"
"""The initiator of a pause for an application regression, and the name of the approval that accepts
such a regression or a failed metric check."""
SUPERSEDED = "a later run"
"""The actor in the `Aborted` event of a run that another one has superseded."""


class Activity(msgspec.Struct, frozen=True, kw_only=True):
    """A description of what a step is currently doing or waiting for, and the Unix
    time at which that activity began."""

    description: str
    since: float


class MetricCheckState(msgspec.Struct, frozen=True, kw_only=True):
    """The latest result of a run's metric checks.

    `pawl approve RUN` moves the `failed` checks to `accepted`. Resuming a run that the checks have
    stopped without a failure means that an inconclusive result is `waived`.
    """

    blocking: bool = False
    verdict: str = ""
    why: str = ""
    ends: int = -1
    """The number of times that a step had completed when the metric checks were last evaluated, or
    -1 before the first evaluation."""
    failed: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    waived: bool = False
    lacks_data: bool = False

    @property
    def unaccepted(self) -> list[str]:
        """Return the failed checks that stop the run."""
        return [key for key in self.failed if self.blocking and key not in self.accepted]

    @property
    def open(self) -> bool:
        """Return whether the metric checks allow the run to continue."""
        if not self.blocking or self.verdict == "pass":
            return True
        return self.waived and not self.unaccepted


class StepState(msgspec.Struct, frozen=True, kw_only=True):
    """The execution history of one step of a run. All timestamps are Unix times.

    `failures` counts from the last resume, so `pawl run` restores the full number of attempts.
    """

    id: str
    attempts: int = 0
    failures: int = 0
    running: bool = False
    done: bool = False
    is_uninterrupted: bool = False
    """Whether the step completed at its first attempt, in the process that started it."""
    started_at: float | None = None
    first_started_at: float | None = None
    ended_at: float | None = None
    failed_at: float | None = None
    last_failure: str = ""
    note: str = ""
    moved: int = 0
    """The number of pods that the step has moved off its node, summed over all attempts."""
    number: int = 0
    """The position of this step's latest completion among all step completions of the run. It is
    used instead of timestamps to order steps, because clocks can change."""
    milestones: dict[str, str] = {}
    """The value of each milestone that the step has reached. They are cleared when the step
    completes, so that a repeated step starts from the beginning."""

    @property
    def seconds(self) -> float | None:
        """Return the duration of the step's last attempt, or None if that attempt has not ended."""
        if self.started_at is None or self.ended_at is None:
            return None
        return self.ended_at - self.started_at


class RunState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a run, derived from its journal events.

    `interrupted` lists the steps that a runner process started but did not finish.
    """

    run: str = ""
    plan: str = ""
    operator: str = ""
    epoch: int = 0
    started_at: float | None = None
    ended_at: float | None = None
    outcome: str = ""
    outcome_why: str = ""
    stopped_as: str = ""
    """The outcome with which the most recent runner process stopped the run, or "" until it does.
    Unlike `outcome`, an operator's command does not clear it."""
    steps: dict[str, StepState] = {}
    ends: int = 0
    """The number of times that any step of the run has completed so far."""
    resumes: int = 0
    """The number of times that an operator has resumed the run."""
    resumed: int = 0
    """The number of times that any step had completed when the run was last started or resumed by a
    pawl process."""
    resumed_at: float | None = None
    """The Unix time at which the most recent runner process started, by its own clock."""
    is_rollback: bool = False
    waits: bool = True
    """Whether the most recent runner process waits for the next maintenance window instead of
    exiting."""
    approvals: tuple[tuple[str, str], ...] = ()
    """The approvals that have been given, as (plan digest, approval name) pairs."""
    rehearsals: dict[str, Rehearsal] = {}
    """The latest rehearsal of each plan, by plan digest."""
    paused: str = ""
    """The reason for the pause, or "" if the run is not paused."""
    paused_by: str = ""
    aborted: str = ""
    aborted_by: str = ""
    interrupted: tuple[str, ...] = ()
    verdict: str = ""
    """The summary of a completed run's verdict, or "" if it has not been recorded."""
    has_problems: bool = False
    """Whether that verdict gives a nonzero exit code."""
    regressions: dict[str, int] = {}
    """The healthy replicas of each application for which the run is paused."""
    regressed_backends: tuple[str, ...] = ()
    """The workloads behind the Services and APIServices in `regressions`."""
    regression_began: float | None = None
    """The Unix time at which the regression for which the run is paused began."""
    accepted_regressions: dict[str, int] = {}
    """The number of healthy replicas that an operator has accepted for each application."""
    waiting: str = ""
    waiting_since: float | None = None
    """The Unix time since which an unhealthy cluster has blocked the run. It is reset when a step
    starts or completes. Waits for approvals, metric checks and retries do not count."""
    unhealthy_step: str = ""
    """The ID of the step that cannot start because the cluster is unhealthy."""
    activities: dict[str, Activity] = {}
    """The current activity of each running or waiting step, by step ID."""
    drained: tuple[str, ...] = ()
    """The hosts that the run removed, or began to remove, from the load balancer and has not
    re-added."""
    quarantined: dict[str, str] = {}
    """The nodes that the run continues without, with the reason."""
    skipped_hosts: dict[str, str] = {}
    """The node name of each quarantined worker that was deleted or unavailable, by host name."""
    deleted_nodes: tuple[str, ...] = ()
    """The deleted nodes for which the run has already paused."""
    network_baseline: tuple[NodeResult, ...] = ()
    """The results of the pod network check at preflight."""
    metric_checks: MetricCheckState | None = None
    """The state of the run's metric checks, or None if they are not running."""

    def step(self, step_id: str) -> StepState:
        return self.steps.get(step_id) or StepState(id=step_id)

    @property
    def successors(self) -> set[str]:
        """Return the names of the nodes that the run has added to machine groups."""
        return {n for s in self.steps.values() for n in s.milestones.get(SUCCESSORS, "").split()}

    @property
    def unaccepted_regressions(self) -> list[str]:
        """Return the applications and the metric checks that stop the run until accepted."""
        accepted = self.accepted_regressions
        down = [name for name, healthy in self.regressions.items() if accepted.get(name) != healthy]
        return down + (self.metric_checks.unaccepted if self.metric_checks else [])

    def skips(self, action: Action) -> bool:
        """Return whether the action is for a node or a host that the run continues without."""
        return action.node in self.quarantined or action.host in self.skipped_hosts

    def approved(self, digest: str, name: str) -> bool:
        return (digest, name) in self.approvals

    def failed_rollbacks(self, digest: str) -> frozenset[str]:
        """Return the Kubernetes versions whose rollback failed in the rehearsal of a plan. For a
        plan without a result, the latest rehearsal of an upgrade to each version counts."""
        own = self.rehearsals.get(digest)
        if own and own.verdict is not Verdict.NOT_REHEARSED:
            return own.failed_rollbacks
        has_failed: dict[str, bool] = {}
        for rehearsal in sorted(self.rehearsals.values(), key=lambda each: each.at):
            # The readiness check of a rollback rehearses no upgrade, and has its own waivers.
            upgraded = {stage.hop for stage in rehearsal.stages if stage.name == "target"}
            for stage in rehearsal.stages:
                if stage.name == "rollback" and stage.status != "skipped" and stage.hop in upgraded:
                    has_failed[stage.hop] = stage.status == "failed"
        return frozenset(hop for hop in has_failed if has_failed[hop])

    @property
    def done(self) -> tuple[str, ...]:
        return tuple(s.id for s in self.steps.values() if s.done)

    @property
    def running(self) -> tuple[str, ...]:
        return tuple(s.id for s in self.steps.values() if s.running)


def resume_command(run: str, *, aborted: bool = False) -> str:
    """Return the command that continues a stopped run, or that completes its abort."""
    return command(t"pawl runs abort {run}") if aborted else command(t"pawl run {run}")
