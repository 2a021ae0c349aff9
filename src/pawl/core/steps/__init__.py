"""The functions that execute the steps of an upgrade plan. They are grouped into modules by
subject, in the same way as the step definitions in `pawl.core.model.actions`.

Each executor observes, acts and verifies, and can be run again after a crash at any point.
Importing a module registers its executors. This package is the engine's `StepExecutor`.
"""

from pawl.core.steps import (
    add_ons,  # noqa: F401
    api_server,  # noqa: F401
    backup,  # noqa: F401
    certificates,  # noqa: F401
    control_plane_node,  # noqa: F401
    controllers,  # noqa: F401
    early_emulation,  # noqa: F401
    etcd_cluster,  # noqa: F401
    etcd_member,  # noqa: F401
    finalization,  # noqa: F401
    installer,  # noqa: F401
    kubeadm,  # noqa: F401
    nodes,  # noqa: F401
    repair,  # noqa: F401
    soak,  # noqa: F401
    spread,  # noqa: F401
    staging,  # noqa: F401
    verification,  # noqa: F401
)
from pawl.core.steps.etcd_links import link_blocker
from pawl.core.steps.executors import perform
from pawl.core.steps.groups import outage_repair, rollout  # noqa: F401
from pawl.core.steps.groups.control import restore_groups
from pawl.core.steps.groups.withdrawal import withdraw_templates
from pawl.core.steps.pod_network import delete_test_pods
from pawl.core.steps.preflight import clock_blockers
from pawl.core.steps.recovery import restore_components, revert_all, revert_unfinished_steps
from pawl.core.steps.staging import stage_ahead, stage_files

__all__ = [
    "clock_blockers",
    "delete_test_pods",
    "link_blocker",
    "perform",
    "restore_components",
    "restore_groups",
    "revert_all",
    "revert_unfinished_steps",
    "stage_ahead",
    "stage_files",
    "withdraw_templates",
]
