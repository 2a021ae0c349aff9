"""Upgrade a cluster to the versions merged in Git. The merge counts as the approval.

The CI job can be killed and restarted at any time. It resumes from the cluster's current state, and
does nothing if the commit is already applied. pawl refuses a commit that is not on the protected
branch or has been superseded. It also refuses a merge if an operator has aborted or rolled back its
run, or has upgraded the cluster to newer versions outside of Git. A merge that reverts the versions
of an unfinished run, or of a completed minor upgrade, rolls that run back.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.gitops import history, versions_file
from pawl.app.gitops.desired_plan import out_of_band_upgrade_errors, plan_for_versions
from pawl.app.gitops.reverting import plan_revert
from pawl.app.gitops.terraform_changes import apply_terraform
from pawl.app.operator_commands import approve
from pawl.app.rehearsals.rehearse import rehearse
from pawl.app.rollback import run_rollback
from pawl.app.run import run
from pawl.app.runs.execution import StopListener, no_stop_listener
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.unfinished_run import close_superseded_run
from pawl.core.decision.rehearsal_policy import needs_rehearsal
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Refused
from pawl.core.model.events import Aborted, RunEnded
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import ACCEPT_FAILURE, Rehearsal, Verdict
from pawl.core.model.run_state import WAITING
from pawl.core.ports.lock import check_free
from pawl.core.report.rehearsal import rows as rehearsal_rows
from pawl.core.scheduling.scheduling import ScheduleDelay, delay_for
from pawl.infra.git import Commit, Git
from pawl.infra.terraform_cli.command import Terraform

MAX_LISTED_FILES = 3
"""Maximum number of files with uncommitted changes to list in an error message."""


async def apply_merged(
    cluster: Cluster,
    repository: Git,
    folder: Path,
    infrastructure: Terraform | None = None,
    *,
    branch: str = "main",
    actor: str = "unknown",
    again: bool = False,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
    rehearser: Callable[[Cluster, Plan], Awaitable[Rehearsal]] = rehearse,
    accept_rehearsal: str = "",
) -> RunResult | None:
    """Upgrade the cluster to the merged versions.

    The CI job supplies the protected `branch` and the `actor` who is recorded as the approver. A
    commit controls its own pawl.yaml and its author field, so neither can be trusted for that.

    `folder` is the environment's directory. With `again`, the merge is applied even if an operator
    has aborted or rolled back its run, or has upgraded past its versions.

    If the policy requires a rehearsal, `rehearser` rehearses the new plan and stores the result.
    `accept_rehearsal` is the reason to continue if that rehearsal fails, or "" to stop.

    Returns:
        The result of the last run, or None if the cluster already runs the merged versions.

    Raises:
        Refused: The merge cannot be applied. The error lists every reason.
    """
    config, journal = cluster.config.gitops, cluster.journal
    require_merged(repository, folder, branch)
    if cluster.templates:
        cluster.templates.use_merged_files()
    file = Path(config.versions)
    merge = next(iter(repository.changes(file)), repository.head())
    desired = versions_file.parse(repository.text(file) or "", str(file))
    versions_file.require_group_versions(desired, cluster.config.groups, str(file))
    await close_superseded_run(cluster)
    unfinished = history.unfinished_run(journal)
    is_applied = True
    if infrastructure is not None:
        require_merged(repository, infrastructure.directory, branch)  # it may be outside `folder`
        await infrastructure.prepare()  # also when resuming, since the checkout may be new
        for module in infrastructure.modules():
            require_merged(repository, module, branch)

    def require_intended(plan: Plan) -> None:
        if not again:
            _require_not_canceled(cluster, merge, plan)
            if reasons := out_of_band_upgrade_errors(repository, file, desired, plan):
                raise Refused(reasons)

    revert = await plan_revert(cluster, desired)
    if revert and revert.plan and not revert.is_unfinished:
        require_intended(revert.plan)

    def closed_window() -> ScheduleDelay | None:
        """Return why Terraform must wait. Like a rollback, a revert ignores the schedule."""
        return None if revert else delay_for(cluster.config.policy.schedule, 0, cluster.clock.now())

    if infrastructure is not None:
        is_applied = await apply_terraform(
            cluster,
            infrastructure,
            before_rollout=True,
            resuming=bool(unfinished),
            is_closed=closed_window,
        )
    execute = partial(
        run, cluster, progress=progress, stop_listener=stop_listener, wait=False, probe=probe
    )

    async def upgrade() -> RunResult | None:
        plan = await plan_for_versions(cluster, desired)
        if len(plan.steps) <= 1:
            return None
        require_intended(plan)
        if needs_rehearsal(plan, cluster.config.policy):
            rehearsal = await rehearser(cluster, plan)
            _require_passed(cluster, plan, rehearsal, by=actor, accept=accept_rehearsal)
        names = dict.fromkeys(s.approval for s in plan.steps if s.approval)
        approve(cluster, plan, "plan", *names, by=actor, why=f"merge {merge.id}", commit=merge.id)
        return await execute(plan)

    result = None
    if revert:
        check_free(cluster.lock)
    if revert and revert.plan:
        journal.save_plan(revert.plan)
        approve(cluster, revert.plan, by=actor, why=f"merge {merge.id}", commit=merge.id)
        result = await run_rollback(
            cluster,
            revert.run,
            revert.plan,
            by=actor,
            progress=progress,
            stop_listener=stop_listener,
            probe=probe,
        )
        if result.done and revert.irreversible:
            outcome = suggestion(
                t"Run {result.run} has rolled back the other changes. Merge the versions that "
                t"etcd and the API servers now run, or see `pawl rollback {revert.run}`."
            )
            raise Refused([*revert.irreversible, outcome])
    elif revert:
        now, epoch = cluster.clock.now(), read_run_state(journal, unfinished).epoch
        why = f"Merge {merge.id[:12]} reverted its versions."
        journal.append(Aborted(at=now, run=unfinished, epoch=epoch, why=why, by=actor))
        aborted = await execute(unfinished)
        if history.unfinished_run(journal):
            return aborted
    elif unfinished:
        result = await execute(unfinished)
    if result is None or (result.done and read_run_state(journal, result.run).is_rollback):
        result = await upgrade() or result
    if infrastructure is None or is_applied or (result is not None and not result.done):
        return result
    if not await apply_terraform(
        cluster, infrastructure, before_rollout=False, is_closed=closed_window
    ):
        return _waiting_for_window(cluster, closed_window(), progress)
    # The apply may have changed a template in another way, such as its OS image.
    groups = [await driver.describe(fresh=True) for driver in cluster.groups.values()]
    if any(machine.outdated for group in groups for machine in group.active):
        return await upgrade() or result
    return result


def _waiting_for_window(
    cluster: Cluster, delay: ScheduleDelay | None, progress: Progress
) -> RunResult:
    """Report that the Terraform changes remain for a later job."""
    why = f"The Terraform changes are not applied yet. {delay.why if delay else ''}".strip()
    progress.on_message(f"waiting: {why}")
    ended = RunEnded(at=cluster.clock.now(), run="", outcome=WAITING, why=why)
    return RunResult(run="", ended=ended, until=delay.until if delay else None)


def _require_not_canceled(cluster: Cluster, merge: Commit, plan: Plan) -> None:
    if cancellation := history.cancellation_reason(
        cluster.journal, merge, is_revert=plan.is_rollback
    ):
        raise Refused(
            [
                f"{cancellation} (merge {merge.id[:12]}). Revert that merge, or apply it again: "
                "pawl gitops apply ENVIRONMENT --reapply"
            ]
        )


def _require_passed(
    cluster: Cluster, plan: Plan, rehearsal: Rehearsal, *, by: str, accept: str
) -> None:
    """Raise `Refused` unless the rehearsal passed, or it failed and `accept` gives a reason to
    continue."""
    has_failed = rehearsal.verdict is Verdict.FAILED
    if has_failed and accept:
        approve(cluster, plan, ACCEPT_FAILURE, by=by, why=accept)
    elif rehearsal.verdict is not Verdict.PASSED:
        reasons = [f"{label}: {text}" for label, text in rehearsal_rows(rehearsal)]
        remedy = (
            "Revert the merge, or accept the findings: pawl gitops apply ENVIRONMENT "
            "--accept-rehearsal REASON"
        )
        raise Refused([*reasons, remedy] if has_failed else reasons)


def require_merged(repository: Git, folder: Path, branch: str) -> Commit:
    """Return the checked-out commit after verifying that it matches the protected branch.

    Raises:
        Refused: `folder` has uncommitted changes, the commit is not on `branch`, or a newer commit
            on `branch` changes `folder`.
    """
    commit = repository.head()
    reasons = []
    if modified := repository.uncommitted(folder):
        names = ", ".join(modified[:MAX_LISTED_FILES]) + (
            " …" if modified[MAX_LISTED_FILES:] else ""
        )
        reasons.append(
            f"{folder} differs from commit {commit.id[:12]} in {names}, and pawl applies only "
            "merged changes. Add unrelated files to .gitignore"
        )
    is_on_branch = repository.is_merged_into(branch)
    if is_on_branch is None:
        reasons.append(
            f"the branch {branch} is not in this checkout, so pawl cannot verify that commit "
            f"{commit.id[:12]} was merged. Fetch the branch, or pass the right one with --branch"
        )
    elif not is_on_branch:
        reasons.append(
            f"commit {commit.id[:12]} is not on the protected branch {branch}: merge it first"
        )
    elif newer := repository.newer_commit(branch, folder):
        reasons.append(
            f"commit {newer.id[:12]} ({newer.subject}) is newer and also changes {folder}. Apply "
            "that commit instead"
        )
    if reasons:
        raise Refused(reasons)
    return commit
