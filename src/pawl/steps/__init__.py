"""The executors of the steps, with one module per subject as in `pawl.model.actions`.

Each executor observes, acts and verifies, and can be run again after a crash at any point.
`perform` is the only entry point. Importing a module registers its executors.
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
    gates,
    kubeadm,
    nodes,
    staging,
)
from pawl.steps.executors import perform

__all__ = ["perform"]
