"""Upgrade a cluster to the versions merged in Git. The merge counts as the approval.

The CI job can be killed and restarted at any time. It resumes from the cluster's current state, and
does nothing if the commit is already applied. pawl refuses a commit that is not on the protected
branch or has been superseded. It also refuses a merge if an operator has aborted or rolled back its
run, or has upgraded the cluster to newer versions outside of Git.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.execution import StopListener, no_stop_listener
from pawl.app.gitops import history, versions_file
from pawl.app.gitops.desired_plan import out_of_band_upgrade_errors, plan_for_versions
from pawl.app.gitops.terraform_changes import apply_terraform
from pawl.app.operator_commands import approve
from pawl.app.progress import SILENT, Progress, RunResult
from pawl.app.rehearse import rehearse
from pawl.app.run import run
from pawl.core.decision.rehearsal_policy import needs_rehearsal
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import ACCEPT_FAILURE, Rehearsal, Verdict
from pawl.core.report.rehearsal import rows as rehearsal_rows
from pawl.infra.ports.infrastructure import Infrastructure
from pawl.infra.ports.repository import Commit, Repository

MAX_LISTED_FILES = 3
"""Maximum number of files with uncommitted changes to list in an error message."""


async def apply_merged(
    cluster: Cluster,
    repository: Repository,
    folder: Path,
    infrastructure: Infrastructure | None = None,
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
    file = Path(config.versions)
    merge = next(iter(repository.changes(file)), repository.head())
    desired = versions_file.parse(repository.text(file) or "", str(file))
    versions_file.require_group_versions(desired, cluster.config.groups, str(file))
    if conflicts := history.conflicting_run_errors(journal, desired):
        raise Refused(conflicts)
    unfinished = history.unfinished_run(journal)
    is_applied = True
    if infrastructure is not None:
        require_merged(repository, infrastructure.directory, branch)  # it may be outside `folder`
        await infrastructure.prepare()  # also when resuming, since the checkout may be new
        for module in infrastructure.modules():
            require_merged(repository, module, branch)
        is_applied = await apply_terraform(
            cluster, infrastructure, before_rollout=True, resuming=bool(unfinished)
        )
    execute = partial(
        run, cluster, progress=progress, stop_listener=stop_listener, wait=False, probe=probe
    )

    async def upgrade() -> RunResult | None:
        plan = await plan_for_versions(cluster, desired)
        if len(plan.steps) <= 1:
            return None
        if not again:
            _require_not_canceled(cluster, merge)
            if reasons := out_of_band_upgrade_errors(repository, file, desired, plan):
                raise Refused(reasons)
        if needs_rehearsal(plan, cluster.config.policy):
            rehearsal = await rehearser(cluster, plan)
            _require_passed(cluster, plan, rehearsal, by=actor, accept=accept_rehearsal)
        names = dict.fromkeys(s.approval for s in plan.steps if s.approval)
        approve(cluster, plan, "plan", *names, by=actor, why=f"merge {merge.id}", commit=merge.id)
        return await execute(plan)

    result = await execute(unfinished) if unfinished else None
    if result is None or (result.done and history.is_rollback(journal, unfinished)):
        result = await upgrade()
    if infrastructure is None or is_applied or (result is not None and not result.done):
        return result
    await apply_terraform(cluster, infrastructure, before_rollout=False)
    # The apply may have changed a template in another way, such as its OS image.
    groups = [await driver.describe(fresh=True) for driver in cluster.groups.values()]
    if any(machine.outdated for group in groups for machine in group.active):
        return await upgrade() or result
    return result


def _require_not_canceled(cluster: Cluster, merge: Commit) -> None:
    if cancellation := history.cancellation_reason(cluster.journal, merge):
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


def require_merged(repository: Repository, folder: Path, branch: str) -> Commit:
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
            "merged changes. Add unrelated files, such as snapshots and keys, to .gitignore"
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
