"""The nodes' part of a plan: a canary first, then batches, then kube-proxy.

In place: cordon, drain, switch the kubelet, Ready again. Replace: a new machine is Ready before an
old one goes; all old nodes are closed first, so that no pod has to move twice.

The first node of a pool is a canary and soaks with real pods on it. After it `max_unavailable`
nodes are worked on at once in place, or `surge` new ones are made at once. Control-plane machines
that also run a kubelet are always done in place, one at a time, before the workers. Where
measurements are judged, the last nodes soak too.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from pawl.model.actions import (
    AddNode,
    CloseNodes,
    OpenNodes,
    RetireNode,
    Soak,
    SwapKubeProxy,
    SwapNode,
)
from pawl.model.actions.gates import LAST, Guarded
from pawl.model.facts import edits, marks, stacked
from pawl.model.facts.cluster import CONTROL_PLANE_POOL, Node
from pawl.model.version import Version, stays_ahead
from pawl.planning import add_ons, api_stops
from pawl.planning.draft import BEFORE_A_STOP, Draft
from pawl.rules import skew
from pawl.rules.versions import version_of

_DRAINED = "its pods move by the Eviction API, within their disruption budgets"


def plan_nodes(draft: Draft, target: Version) -> None:
    """Add all steps that bring kubelets and kube-proxies to `target`, pool by pool."""
    span = skew.api_range(draft.state)
    if span is not None and target.minor_line > span[0]:
        if not draft.problems:  # else the control plane has said why it cannot go there
            draft.refuse(
                f"Nodes cannot go to {target} while an API server serves {span[0]}: upgrade the "
                "control plane first (leave out --only nodes)."
            )
        return
    pools = sorted({draft.state.pool_of(n) for n in draft.state.nodes})
    if draft.target.pool:
        if draft.target.pool not in pools:
            draft.refuse(
                f"There is no pool {draft.target.pool}; known: {', '.join(pools) or 'none'}. "
                "Pass one of them to --pool."
            )
            return
        pools = [draft.target.pool]
    pools.sort(key=lambda p: (p != CONTROL_PLANE_POOL, p))
    back, earlier = False, None
    for pool in pools:
        replace = draft.target.node_strategy == "replace" and pool != CONTROL_PLANE_POOL
        if newer := _too_new(draft, pool, target):
            go_back(draft, newer, target, replace=replace)
            back = True
        if replace:
            _replace(draft, pool, target)
        else:
            _in_place(draft, pool, target, earlier)
        earlier = _add_ons(draft, target) if pool == CONTROL_PLANE_POOL else None
    _proxies(draft, pools, target)
    if not back:
        _last_soak(draft, target)


def _last_soak(draft: Draft, target: Version) -> None:
    """Plan a soak after the last nodes, because no next batch is left for the gates to hold."""
    policy = draft.config.policy
    judged = draft.config.metrics is not None and policy.gates.mode != "off"
    changed = any(isinstance(s.action, SwapNode | RetireNode) for s in draft.steps)
    if judged and changed and policy.soak.final:
        draft.add(
            f"nodes/{target}/soak",
            Soak(gate=LAST, seconds=policy.soak.final),
            phase="landed",
            why="The last nodes are judged too, before the run has landed.",
        )


def _in_pool(draft: Draft, pool: str) -> list[Node]:
    return [n for n in draft.state.nodes if draft.state.pool_of(n) == pool]


def _ours_first(node: Node) -> tuple[bool, bool, str]:
    """Return a sort key that puts nodes first that an interrupted step left cordoned, and nodes
    last that a person has: no pod comes back to them, so they prove nothing as canaries."""
    return (not marks.ours(node), node.unschedulable and not marks.ours(node), node.name)


def _to_do(draft: Draft, pool: str, target: Version) -> list[Node]:
    todo = []
    for node in _in_pool(draft, pool):
        at = version_of("kubelet", node, draft.state)
        if at is None or at < target or marks.ours(node):
            todo.append(node)

    return _in_order(draft, todo)


def _in_order(draft: Draft, nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes in the order of work. Who leads etcd comes late, and last who loses an
    address that moves by its restart: each then moves once."""

    def late(node: Node) -> tuple[bool, bool]:
        if marks.ours(node):
            return False, False
        holds = bool(_restarts(draft, node)) and draft.state.holds_address(node.host)
        return holds, edits.is_leader(draft.state, node.host)

    return sorted(sorted(nodes, key=_ours_first), key=late)


