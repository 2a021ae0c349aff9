"""Operator commands that control a run: approve, cancel, pause, resume and abort.

Each command is written to the journal, which the runner process reads on its next tick. Commands
therefore work from another terminal, from the web UI, and after a crash.
"""

from itertools import dropwhile

from pawl.app.runs.launch import has_live_runner
from pawl.app.runs.selection import load_plan, require_same_cluster, require_unfinished
from pawl.core.decision.approvals import approval_names, plans_since_last_run, stopped_for_approval
from pawl.core.decision.rehearsal_policy import has_failed_rehearsal, rehearsal_blocker
from pawl.core.engine.run_journal import APPROVALS, expired_approvals, read_run_state
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.events import (
    Aborted,
    Approved,
    Paused,
    PlanAuthor,
    PlanCanceled,
    PlanPreviewed,
    Resumed,
)
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import ACCEPT_FAILURE
from pawl.core.model.run_state import APPLICATION_HEALTH, ENDED, GATES, RunState
from pawl.core.scheduling.scheduling import OVERRIDE_APPROVAL
lazy from pawl.app.cluster import Cluster
lazy from pawl.app.reporting.report import PromotionBlocker
lazy from pawl.core.engine.cluster_ports import ClusterPorts


def approve(
    cluster: ClusterPorts, plan: Plan | str, *names: str, by: str, why: str = "", commit: str = ""
) -> tuple[Approved, ...]:
    """Approve a plan, or the named steps in it, and return the recorded approvals.

    Args:
        cluster: The cluster that the plan is for.
        plan: A plan, its digest (at least six digits), or the path of a plan file.
        names: The approvals to grant. By default, the plan itself is approved.
        by: The name of the approver.
        why: The reason, such as a change ticket number.
        commit: The ID of the Git merge commit that grants the approval.

    Raises:
        PawlError: The plan has no approval with one of the names. Nothing is approved.
        Refused: The plan has failed its rehearsal, or lacks one that the policy requires.
    """
    if isinstance(plan, str):
        plan = load_plan(cluster.journal, plan)
    require_same_cluster(plan, cluster.config.cluster)
    names, known = names or ("plan",), approval_names(plan)
    view = read_run_state(cluster.journal, APPROVALS)
    if has_failed_rehearsal(plan, view):
        known = (*known, ACCEPT_FAILURE)
    for name in names:
        if name not in known:
            raise PawlError(f"this plan has no approval {name!r}; choose from: {', '.join(known)}")
    if ACCEPT_FAILURE in names:
        if not why.strip():
            raise PawlError("accepting a failed rehearsal requires a reason: pass --reason")
    elif "plan" in names and (blocker := rehearsal_blocker(plan, view, cluster.config.policy)):
        raise Refused([blocker])
    now = cluster.clock.now()
    approvals = tuple(
        Approved(
            at=now, run=APPROVALS, digest=plan.digest, name=name, by=by, why=why, commit=commit
        )
        for name in names
    )
    for approval in approvals:
        cluster.journal.append(approval)
    return approvals


def accept(cluster: Cluster, doubt: PromotionBlocker, *, by: str, why: str) -> Approved:
    """Accept the problems that occurred in a finished run, so that they no longer block the
    upgrade of other clusters.

    Returns:
        The recorded approval.

    Raises:
        PawlError: No reason was given.
        Refused: The run lost data, is unfinished, or is still running its checks.
    """
    if not why.strip():
        raise PawlError(
            "accepting a run's problems requires a reason for the journal: pass --reason"
        )
    if doubt.is_data_loss:
        raise Refused([doubt.sentence])
    if (
        has_live_runner(cluster.lock, doubt.run)
        or read_run_state(cluster.journal, doubt.run).outcome not in ENDED
    ):
        raise Refused([f"run {doubt.run} has not completed yet, or its checks are still running"])
    now, why = cluster.clock.now(), why.strip()
    approval = Approved(at=now, run=APPROVALS, digest=doubt.plan, name=doubt.run, by=by, why=why)
    cluster.journal.append(approval)
    return approval


def accept_regressions(cluster: ClusterPorts, run: str, *, by: str, why: str) -> tuple[str, ...]:
    """Accept the regressions and failed metric checks that stop a run, and return their subjects.

    Raises:
        PawlError: No reason was given.
        Refused: The run is not paused because of a regression.
    """
    view = read_run_state(cluster.journal, require_unfinished(cluster.journal, run))
    subjects = tuple(view.unaccepted_regressions or view.regressions)
    if not subjects:
        raise Refused([f"run {view.run} is not paused because of a regression"])
    if not (why := why.strip()):
        raise PawlError("accepting a regression requires a reason for the journal: pass --reason")
    now = cluster.clock.now()
    cluster.journal.append(
        Approved(at=now, run=view.run, digest=view.plan, name=APPLICATION_HEALTH, by=by, why=why)
    )
    return subjects


