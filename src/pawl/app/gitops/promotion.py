"""Create commits that promote verified versions to the next environment or revert a change.

The operator opens and merges the pull request.
"""

from __future__ import annotations

import re
from pathlib import Path

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.gitops import begun, bundle
from pawl.app.gitops.bundle import Bundle
from pawl.app.gitops.planned import planned
from pawl.app.gitops.proof import Accepted, evidence, proof
from pawl.model.errors import Refused
from pawl.model.plan import Plan
from pawl.model.settings.gitops import GitopsConfig
from pawl.ports.declared import Infrastructure
from pawl.ports.repository import Commit, Repository


class Offered(msgspec.Struct, frozen=True, kw_only=True):
    """A branch with a single commit that changes an environment's versions.

    `commit` is None if the environment already has these versions.
    """

    branch: str
    versions: Bundle
    commit: Commit | None


class Returned(msgspec.Struct, frozen=True, kw_only=True):
    """The result of preparing a revert to the previously committed versions (`before`).

    `back` holds a downgrade plan for each product that can be reverted. `kept` holds the reasons
    why each of the other products cannot.
    """

    before: Bundle
    back: dict[str, Plan]
    kept: dict[str, tuple[str, ...]]
    offered: Offered | None


def promote(
    source: Cluster,
    repository: Repository,
    name: str,
    to: GitopsConfig,
    to_name: str,
    accepted: Accepted,
) -> Offered:
    """Commit the versions that `source` runs to a new branch for the next environment.

    The commit message includes the run report as evidence.

    Raises:
        Refused: The runs in `source` do not qualify for promotion. The error lists every reason.
    """
    file = Path(source.config.gitops.versions)
    versions = bundle.read(repository.text(file) or "", str(file))
    target_file = Path(to.versions)
    old = repository.text(target_file)
    if old is None:
        raise Refused(
            [f"cannot promote to {to_name}: its versions file {target_file} is not committed"]
        )
    new = dict(versions.items() - bundle.read(old, str(target_file)).items())
    reports = proof(source, versions, name, accepted, new)
    text = bundle.with_versions(old, versions, str(target_file))
    branch = f"promote/{_word(to_name)}-{_word(bundle.told(versions))}"
    if not new:
        return Offered(branch=branch, versions=versions, commit=None)
    evidence_text = "\n\n".join(evidence(report, name, accepted) for report in reports)
    message = f"{to_name}: {bundle.told(versions)}\n\n{evidence_text}"
    commit = repository.propose(branch, target_file, text, message)
    return Offered(branch=branch, versions=versions, commit=commit)


async def revert(
    cluster: Cluster,
    repository: Repository,
    name: str,
    infrastructure: Infrastructure | None = None,
) -> Returned:
    """Commit a revert of the last version change to a new branch.

    A product that cannot be downgraded keeps its current version.

    Raises:
        Refused: The versions have never changed, or a run is unfinished. Use `pawl rollback` for an
            unfinished run.
    """
    if run := begun.unfinished(cluster.journal):
        raise Refused([f"run {run} is unfinished. To roll it back: pawl rollback {run}"])
    if infrastructure is not None:
        await infrastructure.prepare()
    file = Path(cluster.config.gitops.versions)
    text = repository.text(file) or ""
    current = bundle.read(text, str(file))
    previous = _before(repository, file, current)
    changed = {p: v for p, v in bundle.exact(previous).items() if current.get(p) != v}
    downgrade_plans: dict[str, Plan] = {}
    blockers: dict[str, tuple[str, ...]] = {}
    for product, version in changed.items():
        try:
            downgrade_plans[product] = await planned(cluster, {product: version})
        except Refused as refused:
            blockers[product] = refused.reasons
    if not downgrade_plans:
        return Returned(before=previous, back=downgrade_plans, kept=blockers, offered=None)
    versions = {p: v for p, v in changed.items() if p in downgrade_plans}
    branch = f"revert/{_word(name)}-{_word(bundle.told(versions))}"
    message = f"{name}: revert to {bundle.told(versions)}"
    commit = repository.propose(
        branch, file, bundle.with_versions(text, versions, str(file)), message
    )
    change = Offered(branch=branch, versions=versions, commit=commit)
    return Returned(before=previous, back=downgrade_plans, kept=blockers, offered=change)


def _before(repository: Repository, file: Path, now: Bundle) -> Bundle:
    """Return the most recent valid committed versions that differ from the current ones."""
    for found in bundle.committed(repository, file):
        if found != now:
            return found
    raise Refused([f"{file} was never committed with other versions: there is nothing to revert"])


def _word(text: str) -> str:
    """Convert text to a string that is valid in a Git branch name."""
    return re.sub(r"[^A-Za-z0-9.]+", "-", text).strip("-.")