def _at_target(draft: Draft, pool: str, target: Version) -> tuple[str, ...]:
    return tuple(
        sorted(
            n.name
            for n in _in_pool(draft, pool)
            if (v := version_of("kubelet", n, draft.state)) and v >= target and not marks.ours(n)
        )
    )


def _soak(draft: Draft, pool: str, target: Version, canary: str) -> None:
    draft.add(
        f"nodes/{target}/{pool}/soak",
        Soak(
            gate="node",
            seconds=draft.config.policy.soak.node,
            guards=Guarded(
                component="kubelet", version=str(target), new=_at_target(draft, pool, target)
            ),
        ),
        why=f"Watches {canary}, the first of pool {pool}, with pods on it, before others follow.",
    )


def _too_new(draft: Draft, pool: str, target: Version) -> list[Node]:
    """Return the nodes of a pool that must go back to `target`."""
    runs = {n.name: v for n in draft.state.nodes if (v := version_of("kubelet", n, draft.state))}
    return [
        n
        for n in _in_pool(draft, pool)
        if (v := runs.get(n.name, target)) > target and not stays_ahead(v, target, runs.values())
    ]


def go_back(draft: Draft, nodes: Sequence[Node], target: Version, *, replace: bool) -> None:
    """Add the steps that bring these nodes to an older kubelet: legal while it stays within the
    skew policy, and without a canary, because the version is the one that ran here before.

    Replaced, old nodes that pawl has closed take pods again first. A new machine whose predecessor
    still stands is only retired; the others get a machine of the old image.
    """
    todo = _in_order(draft, nodes)
    if replace:
        _open(draft, todo, target)
    for node in todo:
        now = version_of("kubelet", node, draft.state)
        if not replace:
            draft.stage("nodes", node.host or node.name, "kubelet", target)
            draft.add(
                f"nodes/{target}/swap/{node.name}",
                SwapNode(
                    node=node.name,
                    source=str(now),
                    target=str(target),
                    restarts=_restarts(draft, node),
                ),
                why="Drains the node, brings its older kubelet back, and lets pods back.",
                risk="A kubelet of an older minor does not know state that the newer one wrote.",
                disruption=disruption(draft, node.host or node.name, _restarts(draft, node)),
            )
            continue
        old = marks.predecessors(draft.state).get(node.host or node.name)
        if not any((n.host or n.name) == old for n in draft.state.nodes):
            _add_batch(draft, draft.state.pool_of(node), [node], target)
        _retire_batch(draft, [node], target)


def _open(draft: Draft, leaving: Sequence[Node], target: Version) -> None:
    staying = {n.name for n in draft.state.nodes} - {n.name for n in leaving}
    closed = [n.name for n in draft.state.nodes if n.name in staying and marks.touched(n)]
    if closed:
        draft.add(
            f"nodes/{target}/open",
            OpenNodes(nodes=tuple(sorted(closed))),
            why="The old nodes that still stand are needed again.",
        )