def record_plan_author(cluster: ClusterPorts, plan: Plan, *, by: str) -> None:
    """Record the author of a plan in the journal."""
    cluster.journal.append(
        PlanAuthor(at=cluster.clock.now(), run=APPROVALS, digest=plan.digest, by=by)
    )


def record_preview(cluster: ClusterPorts, plan: Plan) -> None:
    """Record that a plan was made for a dry run, so that nobody is asked to approve it."""
    cluster.journal.append(PlanPreviewed(at=cluster.clock.now(), run=APPROVALS, digest=plan.digest))


def cancel(cluster: ClusterPorts, digest: str, *, why: str = "", by: str) -> None:
    """Cancel a plan that has not started. It loses its approvals, and its waiting process exits.

    The older plans that it had replaced lose theirs too, so that no job runs one of them instead.
    """
    journal, now = cluster.journal, cluster.clock.now()
    latest = read_run_state(journal, next(iter(journal.runs()), APPROVALS))
    if latest.plan == digest:
        raise Refused([f"the plan has started as run {latest.run}; abort that run instead"])
    unstarted = plans_since_last_run(journal.plans(), {latest.plan})
    for each in dropwhile(lambda newer: newer != digest, unstarted):
        if each in dict(latest.approvals):
            journal.append(expired_approvals(each, now))
    why = format_reason(why)
    journal.append(PlanCanceled(at=now, run=APPROVALS, digest=digest, why=why, by=by))


def run_now(cluster: ClusterPorts, plan: Plan, *, why: str, by: str) -> Approved:
    """Allow a plan to run outside maintenance windows and during change freezes.

    The override lasts until the run finishes. Returns the recorded approval, and raises PawlError
    if no reason is given.
    """
    if not why.strip():
        raise PawlError("overriding the schedule requires a reason, such as CVE-2027-1234")
    require_same_cluster(plan, cluster.config.cluster)
    now = cluster.clock.now()
    approval = Approved(
        at=now, run=APPROVALS, digest=plan.digest, name=OVERRIDE_APPROVAL, by=by, why=why.strip()
    )
    cluster.journal.append(approval)
    return approval


def pause(cluster: ClusterPorts, run: str = "", *, why: str = "", by: str) -> str:
    """Request that a run (default: the latest) pause at its next safe point, and return its ID.

    A run that is already paused is left unchanged. Raises `Refused` if the run has finished.
    """
    run = require_unfinished(cluster.journal, run)
    if not is_already_paused(read_run_state(cluster.journal, run)):
        now = cluster.clock.now()
        cluster.journal.append(Paused(at=now, run=run, why=format_reason(why), by=by))
    return run


def is_already_paused(view: RunState) -> bool:
    """Return whether another pause would have no effect.

    Until a run that failed a metric check has stopped, a pause prevents its automatic rollback.
    """
    return bool(view.paused) and (bool(view.outcome) or view.paused_by != GATES)


def needs_resume(plan: Plan, view: RunState) -> bool:
    """Return whether a run can continue only after `resume`.

    Resuming also waives inconclusive metric checks. It is therefore not used for a run that
    was interrupted, that stopped for an approval, or that has yet to report a failed metric check.
    """
    if view.aborted or view.outcome in ENDED:
        return False
    if view.paused:
        return is_already_paused(view)
    return view.outcome in ("paused", "failed") and not stopped_for_approval(plan, view)


def resume(cluster: ClusterPorts, run: str = "", *, by: str) -> str:
    """Unpause a run (default: the latest) or reset its failed step's retries, and return its ID.

    Raises `Refused` if the run has already finished.
    """
    run = require_unfinished(cluster.journal, run)
    cluster.journal.append(Resumed(at=cluster.clock.now(), run=run, by=by))
    return run


def abort(cluster: ClusterPorts, run: str = "", *, why: str = "", by: str) -> str:
    """Request that a run (default: the latest) be aborted, and return its ID.

    The runner process reverts the run's temporary changes. Raises `Refused` if the run has already
    finished.
    """
    run = require_unfinished(cluster.journal, run)
    cluster.journal.append(Aborted(at=cluster.clock.now(), run=run, why=format_reason(why), by=by))
    return run


def format_reason(why: str) -> str:
    """Return an operator's reason as it was typed, or a default if it is empty."""
    return why.strip() or "Requested by an operator."
