"""Finds the hop to which a step belongs, which is the release that its phase installs next.

Snapshots, soaks and approvals name no release, but each precedes the change that it protects. The
rules here use only the actions and their order, so they also apply to plans of earlier formats.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pawl.core.model.actions import BackupEtcd, Soak
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.actions.checkpoints import Gate
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.plan import Plan, Step


class Hop(NamedTuple):
    """A release of Kubernetes or etcd, and the plan's steps from the start of its installation."""

    release: str
    steps: Sequence[Step]


def release_of(step: Step) -> str:
    """Return the release that a step installs on a component or a group, or ""."""
    return step.action.target if isinstance(step.action, ComponentAction | GroupAction) else ""


def hop_release(steps: Sequence[Step], index: int) -> str:
    """Return the release of the hop that contains the step at `index`, or "" if there is none."""
    releases = (release_of(step) for step in steps[index:] if step.phase == steps[index].phase)
    return next(filter(None, releases), "")


def hop_of(plan: Plan, step_id: str) -> Hop:
    """Return the hop of a step. It has no steps if the plan lacks that step."""
    for index, step in enumerate(plan.steps):
        if step.id == step_id:
            release = hop_release(plan.steps, index)
            changes = (
                position
                for position, earlier in enumerate(plan.steps[:index])
                if release and (earlier.phase, release_of(earlier)) == (step.phase, release)
            )
            return Hop(release, plan.steps[next(changes, index) :])
    return Hop("", ())


def canary_snapshots(plan: Plan) -> dict[str, str]:
    """Return the ID of the snapshot step that precedes each canary API server, by its release."""
    found, snapshot = {}, ""
    for step in (step for step in plan.steps if step.phase == "control-plane"):
        action = step.action
        if isinstance(action, BackupEtcd):
            snapshot = step.id
        elif isinstance(action, Gate):
            # The other soak with a condition is that of the emulating API servers.
            condition = action.condition if isinstance(action, Soak) else None
            if snapshot and condition and not condition.emulated_version:
                found[condition.version] = snapshot
            snapshot = ""
    return found
