"""The plan to the versions of an environment's file."""

from __future__ import annotations

from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.gitops.bundle import Bundle, committed, exact
from pawl.app.plan import Goal, Part, Strategy, plan
from pawl.model.plan import Plan
from pawl.model.version import Version
from pawl.planning.etcd import needs_downgrade
from pawl.ports.repository import Repository


async def planned(cluster: Cluster, versions: Bundle) -> Plan:
    """Return the plan that brings the cluster to these versions. `gitops.replaces` says whose
    machines are made anew, but etcd goes down a minor on those that it has. Raises `Refused`.

    Nobody is asked to approve it: a pull request is none yet, and a merge approves by itself."""
    strategies: dict[Part, Strategy] = dict.fromkeys(cluster.config.gitops.replaces, "replace")
    if "etcd" in strategies and "etcd" in exact(versions):
        state = await cluster.observer.observe()
        if needs_downgrade(state, Version.parse(versions["etcd"])):
            strategies["etcd"] = "in-place"
    return await plan(
        cluster,
        Goal(
            etcd=versions.get("etcd", ""),
            kubernetes=versions.get("kubernetes", ""),
            strategies=strategies,
            allow_untested=cluster.config.gitops.allow_untested,
            only=() if "kubernetes" in versions else ("etcd",),
        ),
        keep=False,
    )


def gone_further(repository: Repository, file: Path, wanted: Bundle, made: Plan) -> tuple[str, ...]:
    """Return what runs in a newer release than is merged, a sentence each, and was never merged: a
    person has upgraded it. The next job, which any merge or a schedule starts, must not take that
    back; a merge that goes back from what was merged before does."""
    runs, wanted = made.source.releases, exact(wanted)
    ahead = [p for p in wanted if p in runs and Version.parse(runs[p]) > Version.parse(wanted[p])]
    known = list(committed(repository, file)) if ahead else []
    return tuple(
        f"{p} {runs[p]} runs, and was never merged: somebody has upgraded it otherwise, and this "
        f"would take it back to {wanted[p]}. Merge what runs, or order that: "
        "pawl gitops apply ENVIRONMENT --again"
        for p in ahead
        if all(versions.get(p) != runs[p] for versions in known)
    )
