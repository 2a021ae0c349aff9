"""Run what was merged. The merge is the approval.

A runner may be killed at any time, and the job started again: the same commit goes on where the
cluster stands, and one that has landed does nothing. What was not merged to the protected branch is
never run, nor a commit that a newer one has replaced, nor a merge whose run a person has given up,
or whose versions a person has left for newer ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.drive import Orders, no_orders
from pawl.app.gitops import begun, bundle
from pawl.app.gitops.planned import gone_further, planned
from pawl.app.gitops.proposing import machines_touched
from pawl.app.orders import approve
from pawl.app.progress import SILENT, Progress, Result
from pawl.app.run import run
from pawl.model.errors import Refused
from pawl.model.settings.machines import HostConfig
from pawl.ports.declared import Infrastructure
from pawl.ports.repository import Commit, Repository
from pawl.terraform.policy import elsewhere

NAMED = 3
"""Files that differ from what is merged and are named."""


async def land(
    cluster: Cluster,
    repository: Repository,
    folder: Path,
    infrastructure: Infrastructure | None = None,
    *,
    branch: str = "main",
    actor: str = "unknown",
    again: bool = False,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
    probe: bool = True,
) -> Result | None:
    """Bring the cluster to the versions that were merged, and return how the run ended; None where
    it runs them already. `folder` holds all that describes the environment. `again`: also where a
    person has given up the run of this merge, or gone further. Raises `Refused` with every
    reason.

    The CI job supplies the protected `branch` and the `actor` who is recorded as the approver. A
    commit controls its own pawl.yaml and its author field, so neither can be trusted for that.
    """
    config, journal = cluster.config.gitops, cluster.journal
    merged(repository, folder, branch)
    file = Path(config.versions)
    merge = next(iter(repository.changes(file)), repository.head())
    wanted = bundle.read(repository.text(file) or "", str(file))
    if held := begun.in_the_way(journal, wanted):
        raise Refused(held)
    unfinished = begun.unfinished(journal)
    if infrastructure is not None:
        merged(repository, infrastructure.directory, branch)  # it may lie elsewhere
        await infrastructure.prepare()  # also where a run goes on: this may be another checkout
        for module in infrastructure.modules():
            merged(repository, module, branch)
        cluster.lock.acquire()  # or Locked: a run's own plans of Terraform would go stale
        try:
            await apply_beside(infrastructure, cluster.config.hosts, goes_on=bool(unfinished))
        finally:
            cluster.lock.release()
    if unfinished:
        back = begun.goes_back(journal, unfinished)
        result = await run(
            cluster, unfinished, progress=progress, orders=orders, wait=False, probe=probe
        )
        if not (back and result.done):
            return result
    made = await planned(cluster, wanted)
    if len(made.steps) <= 1:
        return None
    if not again and (why := begun.given_up(journal, merge)):
        raise Refused(
            [
                f"{why} (merge {merge.id[:12]}). Revert that merge, or order it once more: "
                "pawl gitops apply ENVIRONMENT --again"
            ]
        )
    if not again and (reasons := gone_further(repository, file, wanted, made)):
        raise Refused(reasons)
    names = dict.fromkeys(s.approval for s in made.steps if s.approval)
    approve(cluster, made, "plan", *names, by=actor, why=begun.reason(merge))
    return await run(cluster, made, progress=progress, orders=orders, wait=False, probe=probe)


def merged(repository: Repository, folder: Path, branch: str) -> Commit:
    """Return the commit that is checked out. Raises `Refused` unless it is what the protected
    branch says of this environment."""
    commit = repository.head()
    reasons = []
    if differ := repository.uncommitted(folder):
        names = ", ".join(differ[:NAMED]) + (" …" if differ[NAMED:] else "")
        reasons.append(
            f"{folder} differs from commit {commit.id[:12]} in {names}: only what is merged runs. "
            "What belongs to no environment, such as snapshots and keys, is for .gitignore"
        )
    there = repository.on(branch)
    if there is None:
        reasons.append(
            f"the branch {branch} is not known here, so nobody can tell whether commit "
            f"{commit.id[:12]} was merged: fetch it, or pass the right one with --branch"
        )
    elif not there:
        reasons.append(
            f"commit {commit.id[:12]} is not on the protected branch {branch}: merge it first"
        )
    elif newer := repository.newer(branch, folder):
        reasons.append(
            f"commit {newer.id[:12]} ({newer.subject}) is newer and changes {folder} too: run that"
        )
    if reasons:
        raise Refused(reasons)
    return commit


async def apply_beside(
    infrastructure: Infrastructure, hosts: Sequence[HostConfig], *, goes_on: bool
) -> None:
    """Apply the merged Terraform configuration, or raise `Refused` if the policy forbids its plan.

    Before a run resumes (`goes_on`), a forbidden plan is skipped instead, because the run may have
    left a machine partly replaced.
    """
    declared = await infrastructure.plan()
    harm = machines_touched(declared)
    if other := elsewhere(declared, hosts):
        raise Refused([f"Terraform would work on another cluster: {o}" for o in other])
    if harm and not goes_on:
        raise Refused([f"Terraform's plan is not allowed: {h}" for h in harm])
    if not harm and (
        declared.changes or any(not o.nothing for o in declared.output_changes.values())
    ):
        await infrastructure.apply()
    else:
        infrastructure.discard()
