"""Offer versions by a commit: those that were proven to the next environment, or the ones before to
the same. A person opens and merges the pull request."""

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
    """A branch with one commit that changes an environment's versions; None where there is nothing
    to offer."""

    branch: str
    versions: Bundle
    commit: Commit | None


class Returned(msgspec.Struct, frozen=True, kw_only=True):
    """What a revert would do. `back`: plans by product; `kept`: why a product cannot go back."""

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
    """Offer what runs in `source` to the next environment, with the report on its run as evidence.
    Raises `Refused` with every reason why that is no proof yet."""
    file = Path(source.config.gitops.versions)
    versions = bundle.read(repository.text(file) or "", str(file))
    there = Path(to.versions)
    old = repository.text(there)
    if old is None:
        raise Refused([f"{there} is not committed: {to_name} has no versions to replace"])
    new = dict(versions.items() - bundle.read(old, str(there)).items())
    reports = proof(source, versions, name, accepted, new)
    text = bundle.with_versions(old, versions, str(there))
    branch = f"promote/{_word(to_name)}-{_word(bundle.told(versions))}"
    if not new:
        return Offered(branch=branch, versions=versions, commit=None)
    proven = "\n\n".join(evidence(report, name, accepted) for report in reports)
    message = f"{to_name}: {bundle.told(versions)}\n\n{proven}"
    commit = repository.propose(branch, there, text, message)
    return Offered(branch=branch, versions=versions, commit=commit)


async def revert(
    cluster: Cluster,
    repository: Repository,
    name: str,
    infrastructure: Infrastructure | None = None,
) -> Returned:
    """Tell which of the versions of the last change can be taken back, and offer those that can. A
    version that its product refuses to leave stays. Raises `Refused` where nothing was changed, or
    a run is under way, which `pawl rollback` takes back."""
    if run := begun.unfinished(cluster.journal):
        raise Refused([f"run {run} is not over; this takes it back: pawl rollback {run}"])
    if infrastructure is not None:
        await infrastructure.prepare()
    file = Path(cluster.config.gitops.versions)
    text = repository.text(file) or ""
    now = bundle.read(text, str(file))
    before = _before(repository, file, now)
    changed = {p: v for p, v in bundle.exact(before).items() if now.get(p) != v}
    back: dict[str, Plan] = {}
    kept: dict[str, tuple[str, ...]] = {}
    for product, version in changed.items():
        try:
            back[product] = await planned(cluster, {product: version})
        except Refused as refused:
            kept[product] = refused.reasons
    if not back:
        return Returned(before=before, back=back, kept=kept, offered=None)
    versions = {p: v for p, v in changed.items() if p in back}
    branch = f"revert/{_word(name)}-{_word(bundle.told(versions))}"
    message = f"{name}: back to {bundle.told(versions)}"
    commit = repository.propose(
        branch, file, bundle.with_versions(text, versions, str(file)), message
    )
    offered = Offered(branch=branch, versions=versions, commit=commit)
    return Returned(before=before, back=back, kept=kept, offered=offered)


def _before(repository: Repository, file: Path, now: Bundle) -> Bundle:
    """Return the newest committed versions that differ from those of now and can be read."""
    for found in bundle.committed(repository, file):
        if found != now:
            return found
    raise Refused([f"{file} was never committed with other versions: there is nothing to revert"])


def _word(text: str) -> str:
    """Return the text as a part of a branch's name."""
    return re.sub(r"[^A-Za-z0-9.]+", "-", text).strip("-.")
