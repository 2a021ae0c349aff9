"""Selects the workers that a plan or a run leaves out, so that they do not block the other nodes.

A worker is left out if it is not part of the plan, or if it is one of a few unavailable workers.
Its version must also be within the skew policy of the target, because it can return at any time.
The checks and the planner then see a cluster state without that worker.
"""

from collections.abc import Collection, Iterator

from msgspec import Struct
from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.model.version import Version, minor_of
from pawl.core.rules import interrupted, skew

WORKERS_PER_SKIP, MAX_SKIPPED = 10, 10
"""By default, one worker in ten may be unavailable, but no more than ten. More failures suggest a
common cause, and a smaller cluster is unlikely to have the spare capacity for a drain."""
UNREACHABLE = "is unreachable over SSH"


class Worker(Struct, frozen=True, kw_only=True):
    """A worker, by the names of its node and its host.

    Attributes:
        problem: Why the worker is unavailable, such as "is not Ready", or "" if it is available.
        is_dead: Whether it has a Node object that is not Ready.
        versions: The versions of its kubelet and kube-proxy, as far as they are known.
    """

    node: str
    host: str
    problem: str = ""
    is_dead: bool = False
    versions: tuple[str, ...] = ()

    def is_ahead_of(self, target: Target) -> bool:
        """Return whether the worker has a version that a rollback to `target` reverts."""
        versions = map(Version.parse, self.versions)
        return bool(target.kubernetes) and any(map(target.reverts_node, versions))

    @property
    def is_down(self) -> bool:
        """Return whether the worker is not Ready, and its host does not respond either."""
        return self.is_dead and self.problem == UNREACHABLE


class Exclusion(Struct, frozen=True, kw_only=True):
    """The workers that are left out. `refusal` explains why unavailable workers are not."""

    workers: tuple[Worker, ...] = ()
    refusal: str = ""

    @property
    def unavailable(self) -> tuple[Worker, ...]:
        return tuple(w for w in self.workers if w.problem)

    @property
    def dead_nodes(self) -> list[str]:
        return [w.node for w in self.workers if w.is_dead]

    def apply(self, state: ClusterState) -> ClusterState:
        """Return the cluster state without these workers, their read errors and their pods."""
        if not self.workers:
            return state
        nodes, hosts = {w.node for w in self.workers}, {w.host for w in self.workers}
        sources = {f"host {name}" for name in hosts}
        dead = len(self.dead_nodes)
        return replace(
            state,
            add_ons=tuple(
                replace(a, rolling="") if a.is_rolled_out(dead) else a for a in state.add_ons
            ),
            nodes=tuple(n for n in state.nodes if n.name not in nodes),
            hosts=tuple(h for h in state.hosts if h.name not in hosts),
            unread=tuple(u for u in state.unread if u.source not in sources),
        )


def workers_of(state: ClusterState) -> list[Worker]:
    """Return the nodes whose host is unknown or has only the worker role."""
    hosts = {h.name: h for h in state.hosts}
    found = []
    for node in state.nodes:
        name, problem = node.host or node.name, ""
        if (host := hosts.get(name)) and host.roles != ("worker",):
            continue
        if host and host.ssh_failed:
            problem = UNREACHABLE
        elif not node.ready and not interrupted.is_node_interrupted(node, state):
            problem = "is not Ready"
        versions = tuple(filter(None, (node.kubelet, node.kube_proxy)))
        found.append(
            Worker(
                node=node.name,
                host=name,
                problem=problem,
                is_dead=not node.ready,
                versions=versions,
            )
        )
    return found


