"""Preview what merging a pull request would do to an environment, without changing it."""

from pathlib import Path

from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.gitops import history, terraform_changes, versions_file
from pawl.app.gitops.desired_plan import out_of_band_upgrade_errors, plan_for_versions
from pawl.app.gitops.reverting import plan_revert
from pawl.core import user_files
from pawl.core.model.errors import PawlError, Refused
from pawl.core.report.proposal import Proposal
from pawl.infra.git import Git
from pawl.infra.terraform_cli.command import Terraform


async def propose(
    cluster: Cluster,
    environment: str,
    infrastructure: Terraform | None = None,
    repository: Git | None = None,
) -> Proposal:
    """Return the changes that merging the checked-out versions file would make to an environment.

    If `repository` is given, its history is used to detect upgrades made outside of Git.
    """
    file = Path(cluster.config.gitops.versions)
    desired = versions_file.parse(read_versions_text(file), str(file))
    versions_file.require_group_versions(desired, cluster.config.groups, str(file))
    proposal = Proposal(environment=environment, desired_versions=desired)
    if cluster.templates:
        cluster.templates.use_merged_files()
    if infrastructure is not None:
        await infrastructure.prepare()
        found = await terraform_changes.review(cluster, infrastructure)
        infrastructure.discard()
        proposal = replace(
            proposal,
            applied=found.summary,
            affects_groups=found.affects_groups,
            policy_violations=(found.mismatch,) if found.mismatch else found.violations,
        )
    if (resumed := history.unfinished_rollback(cluster.journal, desired)) and resumed.origin:
        return replace(proposal, plan=resumed, reverted_run=resumed.origin.run)
    try:
        if revert := await plan_revert(cluster, desired):
            proposal = replace(proposal, reverted_run=revert.run, irreversible=revert.irreversible)
            if revert.is_unfinished or revert.plan is None:
                return replace(proposal, plan=revert.plan)
            plan = revert.plan
        else:
            plan = await plan_for_versions(cluster, desired)
    except Refused as error:
        return replace(proposal, refused=error.reasons, blockers=error.blockers)
    if repository is not None and len(plan.steps) > 1:
        refused = out_of_band_upgrade_errors(repository, file, desired, plan)
        proposal = replace(proposal, refused=refused)
    return replace(proposal, plan=plan)


def describe_checkout(repository: Git, *folders: Path) -> str:
    """Describe the checked-out commit and whether the directories have uncommitted changes.

    Returns an empty string if a directory is not in a Git repository.
    """
    try:
        commit, is_dirty = repository.head(), any(map(repository.uncommitted, folders))
    except PawlError:
        return ""
    return f"commit {commit.id[:12]}" + (", with uncommitted changes" if is_dirty else "")


def read_versions_text(file: Path) -> str:
    """Return the contents of the versions file. Raises `Refused` if it cannot be read."""
    try:
        return user_files.read_text(file, errors="surrogateescape")
    except OSError as error:
        cause = error.strerror
        raise Refused(
            [
                f"{file} cannot be read ({cause}). This file, set by gitops.versions, must contain "
                'the versions for this environment, such as {"etcd": "3.6.14"}'
            ]
        ) from error
