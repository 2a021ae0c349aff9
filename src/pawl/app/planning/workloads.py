"""Plan how a cluster's pods would be moved off their nodes during an upgrade."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from pawl.app.planning.restart_checks import with_restart_checks
from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.scenario import is_only_node, replace_all, upgrade_in_place
from pawl.core.model.errors import ConfigError
from pawl.core.model.kube.facts import CONTROL_PLANE, Workloads
from pawl.core.model.settings.policy import PolicyConfig, resolve_node_count
lazy from pawl.app.wiring import open_session


@dataclass(frozen=True, slots=True)
class WorkloadSnapshot:
    """A cluster's workloads, and the policy that limits how a run may move them."""

    facts: Workloads
    policy: PolicyConfig
    can_replace_nodes: bool = True


async def read_workloads(config: Path | None) -> WorkloadSnapshot:
    """Read the workloads of a cluster from the same source that plans and runs use."""
    async with open_session(config) as session:
        facts = await session.workloads.read()
        nodes = [n.name for n in facts.nodes]
        facts = await with_restart_checks(session.kube, facts, nodes)
        facts = await with_empty_dir_sizes(session.workloads, facts, nodes)
        return WorkloadSnapshot(
            facts, session.config.policy, any(g.role == "worker" for g in session.config.groups)
        )


def plan_moves(
    snapshot: WorkloadSnapshot,
    release: str = "",
    *,
    nodes: Sequence[str] = (),
    surge: int | None = None,
) -> MovePlan:
    """Plan the workload moves for a rolling replacement of nodes with `release`.

    Without a group of workers, the nodes are upgraded in place, unless `surge` is given.

    Args:
        snapshot: The cluster's workloads and policy.
        release: The Kubernetes version of the new nodes.
        nodes: The nodes to replace. Defaults to all workers.
        surge: The number of new nodes to add at a time, or 0 for all at once. Defaults to a canary
            node followed by `policy.limits.max_surge` at a time.

    Raises:
        ConfigError: A node in `nodes` does not exist.
    """
    if unknown := sorted(set(nodes) - {n.name for n in snapshot.facts.nodes}):
        raise ConfigError("--node", [f"there is no node {name}" for name in unknown])
    policy, canary = snapshot.policy, surge is None
    workers = sum(n.labels.keys().isdisjoint(CONTROL_PLANE) for n in snapshot.facts.nodes)
    size = resolve_node_count(policy.limits.max_surge, workers) if surge is None else surge
    scenario = replace_all(snapshot.facts, version=release, only=nodes, surge=size, canary=canary)
    if surge is None and not snapshot.can_replace_nodes:
        every = snapshot.facts.nodes
        names = (
            scenario.old
            if nodes
            else [n.name for n in every if not release or n.version != release]
        )
        scenario = upgrade_in_place(
            snapshot.facts, {n for n in names if not is_only_node(n, every)}
        )
    return plan_pod_moves(
        snapshot.facts, scenario, pace=policy.pace, eviction_timeout=policy.timeouts.eviction
    )
