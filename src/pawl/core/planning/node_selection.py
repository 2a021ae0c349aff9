"""Validates the nodes that `--node` selects, and adds the approvals of `--confirm-nodes`."""

from msgspec.structs import replace

from pawl.core.model.actions import NodeAction, ReplaceMachine
from pawl.core.planning.draft import Draft


def validate_selected_pool(draft: Draft) -> None:
    """Refuse the plan if `--pool` names a pool that does not exist."""
    state, target = draft.state, draft.target
    if target.kubernetes:
        pools = {g.name for g in state.groups if g.role == "worker"}
        pools.update(map(state.pool_of, state.nodes))
    else:
        pools = {host.maintenance_pool for host in state.hosts}
    if target.pool and target.pool not in pools:
        draft.refuse(
            f"Pool {target.pool} does not exist. Pass an existing pool to --pool: "
            f"{', '.join(sorted(pools)) or 'none'}."
        )


def validate_selected_nodes(draft: Draft) -> None:
    """Refuse the plan for each selected name that it would otherwise ignore."""
    state, target = draft.state, draft.target
    for name in target.nodes or ():
        node = state.node(name)
        host = state.host((node.host or name) if node else name)
        if host is None or host.roles == ("load-balancer",):
            draft.refuse(
                f"Node {name} does not exist or is unavailable. Pass a node that `pawl status` "
                "lists as ready to --node."
            )
        elif host.group:
            draft.refuse(
                f"Node {name} belongs to the machine group {host.group}, whose template applies "
                "to all of its machines. Omit --node. To replace the machines one at a time, pass "
                "--confirm-nodes."
            )
        elif not target.selects_host(host, state):
            draft.refuse(f"Node {name} is not in pool {target.pool}. Omit --pool.")


def add_node_approvals(draft: Draft) -> None:
    """Require an approval for each step that upgrades a kubelet, or maintains or replaces a host.

    The approvals are part of the plan, so they also apply after a crash and in the web UI.
    """
    for index, step in enumerate(draft.steps):
        if isinstance(action := step.action, NodeAction | ReplaceMachine):
            draft.steps[index] = replace(step, approval=f"node-{action.node or action.host}")
