"""The executors of the steps, with one module per subject as in `pawl.model.actions`.

Each executor observes, acts and verifies, and can be run again after a crash at any point.
Importing a module registers its executors. This package is the engine's `StepExecutor`.
"""

from __future__ import annotations

from pawl.steps import (  # noqa: F401
    add_ons,
    api_server,
    backup,
    certificates,
    control_plane,
    control_plane_node,
    controllers,
    etcd_cluster,
    etcd_replace,
    etcd_swap,
    kubeadm,
    nodes,
    staging,
)
from pawl.steps.abort import resume_provider, revert_all
from pawl.steps.executors import perform
from pawl.steps.gates import clock_blockers
from pawl.steps.recovery import restore_components, uncordon_unchanged_nodes

__all__ = [
    "clock_blockers",
    "perform",
    "restore_components",
    "resume_provider",
    "revert_all",
    "uncordon_unchanged_nodes",
]
