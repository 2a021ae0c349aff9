"""Create commits that promote verified versions to the next environment or revert a change.

The operator opens and merges the pull request.
"""

import re
from pathlib import Path

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.gitops import versions_file
from pawl.app.gitops.desired_plan import plan_for_versions
from pawl.app.gitops.promotion_checks import AcceptedFailures, format_evidence, require_promotable
from pawl.app.gitops.reverting import plan_revert
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan
from pawl.core.model.settings.gitops import GitopsConfig
from pawl.infra.git import Commit, Git
from pawl.infra.terraform_cli.command import Terraform


class ProposedChange(msgspec.Struct, frozen=True, kw_only=True):
    """A branch with a single commit that changes an environment's versions.

    `commit` is None if the environment already has these versions.
    """

    branch: str
    versions: DesiredVersions
    commit: Commit | None


class RevertResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of preparing a revert to the previously committed versions (`before`).

    `downgrade_plans` holds a downgrade plan for each product that can be reverted. `blockers` holds
    the reasons why each of the other products cannot. The plan is None if an unfinished run has not
    changed the product yet.
    """

    before: DesiredVersions
    downgrade_plans: dict[str, Plan | None]
    blockers: dict[str, tuple[str, ...]]
    change: ProposedChange | None


def promote(
    source: Cluster,
    repository: Git,
    name: str,
    to: GitopsConfig,
    to_name: str,
    accepted: AcceptedFailures,
) -> ProposedChange:
    """Promote the versions that the `source` cluster runs to the next environment, by committing
    them to a new Git branch.

    The commit message includes the run report as evidence.

    Raises:
        Refused: The runs in `source` do not qualify for promotion. The error lists every reason.
    """
    file = Path(source.config.gitops.versions)
    versions = versions_file.parse(repository.text(file) or "", str(file))
    target_file = Path(to.versions)
    old = repository.text(target_file)
    if old is None:
        raise Refused(
            [f"cannot promote to {to_name}: its versions file {target_file} is not committed"]
        )
    new = dict(versions.items() - versions_file.parse(old, str(target_file)).items())
    reports = require_promotable(source, versions, name, accepted, new)
    text = versions_file.with_versions(old, versions, str(target_file))
    branch = f"promote/{_slugify(to_name)}-{_slugify(versions_file.format_versions(versions))}"
    if not new:
        return ProposedChange(branch=branch, versions=versions, commit=None)
    evidence_text = "\n\n".join(format_evidence(report, name, accepted) for report in reports)
    message = f"{to_name}: {versions_file.format_versions(versions)}\n\n{evidence_text}"
    commit = repository.propose(branch, target_file, text, message)
    return ProposedChange(branch=branch, versions=versions, commit=commit)


async def revert(
    cluster: Cluster,
    repository: Git,
    name: str,
    infrastructure: Terraform | None = None,
) -> RevertResult:
    """Commit a revert of the last version change to a new branch.

    A product that cannot be downgraded keeps its current version.

    Raises:
        Refused: The versions have never changed.
    """
    if infrastructure is not None:
        await infrastructure.prepare()
    file = Path(cluster.config.gitops.versions)
    text = repository.text(file) or ""
    current = versions_file.parse(text, str(file))
    previous = _previous_versions(repository, file, current)
    changed = {
        p: v for p, v in versions_file.pinned_releases(previous).items() if current.get(p) != v
    }
    downgrade_plans: dict[str, Plan | None] = {}
    blockers: dict[str, tuple[str, ...]] = {}
    for product, version in sorted(changed.items(), reverse=True):  # A rollback ends with etcd.
        try:
            reverted = {p: changed[p] for p in (*downgrade_plans, product)}
            rollback = await plan_revert(cluster, current | reverted)
            if rollback is None or not (rollback.is_unfinished or product in rollback.products):
                downgrade_plans[product] = await plan_for_versions(cluster, {product: version})
            elif rollback.irreversible:
                blockers[product] = rollback.irreversible
            else:
                downgrade_plans[product] = rollback.plan
        except Refused as refused:
            blockers[product] = refused.reasons
    if not downgrade_plans:
        return RevertResult(
            before=previous, downgrade_plans=downgrade_plans, blockers=blockers, change=None
        )
    versions = {p: v for p, v in changed.items() if p in downgrade_plans}
    branch = f"revert/{_slugify(name)}-{_slugify(versions_file.format_versions(versions))}"
    message = f"{name}: revert to {versions_file.format_versions(versions)}"
    commit = repository.propose(
        branch, file, versions_file.with_versions(text, versions, str(file)), message
    )
    change = ProposedChange(branch=branch, versions=versions, commit=commit)
    return RevertResult(
        before=previous, downgrade_plans=downgrade_plans, blockers=blockers, change=change
    )


def _previous_versions(repository: Git, file: Path, current: DesiredVersions) -> DesiredVersions:
    """Return the most recent valid Kubernetes and etcd versions in the Git history that differ from
    the current ones."""
    for found in versions_file.committed_versions(repository, file):
        if found != current:
            return found
    raise Refused([f"{file} was never committed with other versions: there is nothing to revert"])


def _slugify(text: str) -> str:
    """Convert text to a string that is valid in a Git branch name."""
    return re.sub(r"[^A-Za-z0-9.]+", "-", text).strip("-.")
