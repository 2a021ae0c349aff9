"""Roll back a run whose version change has been reverted in Git."""

from __future__ import annotations

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.gitops import history
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.app.observe import observe_with_retry
from pawl.app.rollback_paths import RollbackOptions, find_rollback_options, prepare_rollback
from pawl.core.engine import upgrade_records
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan, Step
from pawl.core.model.version import Minor, minor_of
from pawl.core.planning.rollback.paths import steps_to_undo
from pawl.core.planning.rollback.undo import minor_rollback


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
        return await _revert(cluster, await find_rollback_options(cluster, run), desired, products)
    if run or "kubernetes" not in desired:
        return None
    return await _revert_minor_upgrade(cluster, desired)


async def _revert_minor_upgrade(cluster: Cluster, desired: DesiredVersions) -> Revert | None:
    """Return the rollback of the upgrade that took the API servers past the desired minor version,
    or None if there is no such upgrade in the cluster's records or in the journal."""
    release, minor = desired["kubernetes"], Minor.parse(desired["kubernetes"])
    state = await observe_with_retry(cluster.observer, cluster.clock)
    if not any(a.version and Minor.parse(a.version) > minor for a in state.api_servers):
        return None
    recorded = await upgrade_records.read(cluster.kube, state)
    if not (run := recorded[1].run if recorded else history.upgrade_from(cluster.journal, minor)):
        return None
    options = await find_rollback_options(cluster, run)
    if (rollback := minor_rollback(minor, options.state)) and rollback.closed:
        raise Refused([f"PAWL-P008 {rollback.path.description} Merge a newer version."])
    before, products = options.plan.source.versions, {"kubernetes"}
    if desired.get("etcd") in {*before.get("etcd", ())} - {options.plan.target.etcd}:
        products.add("etcd")
    found = await _revert(cluster, options, desired, products)
    if found.plan and found.plan.origin and found.plan.origin.from_minor:
        previous = found.plan.target.kubernetes
        if release not in (previous, *before.get("kube-apiserver", ())):
            reason = f"PAWL-P008 A rollback returns to {previous}. Merge that before {release}."
            raise Refused([reason])
    return found if found.plan else None


async def _revert(
    cluster: Cluster, options: RollbackOptions, desired: DesiredVersions, products: set[str]
) -> Revert:
    run = options.view.run
    is_unfinished = run == history.unfinished_run(cluster.journal)

    def is_kept(step: Step) -> bool:
        if _product(step) not in products:
            return True
        if is_unfinished or step.phase == "etcd":
            return False
        hop = minor_of([*step.id.split("/"), ""][1])  # A run can span several minor versions.
        return hop is not None and hop <= Minor.parse(desired["kubernetes"])

    changes = list(steps_to_undo(options.plan, options.plan.steps, options.view, options.state))
    position = {"": -1} | {step.id: n for n, step in enumerate(options.plan.steps)}
    kept = max((position[s.id] for s, _ in changes if is_kept(s)), default=-1)
    changes = [(step, rollback) for step, rollback in changes if not is_kept(step)]
    paths = [p for p in options.paths if not p.restores and position[p.to_step] >= kept]
    end = position[paths[-1].to_step] if paths else len(position)
    reasons: dict[str, str] = {}
    for step, rollback in changes:
        if rollback.closed or rollback.stays:
            reasons.setdefault(_product(step), rollback.stays or rollback.path.description)
    for step in (s for s, _ in changes if position[s.id] <= end):
        reasons.setdefault(_product(step), "The run's later changes would have to be undone first.")
    irreversible = tuple(
        f"{product} cannot be rolled back to {desired[product]} completely. {why}"
        for product, why in reasons.items()
    )
    if irreversible and not paths:
        remedy = (
            f"Run {run} is unchanged. Keep its versions in Git, or run "
            f"`pawl rollback {run}` to list the remaining rollback paths."
        )
        raise Refused([*irreversible, remedy])
    # `prepare_rollback` selects the first path.
    selected = msgspec.structs.replace(options, paths=tuple(paths[-1:]))
    plan = (await prepare_rollback(selected, cluster)).plan if paths else None
    return Revert(
        run=run,
        plan=plan,
        irreversible=irreversible,
        products=products,
        is_unfinished=is_unfinished,
    )


def _product(step: Step) -> str:
    return "etcd" if step.phase == "etcd" else "kubernetes"
