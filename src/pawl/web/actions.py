"""Perform the operator actions that are submitted through the web UI.

Like the CLI commands, each action is written to the journal, under the user name from the
authenticating proxy. Any resulting run executes in a separate process.
"""

from __future__ import annotations

from collections.abc import Mapping

from pawl.app import operator_commands
from pawl.app.runs.launch import Launcher
from pawl.core.model.errors import PawlError
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.web.access import Forbidden, Permissions
from pawl.web.dashboard_cluster import DashboardCluster

ACTIONS = ("approve", "accept", "run", "run-now", "pause", "resume", "abort")


def perform_action(
    action: str,
    cluster: DashboardCluster,
    form: Mapping[str, str],
    by: str,
    permissions: Permissions,
    launcher: Launcher,
) -> None:
    """Perform an operator action from a web form on a cluster.

    Args:
        action: The name of the action, one of `ACTIONS`.
        cluster: The cluster.
        form: The submitted form fields.
        by: The name of the user.
        permissions: The user's permissions on the cluster.
        launcher: Starts the run if necessary.

    Raises:
        Forbidden: The user lacks permission for the action.
        PawlError: The form refers to an outdated plan or run. Nothing is changed.
    """
    is_approval = action in ("approve", "accept")
    if is_approval and permissions.approval_blocker:
        raise Forbidden(permissions.approval_blocker)
    if not is_approval and not permissions.operate:
        raise Forbidden(f"{by or 'An anonymous user'} does not have permission to operate runs.")
    session, why = cluster.session, form.get("reason", "").strip()
    current = cluster.status
    newer = cluster.newer_plan if action == "approve" else ""
    digest = newer if form.get("plan") == newer else current.plan
    expected = {"plan": digest, "run": current.run}
    for field in ("plan",) if action == "approve" else ("plan", "run"):
        if not digest or form.get(field, "") != expected[field]:
            raise PawlError(
                f"The cluster's {field} has changed since this page was loaded. Reload the page."
            )
    run, plan = current.run, session.journal.plan(digest, past=True)
    if isinstance(plan, ForeignPlan) and action not in ("pause", "abort"):
        raise PawlError(plan.refusal(run))
    if action in ("accept", "pause", "resume", "abort") and not run:
        raise PawlError("This plan has not been started.")
    match action:
        case "approve":
            operator_commands.approve(session, plan, form.get("name", "plan"), by=by, why=why)
            if form.get("run") and permissions.operate:
                _launch(cluster, plan, launcher)
        case "run":
            _launch(cluster, plan, launcher)
        case "run-now":
            operator_commands.run_now(session, plan, why=why, by=by)
            _launch(cluster, plan, launcher)
        case "pause":
            operator_commands.pause(session, run, why=why, by=by)
        case "accept" | "resume" if form.get("resumes") != str(cluster.view.resumes):
            raise PawlError("The run has been resumed since this page was loaded. Reload the page.")
        case "accept":
            operator_commands.accept_regressions(session, run, by=by, why=why)
        case "resume":
            operator_commands.resume(session, run, by=by)
            _launch(cluster, plan, launcher)
        case "abort":
            operator_commands.abort(session, run, why=why, by=by)
            _launch(cluster, plan, launcher)


def _launch(cluster: DashboardCluster, plan: Plan, launcher: Launcher) -> None:
    """Start a process for the upgrade run, unless a running process will read the operator's action
    from the journal and carry it out."""
    if not cluster.alive:
        launcher.run(cluster.path, cluster.session.state_dir, cluster.status.run or plan.digest)
        cluster.invalidate_status()
