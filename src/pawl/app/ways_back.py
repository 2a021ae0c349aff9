"""The ways back of one run, as `pawl rollback` and a page ask for them: data, nothing printed."""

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
    """The open ways back of a run, nearest first.

    `made`: the run's snapshots whose files still exist, by the step that made them. `lost`: a
    sentence for each snapshot that a way back needs and whose file is missing."""

    plan: Plan
    view: RunView
    state: ClusterState
    ways: tuple[Way, ...]
    made: dict[str, Kept]
    lost: tuple[str, ...] = ()


class Taken(msgspec.Struct, frozen=True, kw_only=True):
    """How a way is taken: by a plan of pawl's, or by commands that put a snapshot back, "" for
    neither. `then`: after the plan the same way is asked for again, and gives the commands."""

    way: Way
    plan: Plan | None = None
    then: bool = False
    commands: str = ""


async def ways_back(session: Tools, run: str) -> WaysBack:
    """Read the cluster and tell the ways back of this run. Raises `Refused` when the cluster could
    not be read, but for what the run itself has left stopped."""
    view = view_of(session.journal, run)
    plan = session.journal.plan(view.plan)
    if not await plan_records.read(session, plan):  # a rollback copies values from this plan
        raise Refused(
            [
                f"PAWL-P006 run {run}: no etcd or control plane host has a record that pawl "
                f"started plan {plan.digest[:12]}, so pawl does not derive a rollback from it. "
                "Plan the way to the older version instead, with `pawl plan --to VERSION`."
            ]
        )
    state = await observe_twice(session.observer, session.clock)
    silent = [u for u in state.unread if not interrupted.explained(u, state, plan.target)]
    if silent:
        reasons = [f"{source} could not be read: {why}" for source, why in merge_unread(silent)]
        reasons.append(
            "which ways back are open can only be told from the whole cluster: bring "
            "back first what does not answer."
        )
        raise Refused(reasons)
    made: dict[str, Kept] = {}
    for kept in backup.kept(session.journal.evidence(backup.EVIDENCE)):
        there = await session.etcd.saved(Path(kept.backup.path), kept.backup.size)
        if kept.run == run and there:
            made[kept.backup.step] = kept
    told = open_ways(plan, view, state)
    lost = tuple(
        f"the snapshot of {w.kept}, which would lead back, is not where it was saved."
        for w in told
        if w.restores and w.kept not in made
    )
    ways = tuple(w for w in told if not w.restores or w.kept in made)
    return WaysBack(plan=plan, view=view, state=state, ways=ways, made=made, lost=lost)


async def take(found: WaysBack, session: Tools, to_step: str = "") -> Taken:
    """Return how the way back to `to_step` is taken, by default the nearest. Raises `Refused` with
    the reasons when it is closed, or when there is none, and `ArtifactError` when an old release
    that is to run on a new machine cannot be had."""
    config, state = session.config, found.state
    named = next((w for w in found.ways if w.kept == to_step), None)
    if not to_step and found.ways:
        named = found.ways[0]
    if named is None or not named.restores:
        kept = named.kept if named else to_step
        plan = plan_back(found.plan, found.view, state, config, kept)
        plan = await completed(plan, state, session.artifacts, session.runtime)
        return Taken(way=named or Way(exit=plan.steps[0].exit, kept=to_step), plan=plan)
    made = found.made[named.kept]
    versions = restore.restored(found.plan, state, made)
    before = plan_before_restore(found.plan, found.view, state, config, named.kept, versions)
    if before is not None:
        before = await completed(before, state, session.artifacts, session.runtime)
        return Taken(way=named, plan=before, then=True)
    verifier = (
        sys.executable,
        "-m",
        "pawl",
        "etcd",
        "verify",
        f"--config={session.path.absolute()}",
    )
    return Taken(way=named, commands=restore.script(state, config, made, versions, verifier))


async def nodes_back(found: WaysBack, session: Tools) -> Plan:
    """Return the plan that takes back the nodes, or the add-on that was changed last, and nothing
    else. Raises `Refused` when the newest change is another."""
    if not found.ways or found.plan.after(found.ways[0].kept).phase not in ("nodes", "add-ons"):
        raise Refused(
            [
                "PAWL-P008 No node has been changed yet, so no node can be rolled back. Run "
                "`pawl rollback` to list the rollback paths."
            ]
        )
    taken = await take(found, session)
    assert taken.plan is not None  # what is kept is all but the nodes, and these go back by a plan
    return taken.plan
