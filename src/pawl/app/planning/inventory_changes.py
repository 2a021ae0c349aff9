"""Try a plan's changes to the Kubespray inventory in memory, and add their diffs to the plan."""

import os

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
        kubespray, editor = files.read(state), files.editor()
    except ConfigError as error:  # An upgrade has already read the files.
        return with_manual_update(plan, f"cannot be read: {error}.")
    for step, update in updates.items():
        wanted = variables(update, kubespray, state)
        plan = plan.announcing(
            AnnouncedChange(step=step, kind="file", subject=os.path.abspath(file), diff=tuple(diff))
            for file, diff in editor.set(wanted).items()
        )
        kubespray = kubespray.with_variables(wanted)
        for name, file in editor.not_editable.items():
            cause = f"cannot be updated, because pawl cannot set {name} in {file}."
            if update.is_required:
                remedy = f"Define {name} there as a plain YAML value, then plan again."
                raise Refused(
                    [f"{Code.KUBESPRAY_REVERTS} The Kubespray inventory {cause} {remedy}"]
                )
            plan = with_manual_update(plan, cause)
    return plan