def exclude(
    state: ClusterState,
    target: Target,
    limits: LimitConfig,
    *,
    planned: Collection[str] | None = None,
    busy: Collection[str] = (),
    changed: Collection[str] = (),
) -> Exclusion:
    """Return the workers to leave out of an upgrade to `target`.

    Args:
        planned: The names of the nodes and hosts that the plan covers, or None while planning.
        busy: The nodes and hosts that running steps need. They are never left out.
        changed: The nodes that the run has changed. Only one of them may be unavailable, because a
            second one suggests that the upgrade is the cause.
    """
    if any(u.source == "nodes" for u in state.unread):
        return Exclusion()
    workers = workers_of(state)
    unplanned, abandoned, down = [], [], []
    for worker in workers:
        if worker.node in busy or worker.host in busy:
            continue
        if target.previous and _rollback_abandons(worker, state, target, changed):
            abandoned.append(worker)
        elif planned is not None and worker.node not in planned:
            if _is_within_skew(worker, target):
                unplanned.append(worker)
        elif worker.problem:
            down.append(worker)
    skipped = (*unplanned, *_unregistered_workers(state, workers, busy), *abandoned)
    if refusal := _skip_blocker(down, len(workers), target, limits, changed):
        return Exclusion(workers=skipped, refusal=refusal)
    return Exclusion(workers=(*skipped, *down))


def _rollback_abandons(
    worker: Worker, state: ClusterState, target: Target, changed: Collection[str]
) -> bool:
    """Return whether a rollback leaves out a worker that pawl cannot reach, regardless of the
    limits. A rollback may end an outage, so it cannot wait for such a worker."""
    host = state.host(worker.host)
    # pawl has no way to change a host that pawl.yaml and the groups omit. A group's deleted machine
    # can leave such a Node behind, which has no problem only while its replacement is unfinished.
    is_unreachable = host.ssh_failed if host else bool(worker.problem) or not state.groups
    if not is_unreachable:
        return False
    if worker.is_dead:
        return worker.node not in changed  # Otherwise, the rollback itself may be the cause.
    if not worker.problem:
        return False
    if target.includes("control-plane") and not target.emulate:
        return False  # Its running kubelet would be newer than the API servers' binary.
    node = state.node(worker.node)
    return not (node and target.includes("nodes") and target.selects_node(node, state))


def _unregistered_workers(
    state: ClusterState, workers: Collection[Worker], busy: Collection[str]
) -> Iterator[Worker]:
    """Yield the unreachable worker hosts that have no Node object. They run no pods, so they do
    not count toward the limit."""
    registered = {worker.host for worker in workers}
    for host in state.hosts:
        if host.name in busy or host.name in registered or state.node(host.name):
            continue
        if host.roles == ("worker",) and host.ssh_failed:
            problem = "is unreachable over SSH and has no Node object"
            yield Worker(node=host.name, host=host.name, problem=problem)


def _skip_blocker(
    down: list[Worker], total: int, target: Target, limits: LimitConfig, changed: Collection[str]
) -> str:
    """Return why the unavailable workers, out of `total`, may not be skipped, or "" if they may."""
    if skewed := [w.node for w in down if not _is_within_skew(w, target)]:
        return f"The version of {abbreviate(skewed)} would violate the version skew policy."
    limit = max(limits.max_quarantined, min(total // WORKERS_PER_SKIP, MAX_SKIPPED))
    if len(down) > limit:
        return (
            f"{counted(len(down), 'worker', 'are')} unavailable, and pawl skips at most {limit} in "
            f"this cluster. To skip more, set policy.limits.max_quarantined to {len(down)}."
        )
    suspects = [w.node for w in down if w.node in changed]
    if len(suspects) > max(1, limits.max_quarantined):
        return f"{abbreviate(suspects)} became unavailable after this run changed them."
    return ""


def _is_within_skew(worker: Worker, target: Target) -> bool:
    """Return whether the worker may keep its version with API servers at the target version."""
    goal = minor_of(target.kubernetes)
    return goal is None or all(
        minor is not None
        and minor.major == goal.major
        and 0 <= goal - minor <= skew.max_node_skew(minor)
        for minor in map(minor_of, worker.versions)
    )
