"""Perform the operator actions that are submitted through the web UI.

Like the CLI commands, each action is written to the journal, under the user name from the
authenticating proxy. Any resulting run executes in a separate process.
"""

from __future__ import annotations

from collections.abc import Mapping

from pawl.app import orders
from pawl.app.fleet.launch import Launcher
from pawl.fleet.decide import Answer, Wait
from pawl.model.errors import PawlError
from pawl.model.plan import Plan
from pawl.web.access import Forbidden, Rights
from pawl.web.watched import Watched

ORDERS = ("approve", "run", "run-now", "pause", "resume", "abort")


def obey(
    order: str,
    seen: Watched,
    form: Mapping[str, str],
    by: str,
    rights: Rights,
    launcher: Launcher,
    campaign: Answer | None = None,
) -> None:
    """Perform an operator action from a web form on a cluster.

    A run that the scheduler is delaying can only be started with "run-now", which requires a
    reason.

    Args:
        order: The name of the action, one of `ORDERS`.
        seen: The cluster.
        form: The submitted form fields.
        by: The name of the user.
        rights: The user's permissions on the cluster.
        launcher: Starts the run if necessary.
        campaign: The scheduler's decision for the cluster.

    Raises:
        Forbidden: The user lacks permission for the action.
        PawlError: The form refers to an outdated plan or run. Nothing is changed.
    """
    if order == "approve" and rights.barred:
        raise Forbidden(rights.barred)
    if order != "approve" and not rights.operate:
        raise Forbidden(f"{by or 'An anonymous user'} does not have permission to operate runs.")
    session, why = seen.session, form.get("why", "").strip()
    current = seen.standing
    newer = seen.newer if order == "approve" else ""
    digest = newer if form.get("plan") == newer else current.plan
    expected = {"plan": digest, "run": current.run}
    for field in ("plan",) if order == "approve" else ("plan", "run"):
        if not digest or form.get(field, "") != expected[field]:
            raise PawlError(
                f"The cluster's {field} has changed since this page was loaded. Reload the page."
            )
    if order == "approve" and (doubt := seen.doubted()) and form.get("name") == doubt.run:
        orders.accept(session, doubt, by=by, why=why)
        return
    run, plan = current.run, session.journal.plan(digest)
    if order in ("pause", "resume", "abort") and not run:
        raise PawlError("This plan has not been started.")
    match order:
        case "approve":
            orders.approve(session, plan, form.get("name", "plan"), by=by, why=why)
            if form.get("run") and rights.operate and not isinstance(campaign, Wait):
                _launch(seen, plan, launcher)
        case "run" if isinstance(campaign, Wait) and not run:
            raise PawlError(f'{campaign.why} To start earlier, use "Run now" and give a reason.')
        case "run":
            _launch(seen, plan, launcher)
        case "run-now":
            orders.run_now(session, plan, why=why, by=by)
            _launch(seen, plan, launcher)
        case "pause":
            orders.pause(session, run, why=why, by=by)
        case "resume" if form.get("resumes") != str(seen.view.resumes):
            raise PawlError("The run has been resumed since this page was loaded. Reload the page.")
        case "resume":
            orders.resume(session, run, by=by)
            _launch(seen, plan, launcher)
        case "abort":
            orders.abort(session, run, why=why, by=by)
            _launch(seen, plan, launcher)


def _launch(seen: Watched, plan: Plan, launcher: Launcher) -> None:
    """Launch the run unless a live process or the fleet workers will pick up the action from the
    journal."""
    if not seen.alive and not seen.session.config.store:
        launcher.run(seen.path, seen.session.state_dir, seen.standing.run or plan.digest)
        seen.judge()
