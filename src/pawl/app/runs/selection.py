"""Resolve a plan digest, plan file or run ID from the command line to a plan and a run."""

import time
from pathlib import Path

from pawl.core import user_files
from pawl.core.decision import approvals
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.plan import ForeignPlan, Plan, decode
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.ports.journal import Journal


def load_plan(journal: Journal, reference: str, *, past: bool = False) -> Plan:
    """Return the plan with the given digest (at least six digits) or from the given file.

    A digest in the journal takes precedence over a file with the same name. With `past`, the
    journal may return a `ForeignPlan`.
    """
    try:
        return journal.plan(reference, past=past)
    except KeyError:
        if not Path(reference).is_file():
            known = ", ".join(d[:12] for d in journal.plans()[:5]) or "none"
            raise PawlError(
                f"no plan {reference!r}: it is neither a file nor a digest in the journal "
                f"(latest plans: {known}); create one with `pawl plan`"
            ) from None
    try:
        plan = decode(user_files.read_text(reference, user_files.MAX_DATA_BYTES).encode())
    except ValueError as error:
        raise PawlError(f"{reference}: {error}") from error
    journal.save_plan(plan)
    return plan


def select_plan(journal: Journal, reference: str) -> Plan:
    """Return the plan with the given digest or file name, or the newest plan for ""."""
    if reference := reference or next(iter(journal.plans()), ""):
        return load_plan(journal, reference)
    raise PawlError("there is no plan yet; create one with `pawl plan --to VERSION`")


def new_run_id(plan: Plan, now: float) -> str:
    """Return the ID for a new run of the plan that starts at `now` (Unix time)."""
    return time.strftime("%Y%m%d-%H%M%S", time.gmtime(now)) + f"-{plan.digest[:6]}"


def select_run(journal: Journal, reference: str, now: float) -> tuple[Plan, str]:
    """Resolve a run ID, plan digest or plan file to a plan and a run ID.

    An empty reference selects the unfinished run or the latest approved plan. If the plan has no
    unfinished run, a new run ID is generated from `now` (Unix time).
    """
    runs = journal.runs()
    if reference in runs:
        return plan_to_resume(journal, read_run_state(journal, reference)), reference
    plan = load_plan(journal, reference, past=True) if reference else _default_plan(journal, runs)
    for run_id in runs:
        view = read_run_state(journal, run_id)
        if view.plan == plan.digest and view.outcome not in ENDED:
            return _require_runnable(plan, view), run_id
    return _require_runnable(plan, RunState()), new_run_id(plan, now)


def plan_to_resume(journal: Journal, view: RunState) -> Plan:
    """Return a run's plan. Raises `Refused` if this version of pawl cannot continue the run."""
    return _require_runnable(journal.plan(view.plan, past=True), view)


def _require_runnable(plan: Plan, view: RunState) -> Plan:
    unfinished = "" if view.outcome in ENDED else view.run
    if isinstance(plan, ForeignPlan) and not (unfinished and view.aborted):
        raise Refused([plan.refusal(unfinished)])
    return plan


def _default_plan(journal: Journal, runs: tuple[str, ...]) -> Plan:
    """Return the plan to run if the user did not specify one.

    This is the plan of the latest run if that run is unfinished. Otherwise it is the latest
    approved plan that was created after all runs.
    """
    newer = approvals.plans_since_last_run(
        journal.plans(), {read_run_state(journal, r).plan for r in runs}
    )
    approved = approvals.newest_approved(newer, read_run_state(journal, APPROVALS))
    if runs and (view := read_run_state(journal, runs[0])).plan and view.outcome not in ENDED:
        if approved:
            raise Refused(
                [
                    suggestion(
                        t"run {runs[0]} is unfinished, and plan {approved[:12]} was approved "
                        t"after it. Choose one: `pawl run {runs[0]}` or `pawl run "
                        t"{approved[:12]}`. Before running the new plan, revert the old run's "
                        t"temporary changes with `pawl runs abort`."
                    )
                ]
            )
        return plan_to_resume(journal, view)
    if approved:
        return journal.plan(approved)
    plans = (journal.plan(digest, past=True) for digest in newer)
    runnable = (plan for plan in plans if not isinstance(plan, ForeignPlan))
    upgrade = next((plan.digest for plan in runnable if not plan.is_rollback), "")
    advice = "create one with `pawl plan --to VERSION`"
    if upgrade:
        advice = suggestion(t"approve the latest plan with `pawl approve {upgrade[:12]}`")
    raise PawlError(f"nothing to run: no run is unfinished and no new plan is approved; {advice}")


def run_or_latest(journal: Journal, run: str) -> str:
    """Return the given run ID, or the latest if it is empty. Raises PawlError if none exists."""
    runs = journal.runs()
    if run and run not in runs:
        raise PawlError(f"no run {run!r}; `pawl runs` lists them")
    if not runs:
        raise PawlError("there is no run yet; start one with `pawl run`")
    return run or runs[0]


def run_reference(journal: Journal, run: str, plan: str) -> str:
    """Return the command-line argument that identifies a run: the run's ID, or its plan if the run
    has not started yet."""
    return run if run in journal.runs() else plan


def require_unfinished(journal: Journal, run: str) -> str:
    """Return the given run ID, or the latest if it is empty. Raises `Refused` if it has ended."""
    run_id = run_or_latest(journal, run)
    outcome = read_run_state(journal, run_id).outcome
    if outcome in ENDED:
        raise Refused([f"{run_id} has already ended ({outcome}); `pawl runs` lists all runs."])
    return run_id


def require_same_cluster(plan: Plan, cluster: str) -> None:
    """Raise `Refused` if the plan was made for another cluster."""
    if plan.cluster != cluster:
        raise Refused(
            [
                f"plan {plan.digest[:12]} was made for the cluster {plan.cluster}, but pawl.yaml "
                f"describes {cluster}. Pass the --config of {plan.cluster}, or create a new plan."
            ]
        )
