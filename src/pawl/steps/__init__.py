"""One file for each subject, as in `pawl.model.actions`: find -> perform -> verify.

`perform` is the only door. The import of each module registers its executors.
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