def _in_place(
    draft: Draft, pool: str, target: Version, earlier: tuple[str, ...] | None = None
) -> None:
    """Plan to upgrade the nodes of a pool. `earlier`: their binaries may be staged after these
    steps already."""
    todo = _to_do(draft, pool, target)
    if not todo:
        return
    with draft.side_by_side(earlier):
        for node in sorted(_in_pool(draft, pool), key=lambda n: n.name):
            for component in ("kubelet", "kube-proxy"):
                at = version_of(component, node, draft.state)
                if at is not None and at < target:
                    draft.stage("nodes", node.host or node.name, component, target, BEFORE_A_STOP)
    fresh = len(_at_target(draft, pool, target))
    size = 1 if pool == CONTROL_PLANE_POOL else draft.config.policy.limits.max_unavailable
    if fresh == 0:
        _swap_batch(draft, pool, todo[:1], target)
        rest, canary = todo[1:], todo[0].name
    else:
        rest, canary = todo, "the first node"
    if rest and fresh <= 1 and pool != CONTROL_PLANE_POOL:
        _soak(draft, pool, target, canary)
    for i in range(0, len(rest), size):
        _swap_batch(draft, pool, rest[i : i + size], target)


def _swap_batch(draft: Draft, pool: str, nodes: list[Node], target: Version) -> None:
    """Plan to upgrade these nodes in parallel, after everything that came before."""
    with draft.side_by_side():
        for node in nodes:
            host, restarts = node.host or node.name, _restarts(draft, node)
            draft.add(
                f"nodes/{target}/swap/{node.name}",
                SwapNode(
                    node=node.name,
                    source=_told(node, draft),
                    target=str(target),
                    restarts=restarts,
                    kubeadm=kubeadm_writes(draft, node, target),
                ),
                why="It was left cordoned by an interrupted step, so it is finished first."
                if marks.ours(node)
                else f"Drains the node (pool {pool}), upgrades its kubelet, and lets pods back.",
                risk="Room for its pods is needed on other nodes meanwhile.",
                disruption=disruption(draft, host, restarts),
            )


def _restarts(draft: Draft, node: Node) -> tuple[str, ...]:
    return stacked.pods_of(node.host or node.name, draft.state)


def disruption(draft: Draft, host: str, restarts: tuple[str, ...]) -> str:
    """Return who notices that a node is drained, and that its static pods start anew: `restarts`,
    and those that are not Kubernetes' own, such as a load balancer's."""
    found = draft.state.host(host)
    others = sorted(set(found.manifests if found else ()) - set(restarts))
    if not restarts and not others:
        return _DRAINED
    pods = (*restarts, *others)
    restart = "restart" if len(pods) > 1 else "restarts"
    told = f"{_DRAINED}; {', '.join(pods)} {restart} with the kubelet"
    if "etcd" in restarts and len(draft.state.voters) == 2:
        return f"{told}: {api_stops.QUORUM_LOST}"
    if api_stops.API_SERVER not in restarts:
        return told
    return api_stops.with_others(told, host, draft.state, draft.config)


def kubeadm_writes(draft: Draft, node: Node, target: Version) -> Literal["", "apply", "node"]:
    """Return how kubeadm upgrades the node: "apply" on the first control plane, else "node".

    "apply" also writes the cluster's configuration. Return "" if kubeadm does not manage the
    cluster.
    """
    if draft.config.layout.kind != "kubeadm":
        return ""
    first = draft.state.pool_of(node) == CONTROL_PLANE_POOL
    return "apply" if first and not _at_target(draft, CONTROL_PLANE_POOL, target) else "node"


def _add_ons(draft: Draft, target: Version) -> tuple[str, ...]:
    """Plan kubeadm's add-ons, and return the steps that came before: what only uploads need not
    wait until kube-proxy's pods are new on all nodes."""
    before = draft.frontier
    swapped = any(isinstance(s.action, SwapNode) and s.action.kubeadm for s in draft.steps)
    behind = any(
        _to_do(draft, p, target) for p in {draft.state.pool_of(n) for n in draft.state.nodes}
    )
    if draft.config.layout.kind == "kubeadm":
        add_ons.plan_kubeadms(draft, target, nodes_change=swapped or behind)
    return before


