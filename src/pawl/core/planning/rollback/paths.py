"""Lists the available rollback paths, for each step of a plan and at any moment of a run.

A rollback path reverts everything after the last step that it keeps. The cheapest path comes first
and reverts only the most recent part of the plan. Later paths revert more. After a point of
no return, the last path restores the snapshot that was taken before it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile

import msgspec
from msgspec.structs import replace

from pawl.core.model.actions import (
    BackupEtcd,
    InstallAddOn,
    PublishTemplate,
    ReplaceMachine,
    UpgradeController,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, RollbackPath, Step
from pawl.core.model.run_state import RunState
from pawl.core.planning.rollback.undo import (
    PREVIOUS_MINOR,
    StepRollback,
    detach_etcd,
    rehearsed_rollback,
    rollback_of,
)
from pawl.core.preflight import canary

NOTHING = RollbackPath(
    name="none", description="Nothing has changed yet, so no rollback is needed."
)
_PREVIOUS_IMAGE = RollbackPath(
    name="none", description="To return to the old image, revert the template and plan again."
)
SNAPSHOT = "snapshot"


class RollbackOption(msgspec.Struct, frozen=True, kw_only=True):
    """A rollback option that is currently available. `to_step` is the ID of the last step whose
    changes are kept, or "" if all steps are reverted."""

    path: RollbackPath
    to_step: str

    @property
    def restores(self) -> bool:
        """Return whether this rollback restores an etcd snapshot, namely the one taken by the step
        `to_step`."""
        return self.path.name == SNAPSHOT


def with_rollback_paths(steps: Sequence[Step], state: ClusterState) -> tuple[Step, ...]:
    """Return the steps, each annotated with the rollback path that is available after it.

    `state` is the cluster before the first step. Each path is the first that `available_rollbacks`
    would return.
    """
    path, annotated = NOTHING, []
    extended: dict[RollbackPath, RollbackPath | None] = {}
    backups: list[str] = []
    for step in steps:
        state = step.action.after(state)
        if isinstance(step.action, BackupEtcd):
            backups.append(step.id)
        if rollback := rollback_of(step.action, state):
            restores = _snapshots(rollback.path.description, backups) if rollback.closed else []
            extended[rollback.path] = rollback.extends
            if extended.get(path) != rollback.path:
                path = restores[0].path if restores else rollback.path
        elif isinstance(step.action, PublishTemplate):
            path = _PREVIOUS_IMAGE
        elif isinstance(step.action, InstallAddOn) and step.action.is_irreversible:
            how = f"{step.action.workload} cannot be downgraded, and a rollback does not change it."
            path = RollbackPath(name="none", description=how)
        annotated.append(replace(step, rollback=path))
    return tuple(annotated)


def without_failed_rollbacks(plan: Plan, failed: Collection[str]) -> Plan:
    """Return a copy of the plan for display, without the rollback paths that failed in its
    rehearsal. `failed` is `Rehearsal.failed_rollbacks`."""
    if not failed:
        return plan
    steps, planned, shown = [], NOTHING, NOTHING
    backups: list[str] = []
    for step in plan.steps:
        if isinstance(step.action, BackupEtcd):
            backups.append(step.id)
        if step.rollback.name != SNAPSHOT and (rollback := rehearsed_rollback(step, failed)):
            needs_restore = rollback.closed and step.rollback.name == PREVIOUS_MINOR
            restores = _snapshots(rollback.path.description, backups) if needs_restore else []
            planned, shown = step.rollback, restores[0].path if restores else rollback.path
        # A step that changes nothing, such as a soak, has the path of the step before it.
        steps.append(replace(step, rollback=shown) if step.rollback == planned else step)
    return replace(plan, steps=tuple(steps))


def _snapshots(why: str, backups: Sequence[str]) -> list[RollbackOption]:
    """Return the rollback options that restore an etcd snapshot, the newest snapshot first.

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
    caveat = " It contains the canary's writes, which the old binary might not be able to read."
    return [_snapshot(why, last, caveat), _snapshot(why, before_canary)]


