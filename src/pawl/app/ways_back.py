"""Compute the rollback paths of a run for `pawl rollback` and the web UI."""

from __future__ import annotations

import sys
from pathlib import Path

import msgspec

from pawl.app.observe import observe_twice
from pawl.engine import plan_records
from pawl.engine.checksums import completed
from pawl.engine.run_journal import view_of
from pawl.engine.tools import Tools
from pawl.model import backup
from pawl.model.backup import Kept
from pawl.model.errors import Refused
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan
from pawl.model.similar_findings import merge_unread
from pawl.planning.ways_back import restore
from pawl.planning.ways_back.steps import plan_back, plan_before_restore
from pawl.planning.ways_back.ways import Way, open_ways
from pawl.rules import interrupted
from pawl.rules.run_view import RunView


class WaysBack(msgspec.Struct, frozen=True, kw_only=True):
    """The available rollback paths of a run, nearest first.

    `made` holds the run's etcd snapshots whose files still exist, keyed by the step that took them.
    `lost` holds a message for each snapshot that a path needs but whose file is missing.
    """

    plan: Plan
    view: RunView
    state: ClusterState
    ways: tuple[Way, ...]
    made: dict[str, Kept]
    lost: tuple[str, ...] = ()


class Taken(msgspec.Struct, frozen=True, kw_only=True):
    """The procedure for a rollback path: either a plan or a script that restores an etcd snapshot.

    If `then` is true, the plan only prepares a restore. Requesting the same path after the plan has
    run returns the script.
    """

    way: Way
    plan: Plan | None = None
    then: bool = False
    commands: str = ""


async def ways_back(session: Tools, run: str) -> WaysBack:
    """Observe the cluster and return the available rollback paths of a run.

    Raises:
        Refused: Part of the cluster is unavailable, other than components that the run itself
            stopped, or the hosts have no record of the run's plan.
    """
    view = view_of(session.journal, run)
    plan = session.journal.plan(view.plan)
    if not await plan_records.read(session, plan):  # a rollback copies values from this plan
        raise Refused(
            [
                f"PAWL-P006 run {run}: no etcd or control plane host has a record that pawl "
                f"started plan {plan.digest[:12]}, so pawl does not derive a rollback from it. "
                "Plan a downgrade to the older version instead, with `pawl plan --to VERSION`."
            ]
        )
    state = await observe_twice(session.observer, session.clock)
    unavailable = [u for u in state.unread if not interrupted.explained(u, state, plan.target)]
    if unavailable:
        reasons = [
            f"{source} could not be read: {why}" for source, why in merge_unread(unavailable)
        ]
        reasons.append(
            "pawl needs the full cluster state to determine the available rollback paths. "
            "Restore the unavailable components first."
        )
        raise Refused(reasons)
    snapshots: dict[str, Kept] = {}
    for snapshot in backup.kept(session.journal.evidence(backup.EVIDENCE)):
        exists = await session.etcd.saved(Path(snapshot.backup.path), snapshot.backup.size)
        if snapshot.run == run and exists:
            snapshots[snapshot.backup.step] = snapshot
    candidates = open_ways(plan, view, state)
    missing = tuple(
        f"the snapshot of {w.kept}, which a rollback needs, is no longer where it was saved."
        for w in candidates
        if w.restores and w.kept not in snapshots
    )
    paths = tuple(w for w in candidates if not w.restores or w.kept in snapshots)
    return WaysBack(plan=plan, view=view, state=state, ways=paths, made=snapshots, lost=missing)


async def take(found: WaysBack, session: Tools, to_step: str = "") -> Taken:
    """Return the procedure for rolling back to `to_step`, by default along the nearest path.

    Raises:
        Refused: The requested path is unavailable, or there is no rollback path.
        ArtifactError: An old release that a new machine needs cannot be downloaded.
    """
    config, state = session.config, found.state
    selected = next((w for w in found.ways if w.kept == to_step), None)
    if not to_step and found.ways:
        selected = found.ways[0]
    if selected is None or not selected.restores:
        target_step = selected.kept if selected else to_step
        plan = plan_back(found.plan, found.view, state, config, target_step)
        plan = await completed(plan, state, session.artifacts, session.runtime)
        return Taken(way=selected or Way(exit=plan.steps[0].exit, kept=to_step), plan=plan)
    snapshot = found.made[selected.kept]
    versions = restore.restored(found.plan, state, snapshot)
    preparation = plan_before_restore(
        found.plan, found.view, state, config, selected.kept, versions
    )
    if preparation is not None:
        preparation = await completed(preparation, state, session.artifacts, session.runtime)
        return Taken(way=selected, plan=preparation, then=True)
    verifier = (
        sys.executable,
        "-m",
        "pawl",
        "etcd",
        "verify",
        f"--config={session.path.absolute()}",
    )
    return Taken(way=selected, commands=restore.script(state, config, snapshot, versions, verifier))


async def nodes_back(found: WaysBack, session: Tools) -> Plan:
    """Return a plan that rolls back only the nodes or the most recently changed add-on.

    Raises `Refused` if the run's latest change was to something else.
    """
    if not found.ways or found.plan.after(found.ways[0].kept).phase not in ("nodes", "add-ons"):
        raise Refused(
            [
                "PAWL-P008 No node has been changed yet, so no node can be rolled back. Run "
                "`pawl rollback` to list the rollback paths."
            ]
        )
    procedure = await take(found, session)
    assert procedure.plan is not None  # rolling back only nodes never needs a snapshot restore
    return procedure.plan
