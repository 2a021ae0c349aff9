"""Tell, in a pull request, what its merge will do. Nothing is changed."""

from __future__ import annotations

from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.gitops import begun, bundle
from pawl.app.gitops.planned import gone_further, planned
from pawl.model.errors import PawlError, Refused, StepFailed
from pawl.ports.declared import Infrastructure
from pawl.ports.repository import Repository
from pawl.report.proposal import Proposal
from pawl.terraform.plan import TerraformPlan
from pawl.terraform.policy import beside, elsewhere, touched


async def propose(
    cluster: Cluster,
    environment: str,
    infrastructure: Infrastructure | None = None,
    repository: Repository | None = None,
) -> Proposal:
    """Return what a merge of the versions that lie there now does to this environment. `repository`
    holds them, where they are committed."""
    file = Path(cluster.config.gitops.versions)
    wanted = bundle.read(text_of(file), str(file))
    applied: tuple[str, ...] = ()
    harm: tuple[str, ...] = ()
    if infrastructure is not None:
        await infrastructure.prepare()
        declared = await infrastructure.plan()
        infrastructure.discard()
        harm = machines_touched(declared) + elsewhere(declared, cluster.config.hosts)
        applied = beside(declared)
    plan, refused = None, begun.in_the_way(cluster.journal, wanted)
    if not refused:
        try:
            plan = await planned(cluster, wanted)
            if repository is not None and len(plan.steps) > 1:
                refused = gone_further(repository, file, wanted, plan)
        except Refused as why:
            refused = why.reasons
    return Proposal(
        environment=environment,
        wanted=wanted,
        plan=plan,
        refused=refused,
        applied=applied,
        touched=harm,
    )


def origin(repository: Repository, *folders: Path) -> str:
    """Return which commit the files of these folders are of; "" where one is in no repository."""
    try:
        commit, more = repository.head(), any(map(repository.uncommitted, folders))
    except PawlError:
        return ""
    return f"commit {commit.id[:12]}" + (", and files that are not committed" if more else "")


def machines_touched(declared: TerraformPlan) -> tuple[str, ...]:
    """Return the policy violations of a plan. Raises StepFailed if its output is malformed."""
    try:
        return touched(declared)
    except ValueError as error:
        raise StepFailed(f"{error}; see `pawl terraform check`") from error


def text_of(file: Path) -> str:
    """Return the file's text. Raises Refused where it is not there."""
    try:
        return file.read_text()
    except (OSError, UnicodeError) as error:
        why = error.strerror if isinstance(error, OSError) else "it is no text"
        raise Refused(
            [
                f"{file} cannot be read ({why}): it holds the versions of this "
                'environment, such as {"etcd": "3.6.14"}; gitops.versions names it'
            ]
        ) from error