def _snapshot(why: str, backup: str, caveat: str = "") -> RollbackOption:
    how = (
        f"{why} The snapshot from step {backup} is restored: all later writes are lost, and the "
        f"API is down during the restore.{caveat}"
    )
    return RollbackOption(path=RollbackPath(name=SNAPSHOT, description=how), to_step=backup)


def available_rollbacks(
    plan: Plan, view: RunState, state: ClusterState
) -> tuple[RollbackOption, ...]:
    """Return the rollback paths that are currently available for this run, cheapest first."""
    paths: list[RollbackOption] = []
    later_parts: list[RollbackPath] = []
    blocker = ("", "")  # The first step that cannot be fully rolled back, and the reason.
    for kept, steps in _parts(plan):
        newest: RollbackPath | None = None
        for step, rollback in steps_to_undo(plan, steps, view, state):
            if rollback.closed:
                if newest:
                    paths.append(
                        RollbackOption(path=_combine([*later_parts, newest]), to_step=step.id)
                    )
                blocker = blocker if blocker[0] else (step.id, rollback.path.description)
                return (*paths, *_restored(plan, view, *blocker))
            if newest in (None, rollback.extends):
                newest = rollback.path
            blocker = (step.id, rollback.stays) if rollback.stays else blocker
            stores_data = not isinstance(step.action, UpgradeController)
            if rollback.is_finalized and stores_data and not blocker[0]:
                blocker = (step.id, "Use this only as a last resort.")
            if rollback.best_effort:
                newest, blocker = (
                    rollback.path,
                    (step.id, "Use this if the best-effort rollback fails."),
                )
        if newest:
            later_parts.append(newest)
            paths.append(RollbackOption(path=_combine(later_parts), to_step=kept))
    return (*paths, *_restored(plan, view, *blocker))


def previous_version_path(paths: Sequence[RollbackOption]) -> RollbackOption | None:
    """Return the cheapest path that reverts a finalized upgrade, or None if there is none."""
    return next((p for p in paths if p.path.name == PREVIOUS_MINOR), None)


def _restored(plan: Plan, view: RunState, step_id: str, why: str) -> list[RollbackOption]:
    """Return the rollback options that restore an etcd snapshot taken before the given step, or an
    empty list if the step ID is ""."""
    if not step_id:
        return []
    before = takewhile(lambda step: step.id != step_id, plan.steps)
    backups = [s.id for s in before if isinstance(s.action, BackupEtcd) and view.step(s.id).done]
    return _snapshots(why, backups)


def suspected_step(plan: Plan, view: RunState) -> Step | None:
    """Return the last change that started before the regression that has paused the run, if any."""
    if view.regression_began is None:
        return None
    changes = {
        at: step
        for step in plan.steps
        if step.action.can_cause_regression
        and (at := view.step(step.id).first_started_at) is not None
        and at <= view.regression_began
    }
    return changes[max(changes)] if changes else None


def recommended(paths: Sequence[RollbackOption], plan: Plan, view: RunState) -> RollbackOption:
    """Return the cheapest of `paths` (at least one) that reverts the `suspected_step` without a
    restore, or else the cheapest of all."""
    suspect = suspected_step(plan, view)
    earlier = {"", *(step.id for step in takewhile(lambda step: step is not suspect, plan.steps))}
    return next((p for p in paths if p.to_step in earlier and not p.restores), paths[0])


def rollback_advice(plan: Plan, view: RunState, state: ClusterState) -> str:
    """Describe the recommended rollback of a stopped run, and the command that executes it."""
    paths = available_rollbacks(plan, view, state)
    offer = _offer(recommended(paths, plan, view) if paths else None)
    if suspect := suspected_step(plan, view):
        return f"The last change before the regression began was {suspect.id}. {offer}"
    return offer


