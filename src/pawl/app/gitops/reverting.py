"""Roll back an unfinished run whose version change has been reverted in Git."""

from __future__ import annotations

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.gitops import history
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.app.rollback_paths import find_rollback_options, prepare_rollback
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan, Step
from pawl.core.planning.rollback.paths import steps_to_undo


class Revert(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of a Git revert on an unfinished run.

    Attributes:
        plan: The rollback, or None if there is nothing to undo and the run only has to be aborted.
        irreversible: A message for each product that the rollback does not revert completely.
    """

    run: str
    plan: Plan | None
    irreversible: tuple[str, ...]


async def plan_revert(cluster: Cluster, desired: DesiredVersions) -> Revert | None:
    """Return the most complete rollback of the unfinished run that loses no data. Return None if no
    unfinished run conflicts with the desired versions.

    Raises:
        Refused: The versions are not a revert of that run, or no change can be rolled back.
    """
    if not (conflicts := history.conflicting_run_errors(cluster.journal, desired)):
        return None
    run = history.unfinished_run(cluster.journal)
    if not (products := history.reverted_products(cluster.journal, run, desired)):
        raise Refused(conflicts)
    options = await find_rollback_options(cluster, run)
    changes = list(steps_to_undo(options.plan.steps, options.view, options.state))
    position = {"": -1} | {step.id: n for n, step in enumerate(options.plan.steps)}
    kept = max((position[s.id] for s, _ in changes if _product(s) not in products), default=-1)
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
        if product in products
    )
    if irreversible and not paths:
        remedy = (
            f"Run {run} is unchanged. Keep its versions in Git to finish it, or run "
            f"`pawl rollback {run}` to list the remaining rollback paths."
        )
        raise Refused([*irreversible, remedy])
    # `prepare_rollback` selects the first path.
    selected = msgspec.structs.replace(options, paths=tuple(paths[-1:]))
    plan = (await prepare_rollback(selected, cluster)).plan if paths else None
    return Revert(run=run, plan=plan, irreversible=irreversible)


def _product(step: Step) -> str:
    return "etcd" if step.phase == "etcd" else "kubernetes"
