"""Roll back a run whose version change has been reverted in Git."""

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.gitops import history
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.app.rollback_selection import rehearsal_blocker, select_rollback
from pawl.app.rollbacks.history import History, read_history
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code
from pawl.core.model.plan import KEEP, Plan, Target
from pawl.core.model.version import Minor, Version
from pawl.core.planning.etcd import needs_downgrade, pending_cluster_minor
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.rules import etcd, rollback_limits


class Revert(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of a Git revert on a run.

    Attributes:
        plan: The rollback, or None if there is nothing to undo and the run only has to be aborted.
        irreversible: A message for each product that the rollback does not revert completely.
        products: The products that Git returns to their version from before the run.
        is_unfinished: Whether the journal has the run as unfinished.
    """

    run: str
    plan: Plan | None
    irreversible: tuple[str, ...]
    products: set[str]
    is_unfinished: bool


async def plan_revert(cluster: Cluster, desired: DesiredVersions) -> Revert | None:
    """Return the most complete rollback to the desired versions that loses no data.

    Return None if an ordinary plan is sufficient, because no unfinished run conflicts with these
    versions, and Kubernetes does not return to an earlier minor version.

    Raises:
        Refused: The versions are not a revert of the run, the run cannot be rolled back, or the
            readiness check has found a blocker.
    """
    run = history.unfinished_run(cluster.journal)
    if conflicts := history.conflicting_run_errors(cluster.journal, desired):
        if not (products := history.reverted_products(cluster.journal, run, desired)):
            raise Refused(conflicts)
        return await _revert(cluster, await read_history(cluster, run), run, desired, products)
    if run or "kubernetes" not in desired:
        return None
    return await _revert_minor_upgrade(cluster, desired)


async def _revert_minor_upgrade(cluster: Cluster, desired: DesiredVersions) -> Revert | None:
    """Return the rollback of the upgrade that took the API servers past the desired minor version,
    or None if there is no such upgrade in the cluster's records or in the journal."""
    minor = Minor.parse(desired["kubernetes"])
    past = await read_history(cluster)
    if all(v.minor_line <= minor for v in rollback_limits.api_server_versions(past.state)):
        return None
    if blocker := rollback_limits.downgrade_blocker(past.state, minor):
        raise Refused([f"{Code.NO_ROLLBACK} {blocker} Merge a newer version."])
    for record in past.upgrades:
        change = record.kubernetes
        if record.only or not (
            change and change.is_minor_upgrade and record.minor == str(minor + 1)
        ):
            continue
        products = {"kubernetes"}
        if desired.get("etcd") in record.etcd[:-1]:
            products.add("etcd")
        found = await _revert(cluster, past, record.run, desired, products)
        return found if found.plan else None
    return None


async def _revert(
    cluster: Cluster, past: History, run: str, desired: DesiredVersions, products: set[str]
) -> Revert:
    state, reasons = past.state, {}
    request = RollbackRequest(run=run, etcd=KEEP, only=("etcd",))
    if "kubernetes" in products:
        release = desired["kubernetes"]
        request = RollbackRequest(run=run, etcd=KEEP, kubernetes=release)
        blocker = rollback_limits.downgrade_blocker(state, Minor.parse(release))
        if blocker := blocker or rehearsal_blocker(cluster, state, Target(kubernetes=release), run):
            reasons["kubernetes"] = blocker
            request = msgspec.structs.replace(request, only=("nodes",))
    if "etcd" in products:
        version, current = Version.parse(desired["etcd"]), pending_cluster_minor(state)
        has_kubernetes = any(r.run == run and r.kubernetes for r in past.upgrades)
        blocker = None
        if reasons or (has_kubernetes and "kubernetes" not in products):
            blocker = "The run's later changes would have to be undone first."
        elif current and needs_downgrade(state, version):
            blocker = etcd.downgrade_blocker(current, version)
        if blocker:
            reasons["etcd"] = blocker
        else:
            request = msgspec.structs.replace(request, etcd=str(version))
    irreversible = tuple(
        f"{product} cannot be rolled back to {desired[product]} completely. {why}"
        for product, why in reasons.items()
    )
    plan = (await select_rollback(cluster, past, request)).plan
    if irreversible and plan is None:
        remedy = suggestion(
            t"Run {run} is unchanged. Keep its versions in Git, or run `pawl rollback {run}` "
            t"to list the remaining rollback paths."
        )
        raise Refused([*irreversible, remedy])
    return Revert(
        run=run,
        plan=plan,
        irreversible=irreversible,
        products=products,
        is_unfinished=run == history.unfinished_run(cluster.journal),
    )
