"""Try a plan's changes to the Kubespray inventory in memory, and add their diffs to the plan."""

import os
from collections.abc import Mapping

from msgspec.structs import replace

from pawl.core.adapters.config.kubespray import InventoryFiles
from pawl.core.model.actions import UpdateInventory
from pawl.core.model.changes import AnnouncedChange
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.planning.kubespray import variables, with_manual_update


def with_inventory_changes(plan: Plan, state: ClusterState, config: Config) -> Plan:
    """Return the plan with the diffs of the inventory, or with a warning if an update would fail.

    Raises:
        Refused: The update before an etcd minor upgrade would fail.
    """
    updates = {s.id: s.action for s in plan.steps if isinstance(s.action, UpdateInventory)}
    if not (updates and config.kubespray):
        return plan
    files = InventoryFiles(config.kubespray)
    try:
        kubespray, editor = files.read(state), files.editor(state)
    except ConfigError as error:
        cause = f"cannot be updated: {error.where} {'; '.join(error.problems).removesuffix('.')}."
        remedy = "Correct the inventory, or kubespray.inventory in pawl.yaml"
        return _left_to_operator(plan, updates, cause, remedy)
    for step, update in updates.items():
        wanted = variables(update, kubespray, state)
        plan = plan.announcing(
            AnnouncedChange(step=step, kind="file", subject=os.path.abspath(file), diff=tuple(diff))
            for file, diff in editor.set(wanted).items()
        )
        kubespray = kubespray.with_variables(wanted)
        for name, place in editor.not_editable.items():
            cause = f"cannot be updated: pawl cannot set {name} in {place}."
            remedy = f"Define {name} only as a plain YAML value in this cluster's own files"
            plan = _left_to_operator(plan, {step: update}, cause, remedy)
    return plan


def _left_to_operator(
    plan: Plan, updates: Mapping[str, UpdateInventory], cause: str, remedy: str
) -> Plan:
    """Return a plan that prints the lines which these steps cannot write, or raise `Refused`."""
    if any(update.is_required for update in updates.values()):
        raise Refused(
            [
                f"{Code.KUBESPRAY_REVERTS} The Kubespray inventory {cause} {remedy}, then plan "
                "again. To update the inventory yourself, remove kubespray.inventory."
            ]
        )
    steps = tuple(
        replace(step, why="Checks whether the Kubespray inventory has the new versions.")
        if step.id in updates and not plan.changes_of(step.id)
        else step
        for step in plan.steps
    )
    return with_manual_update(replace(plan, steps=steps), cause)
