"""Groups the pods that must move by workload and by wave (a group of nodes that are drained
together), as input for planning their moves."""

from collections import defaultdict
from collections.abc import Iterable
from copy import copy

from pawl.core.drain.inventory import dependency_graph, pdb_analysis
from pawl.core.drain.inventory.classify import category_of
from pawl.core.drain.inventory.constraints import MoveConstraints
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.drain.planning.workload_order import order_workloads
from pawl.core.model.kube.facts import Pod, Quota, Workloads
from pawl.core.model.kube.owners import HASH


class MoveScope:
    """The pods of a cluster, grouped by workload and by wave (a group of nodes that are drained
    together), with the dependency graph of the workloads."""

    def __init__(self, facts: Workloads, scenario: Scenario) -> None:
        self.facts, self.scenario = facts, scenario
        self.controllers = {c.key: c for c in facts.controllers}
        self.graph = dependency_graph.build_graph(facts)
        self.dependencies = self.graph.dependencies()
        services_of: dict[str, list[str]] = defaultdict(list)
        for service, workloads in self.graph.backends.items():
            for w in workloads:
                services_of[w].append(service)
        tiers = {
            k: int(category_of(c, facts.hooks, services_of[k])) for k, c in self.controllers.items()
        }
        self.positions = order_workloads(self.controllers, self.graph.edges, tiers)
        """Maps each workload to its position in the order in which drains move workloads. The
        entries are in that order."""
        self.wave_of = {
            name: i for i, (a, b) in enumerate(scenario.waves()) for name in scenario.old[a:b]
        }
        """Maps each node to drain to the index of its wave, which is the group of nodes that it is
        drained with."""
        self.all_pods: dict[str, list[Pod]] = defaultdict(list)
        """Workload -> all its pods."""
        self.moving: dict[str, list[Pod]] = defaultdict(list)
        """Workload -> its pods on the nodes to drain."""
        for p in facts.pods:
            if p.finished:
                continue
            self.all_pods[p.owner].append(p)
            if p.node in self.wave_of:
                self.moving[p.owner].append(p)
        self.clients: dict[str, int] = defaultdict(int)
        """Workload -> the number of client pods that connect to it."""
        for e in self.graph.edges:
            self.clients[e.dependency] += len(self.all_pods[e.client])
        index_of = {key: i for i, key in enumerate(self.positions)}
        self.waves: list[dict[str, list[Pod]]] = [{} for _ in scenario.waves()]
        """For each group of nodes that are drained together, the pods on them by workload.
        Workloads and pods are in the order in which they move."""
        for key in sorted(self.moving, key=index_of.__getitem__):
            for p in sorted(self.moving[key], key=lambda p: (p.primary, -p.ordinal, p.key)):
                self.waves[self.wave_of[p.node]].setdefault(key, []).append(p)
        new_nodes = {n.name for n in scenario.new}
        self.remaining_nodes = [
            n.name
            for n in facts.nodes
            if n.name not in self.wave_of
            and n.name not in new_nodes
            and n.ready
            and not n.unschedulable
        ]
        """The nodes that are schedulable from the start and are not drained."""

    def restricted_to(self, node: str | None) -> MoveScope:
        """Return a copy in which only the pods on `node` move. The other nodes to drain stay
        cordoned. `node` must be alone in its wave; if it is in no wave, no pod moves."""
        part = copy(self)
        old = tuple(self.wave_of.keys() & {node})
        part.scenario, part.wave_of = Scenario(old=old, new=()), dict.fromkeys(old, 0)
        part.waves = [self.waves[self.wave_of[name]] for name in old]
        part.moving = defaultdict(list)
        for key in (key for wave in part.waves for key in wave):
            part.moving[key] = [p for p in self.moving[key] if p.node == node]
        return part

    def constraints(self, eviction_timeout: float) -> MoveConstraints:
        """Return the cluster objects that constrain pod moves.

        `eviction_timeout` is the number of seconds that a drain waits for one pod.
        """
        f = self.facts
        return MoveConstraints(
            budgets=pdb_analysis.analyze_pdbs(f.budgets, f.pods, self.controllers),
            budget_objects={b.key: b for b in f.budgets},
            claims={c.key: c for c in f.claims},
            volumes={v.name: v for v in f.volumes},
            hash_selectors=[s for s in f.services if HASH in dict(s.selector)],
            quotas=_by_namespace(f.quotas),
            hooks=f.hooks,
            eviction_timeout=eviction_timeout,
        )


def _by_namespace(items: Iterable[Quota]) -> dict[str, list[Quota]]:
    found: dict[str, list[Quota]] = defaultdict(list)
    for item in items:
        found[item.namespace].append(item)
    return found
