"""Plan the upgrade to the versions in an environment's versions file."""

from pathlib import Path

from pawl.app.cluster import Cluster
from pawl.app.gitops.versions_file import DesiredVersions, committed_versions, pinned_releases
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.plan import Plan
from pawl.core.model.version import Version
from pawl.infra.git import Git


async def plan_for_versions(cluster: Cluster, versions: DesiredVersions) -> Plan:
    """Return a plan that brings the cluster to the given versions.

    The plan is not submitted for approval, because only a merge approves it.

    Raises:
        Refused: No safe plan exists.
    """
    return await plan(
        cluster,
        Goal(
            etcd=versions.get("etcd", ""),
            kubernetes=versions.get("kubernetes", ""),
            allow_untested=cluster.config.gitops.allow_untested,
            only=() if "kubernetes" in versions else ("etcd",),
        ),
        keep=False,
    )


def out_of_band_upgrade_errors(
    repository: Git, file: Path, desired: DesiredVersions, plan: Plan
) -> tuple[str, ...]:
    """Return an error for each product (Kubernetes or etcd) that someone upgraded outside of Git to
    a newer version than the one merged in Git.

    Any merge or schedule can trigger a CI job, and that job must not undo a manual upgrade.
    Downgrading from a version that was merged earlier is allowed.
    """
    running, desired = plan.source.releases, pinned_releases(desired)
    ahead = [
        p for p in desired if p in running and Version.parse(running[p]) > Version.parse(desired[p])
    ]
    history = list(committed_versions(repository, file)) if ahead else []
    return tuple(
        f"the cluster runs {p} {running[p]}, which was never merged. It was upgraded outside of "
        f"Git, and this would downgrade it to {desired[p]}. Merge the running version, or "
        "downgrade with: pawl gitops apply ENVIRONMENT --reapply"
        for p in ahead
        if all(versions.get(p) != running[p] for versions in history)
    )