def _offer(option: RollbackOption | None) -> str:
    if option is None:
        return "No rollback is needed, or none is available. Run `pawl rollback` for details."
    how = option.path.description
    if option.restores:
        return (
            f"A rollback requires restoring an etcd snapshot. {how} `pawl rollback` prints the "
            "commands."
        )
    return f"A rollback is available: {how} Review it with `pawl rollback`; add --yes to run it."


def published_template_notes(plan: Plan, view: RunState, state: ClusterState) -> Iterator[str]:
    """Yield a warning for each group whose rollout has stopped after its template was published."""
    pending = (s.action for s in plan.steps if not view.step(s.id).done)
    unfinished = {(a.group, a.target) for a in pending if isinstance(a, ReplaceMachine)}
    for step in plan.steps:
        action, progress = step.action, view.step(step.id)
        if (
            not isinstance(action, PublishTemplate)
            or (action.group, action.target) not in unfinished
        ):
            continue
        if not (progress.done or (progress.attempts and action.command)):
            continue
        rollback = rollback_of(action, state)
        if not action.changes_version:
            remedy = _PREVIOUS_IMAGE.description
        elif rollback and rollback.closed:
            remedy = f"Do not revert it, because the cluster can no longer run {action.source}."
        else:
            first = "" if action.command else "revert the template and "
            remedy = f"To return to {action.source}, {first}run `pawl rollback {view.run}`."
        yield (
            f"The template for {action.target} {'is still' if progress.done else 'may be'} "
            f"published, so group {action.group} uses it for every new machine. {remedy}"
        )


def steps_to_undo(
    plan: Plan, steps: Sequence[Step], view: RunState, state: ClusterState
) -> Iterator[tuple[Step, StepRollback]]:
    """Yield each step whose changes are still in effect, together with a description of how to roll
    it back, newest step first."""
    failed = view.failed_rollbacks(view.plan)
    for step in (part for s in reversed(steps) for part in _changes_of(s, plan, view, state)):
        progress = view.step(step.id)
        if (progress.attempts or progress.done) and (rollback := rollback_of(step.action, state)):
            rehearsed = None if rollback.closed else rehearsed_rollback(step, failed)
            yield step, rehearsed or rollback


def _changes_of(step: Step, plan: Plan, view: RunState, state: ClusterState) -> Iterator[Step]:
    """Yield the step once for each action that its rollback reverts.

    Detached etcd upgrades (`detach_etcd`) belong to the last step of their etcd phase, which is the
    snapshot. The rollback paths are then the same as after a separate etcd upgrade.
    """
    yield replace(step, action=detach_etcd(step.action, state)[0])
    for other in plan.steps if isinstance(step.action, BackupEtcd) else ():
        member, progress = detach_etcd(other.action, state)[1], view.step(other.id)
        is_started = progress.attempts or progress.done
        if member and is_started and step.id == f"etcd/{member.target}/backup":
            yield replace(step, action=member)


def _parts(plan: Plan) -> Iterator[tuple[str, list[Step]]]:
    """Split a plan into groups of consecutive steps that upgrade one component to one version.
    Yield each group, last group first, as (ID of the step before the group, steps of the group).

    A part is one hop of one component, such as "etcd/3.6.14".
    """
    parts: list[tuple[str, list[Step]]] = []
    name = ("", "")
    for before, step in zip(("", *(s.id for s in plan.steps)), plan.steps, strict=False):
        phase, hop = [*step.id.split("/"), ""][:2]
        begins = ("nodes" if phase == "add-ons" else phase, hop)  # kube-proxy belongs to the nodes.
        if not parts or (begins != name and phase != "kubeadm-config"):
            parts.append((before, []))
            name = begins
        parts[-1][1].append(step)
    yield from reversed(parts)


def _combine(exits: Sequence[RollbackPath]) -> RollbackPath:
    """Combine the rollback descriptions of consecutive parts of a plan into a single
    description. It starts with the last of `exits`, which the cheaper paths do not revert."""
    description = " ".join(e.description for e in reversed(exits))
    return RollbackPath(name=exits[-1].name, description=description)
