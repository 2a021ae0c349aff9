"""Builds simulated clusters with zones, and measures the concurrency of their node upgrades."""

from collections.abc import Iterable, Sequence

from pawl.core.model.events import AnyEvent, StepDone, StepStarted
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment


def zoned_cluster(
    workers: int, zones: Sequence[str], policy: PolicyConfig, deployments: Iterable[Deployment] = ()
) -> SimCluster:
    """Return a cluster whose workers are assigned to the zones in turn, with all pods Ready."""
    cluster = SimCluster(workers=workers, policy=policy, workloads=False, elections=None)
    world = cluster.world
    for index, node in enumerate(world.nodes.values()):
        node.zone = zones[index % len(zones)]
    world.pods.deployments[:] = deployments
    world.settle()
    for pod in world.pods.pods.values():
        pod.ready_at = 0.0
    world.violations.clear()
    return cluster


def nodes_in_progress(plan: Plan, events: Iterable[AnyEvent]) -> list[tuple[str, frozenset[str]]]:
    """Return each node in the order of their starts, with all nodes in progress at that moment.

    A replacement counts under the name of the old node, from the creation of its successor.
    """
    actions = {step.id: step.action for step in plan.steps}
    active: set[str] = set()
    starts = []
    for event in events:
        if not isinstance(event, StepStarted | StepDone):
            continue
        action = actions[event.step]
        node = action.node
        if isinstance(event, StepDone):
            active.discard(action.node)
        elif node and node not in active:
            active.add(node)
            starts.append((node, frozenset(active)))
    return starts
