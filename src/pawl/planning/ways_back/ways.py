"""The ways back that are open: at each step of a plan, and at any moment of a run.

A way takes back everything after the step that it keeps. The nearest comes first: it takes back the
newest part of the plan alone, which costs least. Others go further back. Where a step on the way
cannot go back without a loss, the last way is the snapshot that was made before it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile

import msgspec
from msgspec.structs import replace

from pawl.model.actions import BackupEtcd
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Exit, Plan, Step
from pawl.planning.ways_back.undo import Undo, undo
from pawl.rules import canary
from pawl.rules.run_view import RunView

NOTHING = Exit(name="none", how="Nothing was changed yet that would need a way back.")
SNAPSHOT = "snapshot"
EVIDENCE = "way-back"
"""The name under which the journal keeps what `told` says when a run stops before its end."""


class Way(msgspec.Struct, frozen=True, kw_only=True):
    """A way back that is open. `kept` is the last step of the plan that stays ("": none does)."""

    exit: Exit
    kept: str

    @property
    def restores(self) -> bool:
        """Return whether this way restores the snapshot that the step `kept` made."""
        return self.exit.name == SNAPSHOT


def with_exits(steps: Sequence[Step], state: ClusterState) -> tuple[Step, ...]:
    """Return the steps of a plan for `state`, each with the way back that is open once it is done:
    the first that `open_ways` gives then."""
    told, found = NOTHING, []
    backups: list[str] = []
    for step in steps:
        state = step.action.after(state)
        if isinstance(step.action, BackupEtcd):
            backups.append(step.id)
        if back := undo(step.action, state):
            restores = _snapshots(back.exit.how, backups) if back.closed else []
            told = restores[0].exit if restores else back.exit
        found.append(replace(step, exit=told))
    return tuple(found)


def _snapshots(why: str, backups: Sequence[str]) -> list[Way]:
    """Return the rollback paths that restore a snapshot, the newest snapshot first.

    Args:
        why: The reason why a snapshot is needed.
        backups: The IDs of the steps that took a snapshot before the change, oldest first.

    Returns:
        The path to the last snapshot. If a canary API server ran before that snapshot was taken,
        also the path to the snapshot from before the canary.
    """
    if not backups:
        return []
    *earlier, last = backups
    before_canary = f"{last.rpartition('/')[0]}/{canary.BACKUP}"
    if before_canary not in earlier:
        return [_snapshot(why, last)]
    caveat = " It contains the canary's writes, which the old binary reads only as a best effort."
    return [_snapshot(why, last, caveat), _snapshot(why, before_canary)]


def _snapshot(why: str, backup: str, caveat: str = "") -> Way:
    how = (
        f"{why} The snapshot of {backup} is put back: everything written since is lost, and "
        f"the API is away meanwhile.{caveat}"
    )
    return Way(exit=Exit(name=SNAPSHOT, how=how), kept=backup)


def open_ways(plan: Plan, view: RunView, state: ClusterState) -> tuple[Way, ...]:
    """Return the ways back that are open for this run now, the nearest first."""
    found: list[Way] = []
    told: list[Exit] = []
    lost = ("", "")
    """The first step of which a part cannot go back, and why."""
    for kept, steps in _parts(plan):
        newest: Exit | None = None
        for step, back in steps_to_undo(steps, view, state):
            if back.closed:
                if newest:
                    found.append(Way(exit=_together([*told, newest]), kept=step.id))
                lost = lost if lost[0] else (step.id, back.exit.how)
                return (*found, *_restored(plan, view, *lost))
            newest = newest or back.exit
            lost = (step.id, back.stays) if back.stays else lost
            if back.best_effort:
                newest, lost = back.exit, (step.id, "Use this if the best-effort rollback fails.")
        if newest:
            told.append(newest)
            found.append(Way(exit=_together(told), kept=kept))
    return (*found, *_restored(plan, view, *lost))


def _restored(plan: Plan, view: RunView, step_id: str, why: str) -> list[Way]:
    """Return the rollback paths that restore a snapshot from before this step ("" for no step)."""
    if not step_id:
        return []
    before = takewhile(lambda step: step.id != step_id, plan.steps)
    backups = [s.id for s in before if isinstance(s.action, BackupEtcd) and view.step(s.id).done]
    return _snapshots(why, backups)


def told(plan: Plan, view: RunView, state: ClusterState) -> str:
    """Return the nearest way back as a sentence with its command, for a run that was stopped."""
    ways = open_ways(plan, view, state)
    if not ways:
        return (
            "Nothing that was changed has to go back, or no way back is open: see `pawl rollback`."
        )
    how = ways[0].exit.how
    if ways[0].restores:
        return f"The only way back is a snapshot. {how} `pawl rollback` shows the commands."
    return f"The way back is open: {how} See it with `pawl rollback`, take it with --yes."


def steps_to_undo(
    steps: Sequence[Step], view: RunView, state: ClusterState
) -> Iterator[tuple[Step, Undo]]:
    """Yield the steps that have changed something which still stands, the newest first."""
    for step in reversed(steps):
        seen = view.step(step.id)
        if (seen.attempts or seen.done) and (back := undo(step.action, state)):
            yield step, back


def _parts(plan: Plan) -> Iterator[tuple[str, list[Step]]]:
    """Yield (the last step before it, its steps) of each part and hop of the plan ("etcd/3.6.14"),
    the last one first."""
    parts: list[tuple[str, list[Step]]] = []
    name = ("", "")
    for before, step in zip(("", *(s.id for s in plan.steps)), plan.steps, strict=False):
        phase, hop = [*step.id.split("/"), ""][:2]
        begins = ("nodes" if phase == "add-ons" else phase, hop)  # a node goes back with its proxy
        if begins != name or not parts:
            parts.append((before, []))
            name = begins
        parts[-1][1].append(step)
    yield from reversed(parts)


def _together(exits: Sequence[Exit]) -> Exit:
    """Return one exit for several that are taken one after the other."""
    return Exit(name=exits[-1].name, how=" ".join(e.how for e in exits))
