"""Explains how to continue an upgrade without a dead worker, using a new plan."""

from __future__ import annotations

import shlex

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan


def dead_worker_advice(plan: Plan, state: ClusterState) -> str:
    """Return instructions for continuing without dead workers, or "" if there are none.

    A worker is dead if it is unreachable over SSH and its node is not Ready.
    """
    dead = {
        node.name: host.name
        for host in state.hosts
        for node in state.nodes
        if not host.reachable
        and host.roles == ("worker",)
        and not node.ready
        and (node.host or node.name) == host.name
    }
    if not dead:
        return ""
    names, nodes = ", ".join(dead.values()), shlex.join(dead)
    return (
        f"To continue without the unreachable {names}: run `kubectl delete node {nodes}`, remove "
        f"{names} from `hosts` in pawl.yaml, then run `pawl abort` and `pawl plan "
        f"{plan.target.options}`."
    )
