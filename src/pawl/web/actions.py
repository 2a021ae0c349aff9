"""Perform the operator actions that are submitted through the web UI.

Like the CLI commands, each action is written to the journal, under the user name from the
authenticating proxy. An action is accepted only if the cluster's current state offers it. If no
process would carry it out, a new one is started.
"""

from collections.abc import Mapping
from typing import get_args

from pawl.app import operator_commands
from pawl.app.reporting.cluster_facts import plan_facts
from pawl.app.runs.launch import Launcher
from pawl.app.runs.requests import record_request
from pawl.core.decision.cluster_status import Action, Kind
from pawl.core.model.errors import PawlError
from pawl.core.model.events import Approved
from pawl.web.access import Forbidden, Permissions
from pawl.web.available_actions import NEEDS_REASON
from pawl.web.dashboard_cluster import DashboardCluster

ACTIONS = ("approve", *get_args(Action))
_IN_EFFECT: dict[str, tuple[Kind, ...]] = {
    "run": ("starting", "running", "waiting"),
    "run-now": ("starting", "running"),
    "resume": ("starting", "running"),
    "pause": ("pausing", "paused"),
    "abort": ("aborting", "aborted"),
}
"""The states in which an action has already taken effect, as after a double click."""


def perform_action(
    action: str,
    cluster: DashboardCluster,
    form: Mapping[str, str],
    by: str,
    permissions: Permissions,
    launcher: Launcher,
) -> None:
    """Perform an operator action from a web form on a cluster whose status is current.

    Args:
        action: The name of the action, one of `ACTIONS`.
        cluster: The cluster.
        form: The submitted form fields.
        by: The name of the user.
        permissions: The user's permissions on the cluster.
        launcher: Starts the run if necessary.

    Raises:
        Forbidden: The user lacks permission for the action.
        PawlError: The action is not possible in the cluster's state. Nothing is changed.
    """
    is_approval = action in ("approve", "accept")
    if is_approval and permissions.approval_blocker:
        raise Forbidden(permissions.approval_blocker)
    if not is_approval and not permissions.operate:
        raise Forbidden(f"{by or 'An anonymous user'} does not have permission to operate runs.")
    session, status, why = cluster.session, cluster.status, form.get("reason", "").strip()
    if action == "approve":
        _approve(cluster, form.get("plan", ""), form.get("name", "plan"), by, why)
        if form.get("run") and permissions.operate:
            _launch(cluster, form["plan"], by, launcher)
        return
    is_same_plan = bool(status.plan) and form.get("plan") == status.plan
    if is_same_plan and action not in status.actions and status.kind in _IN_EFFECT.get(action, ()):
        return
    if not is_same_plan or form.get("run", "") != status.run:
        raise _outdated(cluster, "The cluster's plan or run has changed")
    if action not in status.actions:
        raise _outdated(cluster, "The cluster's state has changed")
    if action in ("accept", "resume") and form.get("resumes") != str(cluster.view.resumes):
        raise _outdated(cluster, "The run has been resumed")
    if action in NEEDS_REASON and not why:
        raise PawlError("This action needs a reason. Enter one, and try again.")
    match action:
        case "run-now":
            operator_commands.run_now(session, cluster.summary.plan(status.plan), why=why, by=by)
        case "cancel":
            operator_commands.cancel(session, status.plan, why=why, by=by)
        case "pause":
            operator_commands.pause(session, status.run, why=why, by=by)
        case "accept":
            operator_commands.accept_regressions(session, status.run, by=by, why=why)
        case "resume":
            operator_commands.resume(session, status.run, by=by)
        case "abort":
            operator_commands.abort(session, status.run, why=why, by=by)
    if action in ("run", "run-now", "resume", "abort"):
        _launch(cluster, status.plan, by, launcher)


def _outdated(cluster: DashboardCluster, change: str) -> PawlError:
    now = cluster.status.why.partition("\n")[0]
    return PawlError(f"{change} since this page was loaded, so nothing was done.\nNow: {now}")


def _approve(cluster: DashboardCluster, digest: str, name: str, by: str, why: str) -> None:
    """Approve the current plan or one of its steps, or a plan that then replaces it."""
    session, summary, status = cluster.session, cluster.summary, cluster.status
    earlier = summary.history.decisions.get(digest, ())
    if digest == status.plan and summary.plan_approvals.approved(digest, name):
        # This is either a double click, or a second approver whose reason belongs in the journal.
        if not any(isinstance(e, Approved) and (e.by, e.name) == (by, name) for e in earlier):
            operator_commands.approve(session, summary.plan(digest), name, by=by, why=why)
        return
    if name not in cluster.open_approvals(digest):
        raise _outdated(cluster, "The cluster's plan or its approvals have changed")
    operator_commands.approve(session, summary.plan(digest), name, by=by, why=why)
    has_process = cluster.facts.runner.presence != "none"
    if digest != status.plan and "cancel" in status.actions and has_process:
        # Its process would otherwise still start the replaced plan.
        operator_commands.cancel(session, status.plan, why=f"Replaced by plan {digest[:8]}.", by=by)


def _launch(cluster: DashboardCluster, digest: str, by: str, launcher: Launcher) -> None:
    """Start a process for a plan, unless a live one will read the action from the journal.

    The journal is read after the action was written. A process that stops later checks for such an
    action itself, and a new process waits for the exit of one that has stopped.
    """
    session = cluster.session
    cluster.summary.read()
    facts = plan_facts(session, cluster.summary, digest)
    is_current = facts.view.run or digest in cluster.summary.unstarted
    if is_current and facts.runner.presence in ("none", "expected"):
        holder = launcher.run(cluster.path, session.state_dir, facts.view.run or digest)
        record_request(session, digest, facts.view.epoch, holder=holder, by=by)