def _replace(draft: Draft, pool: str, target: Version) -> None:
    old = [
        n
        for n in _in_pool(draft, pool)
        if (v := version_of("kubelet", n, draft.state)) is None or v < target
    ]
    old.sort(key=_ours_first)
    for node in [n for n in old if marks.successor(n.name, str(target)) == n.name]:
        old.remove(node)  # it was made for this release, and went back to an older binary
        draft.stage("nodes", node.host or node.name, "kubelet", target)
        _swap_batch(draft, pool, [node], target)
    if not old:
        return
    fresh = len(_at_target(draft, pool, target))
    canary = old[:1] if fresh <= 1 else []
    close = CloseNodes(nodes=tuple(sorted(n.name for n in old)))
    if canary:
        _add_batch(draft, pool, canary, target)
    _close(draft, pool, close, target)
    if canary:
        _retire_batch(draft, canary, target)
    rest = old[len(canary) :]
    if rest and fresh <= 1:
        _soak(draft, pool, target, marks.successor(old[0].name, str(target)))
    surge = draft.config.policy.limits.max_surge
    for i in range(0, len(rest), surge):
        _add_batch(draft, pool, rest[i : i + surge], target)
        _retire_batch(draft, rest[i : i + surge], target)


def _close(draft: Draft, pool: str, action: CloseNodes, target: Version) -> None:
    draft.add(
        f"nodes/{target}/{pool}/close",
        action,
        why="Keeps new pods off the old nodes: they would have to move again.",
        risk="Until they are replaced, only new nodes take pods: they must have room.",
    )


def _add_batch(draft: Draft, pool: str, nodes: list[Node], target: Version) -> None:
    with draft.side_by_side():
        for node in nodes:
            name = marks.successor(node.name, str(target))
            draft.add(
                f"nodes/{target}/add/{name}",
                AddNode(
                    machine=name,
                    pool=pool,
                    target=str(target),
                    replaces=node.name,
                    source=_told(node, draft),
                ),
                why="Makes a new node, and waits until it is Ready: pods need a place.",
                risk="A new machine needs room at the provider.",
            )


def _told(node: Node, draft: Draft) -> str:
    return str(version_of("kubelet", node, draft.state) or "")


def _retire_batch(draft: Draft, nodes: list[Node], target: Version) -> None:
    with draft.side_by_side():
        for node in nodes:
            successor = marks.successor(node.name, str(target))
            draft.add(
                f"nodes/{target}/retire/{node.name}",
                RetireNode(
                    node=node.name,
                    machine=node.host or node.name,
                    successor=successor,
                    source=_told(node, draft),
                ),
                why="Drains the old node and removes its machine.",
                disruption=_DRAINED,
            )


def _proxies(draft: Draft, pools: list[str], target: Version) -> None:
    for node in sorted(draft.state.nodes, key=lambda n: n.name):
        if draft.state.pool_of(node) not in pools:
            continue
        at = version_of("kube-proxy", node, draft.state)
        beside = version_of("kubelet", node, draft.state)
        stays = draft.target.node_strategy == "replace" or (beside is not None and beside > target)
        if at is None or at == target or (at > target and stays):
            continue
        swap_proxy(draft, node, target)


def swap_proxy(draft: Draft, node: Node, target: Version) -> None:
    """Add the step that brings this node's kube-proxy to `target`, an older one with its binary."""
    host, now = node.host or node.name, version_of("kube-proxy", node, draft.state)
    if now is not None and now > target:
        draft.stage("nodes", host, "kube-proxy", target)
    draft.add(
        f"add-ons/{target}/kube-proxy/{host}",
        SwapKubeProxy(host=host, source=str(now or ""), target=str(target)),
        why="Restarts kube-proxy with this release: it must not be newer than any API server.",
        disruption="existing Service connections stay; changes wait for seconds",
    )


def remove(draft: Draft, name: str, target: Version) -> None:
    """Add the end of a machine that has no node: one that was left half made, or half removed."""
    draft.add(
        f"nodes/{target}/retire/{name}",
        RetireNode(node=name, machine=name),
        why="Its machine is left over from a step that was cut off.",
    )
