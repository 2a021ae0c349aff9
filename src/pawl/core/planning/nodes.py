"""Plans node upgrades: a canary first, then the other nodes, and finally kube-proxy.

pawl cordons and drains a node, upgrades its kubelet, and waits until it is Ready. The nodes of
machine groups are replaced instead (see `pawl.core.planning.groups`).

The first node of each pool is a canary and soaks with real pods on it. After the canary, pawl
upgrades up to `max_unavailable` nodes at a time (see `pawl.core.planning.rollout`). Control plane
hosts that run a kubelet are upgraded one at a time, before the workers. If metric checks are
enabled, the last nodes also soak.
"""

from collections.abc import Sequence

from pawl.core.model.actions import ReplaceMachine, UpgradeKubeProxy, UpgradeNode
from pawl.core.model.actions.checkpoints import FINAL_SOAK, CheckpointCondition
from pawl.core.model.facts import machines, markers, stacked
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, Node
from pawl.core.model.plan import Phase
from pawl.core.model.version import Version
from pawl.core.planning import add_ons, api_server_stops, groups, maintenance
from pawl.core.planning.draft import DRAIN_IMPACT, STAGE_DESCRIPTION, Draft
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.planning.rollout import roll_back_pools, roll_out, rollout_order
from pawl.core.rules import skew
from pawl.core.rules.rollback_limits import api_server_versions
from pawl.core.rules.versions import version_of

NO_DRAIN_IMPACT = "the node's pods stay on it, and their containers can restart"
CAPACITY_RISK = "Other nodes need spare capacity for the evicted pods."


def plan_nodes(draft: Draft, target: Version) -> None:
    """Add the steps that move kubelets and kube-proxy to `target`, one pool at a time."""
    span = skew.api_range(draft.state)
    if span is not None and target.minor_line > span[0]:
        if not draft.problems:  # Otherwise control plane planning already gave the cause.
            draft.refuse(
                f"Cannot upgrade nodes to {target} while an API server serves {span[0]}. Upgrade "
                "the control plane first (omit --only nodes)."
            )
        return
    workers = {g.name: g for g in draft.state.groups if g.role == "worker"}
    pools = sorted({*workers, *map(draft.state.pool_of, draft.state.nodes)})
    if draft.target.pool:
        pools = [draft.target.pool]
    if draft.target.nodes:
        pools = [pool for pool in pools if _selected(draft, pool)]
    pools.sort(key=lambda p: (p != CONTROL_PLANE_POOL, p))
    _kubeadm_config(draft, target)
    kubelets = [version_of("kubelet", n, draft.state) or target for n in draft.state.nodes]
    is_downgrade, earlier = False, None
    for pool in pools:
        if newer := _too_new(draft, pool, target):
            roll_back_nodes(draft, newer, target)
            is_downgrade = min(kubelets) >= target
        _in_place(draft, pool, target, earlier)
        if pool in workers and draft.target.selects(pool):
            groups.plan_worker_group(draft, workers[pool], target)
        earlier = _add_ons(draft, target) if pool == CONTROL_PLANE_POOL else None
    for pool in pools:
        _plan_kube_proxies(draft, pool, target)
    if not is_downgrade:
        _last_soak(draft, target)


def _last_soak(draft: Draft, target: Version) -> None:
    """Add a final soak step, so that metric checks also cover the last upgraded nodes."""
    policy = draft.config.policy
    checks_enabled = draft.config.metrics is not None and policy.metric_checks.mode != "off"
    changed = any(
        isinstance(s.action, UpgradeNode | ReplaceMachine) and s.action.node for s in draft.steps
    )
    if checks_enabled and changed and policy.soak.node:
        why = "Evaluates the metric checks for the last nodes before the run completes."
        draft.soak(f"nodes/{target}/soak", FINAL_SOAK, why)


def _in_pool(draft: Draft, pool: str) -> list[Node]:
    """Return the nodes of a pool that are upgraded in place."""
    state = draft.state
    return [
        n for n in state.nodes if state.pool_of(n) == pool and not machines.is_in_group(state, n)
    ]


def _selected(draft: Draft, pool: str) -> list[Node]:
    """Return the nodes of `_in_pool` that `--node` does not exclude."""
    target, state = draft.target, draft.state
    return [n for n in _in_pool(draft, pool) if not target.nodes or target.selects_node(n, state)]


def _nodes_to_upgrade(draft: Draft, pool: str, target: Version) -> list[Node]:
    todo = []
    for node in _selected(draft, pool):
        current = version_of("kubelet", node, draft.state)
        if current is None or current < target or markers.is_cordoned_by_pawl(node):
            todo.append(node)

    return rollout_order(draft, todo)


def _at_target(draft: Draft, pool: str, target: Version) -> tuple[str, ...]:
    return tuple(
        sorted(
            n.name
            for n in _in_pool(draft, pool)
            if (v := version_of("kubelet", n, draft.state))
            and v >= target
            and not markers.is_cordoned_by_pawl(n)
        )
    )


def _soak(draft: Draft, pool: str, target: Version, canary: str) -> None:
    upgraded = _at_target(draft, pool, target)
    draft.soak(
        f"nodes/{target}/{pool}/soak",
        "node",
        f"Monitors {canary}, the canary of pool {pool}, while it runs pods and before other nodes "
        "are upgraded.",
        CheckpointCondition(component="kubelet", version=str(target), new=upgraded),
    )


def _too_new(draft: Draft, pool: str, target: Version) -> list[Node]:
    """Return the nodes of a pool that must be rolled back to `target`."""
    selected = _selected(draft, pool) if draft.is_last_hop(target) else []
    return [n for n in selected if (version_of("kubelet", n, draft.state) or target) > target]


def roll_back_nodes(draft: Draft, nodes: Sequence[Node], target: Version) -> None:
    """Add the steps that return these nodes to an older kubelet, which the skew policy allows."""

    def add_steps(node: Node) -> None:
        draft.stage("nodes", node.host or node.name, "kubelet", target)
        _change_kubelet(draft, node, target, is_rollback=True)

    roll_back_pools(draft, f"rollback/{target}", nodes, add_steps)


def stage_nodes_early(draft: Draft, target: Version) -> None:
    """Stage the nodes' files together with those of the control plane, so that a failed transfer or
    a rejected flag stops the run before finalization."""
    why = "Stages the node's new binary and checks its flags before finalization."
    for pool in sorted({*map(draft.state.pool_of, draft.state.nodes)}):
        if draft.includes("nodes") and draft.target.pool in ("", pool):
            _stage(draft, "control-plane", pool, target, why)


def _stage(draft: Draft, phase: Phase, pool: str, target: Version, why: str) -> None:
    """Add the staging steps of a pool that the plan does not have yet."""
    for node in sorted(_selected(draft, pool), key=lambda n: n.name):
        for component in ("kubelet", "kube-proxy"):
            host, current = node.host or node.name, version_of(component, node, draft.state)
            if current is not None and current < target:
                draft.stage(phase, host, component, target, why)


def _in_place(
    draft: Draft, pool: str, target: Version, earlier: tuple[str, ...] | None = None
) -> None:
    """Add the steps that upgrade a pool's nodes in place.

    If `earlier` is given, staging the binaries depends only on those steps.
    """
    todo = _nodes_to_upgrade(draft, pool, target)
    if not todo:
        return
    with draft.parallel(earlier):
        _stage(draft, "nodes", pool, target, STAGE_DESCRIPTION)
    upgraded = len(_at_target(draft, pool, target))
    if upgraded == 0:
        _change_kubelet(draft, todo[0], target)
        rest, canary = todo[1:], todo[0].name
    else:
        rest, canary = todo, "the first node"
    if rest and upgraded <= 1 and pool != CONTROL_PLANE_POOL:
        _soak(draft, pool, target, canary)
    roll_out(draft, f"nodes/{target}/{pool}", rest, lambda n: _change_kubelet(draft, n, target))


def _change_kubelet(
    draft: Draft, node: Node, target: Version, *, is_rollback: bool = False
) -> None:
    """Add the step that drains one node and changes its kubelet in place."""
    state, verb = draft.state, draft.drain_verb(node.name)
    restarts = stacked.static_pods_of(node.host or node.name, state)
    risks = [CAPACITY_RISK] if draft.drains(node.name) else []
    if is_rollback:
        why = f"{verb} the node, restores its previous kubelet, and uncordons it."
        risks.append("An older kubelet may not understand state that a newer minor version wrote.")
    elif markers.is_cordoned_by_pawl(node):
        why = "Upgrades this node first, because an interrupted step left it cordoned."
    else:
        pool = state.pool_of(node)
        why = f"{verb} the node (pool {pool}), upgrades its kubelet, and uncordons it."
    runs_kubeadm = draft.config.layout.supports.kubeadm_phases and not is_rollback
    draft.add(
        f"nodes/{target}/upgrade/{node.name}",
        UpgradeNode(
            node=node.name,
            source=str(version_of("kubelet", node, state) or ""),
            target=str(target),
            restarts=restarts,
            kubeadm="node" if runs_kubeadm else "",
            maintenance=maintenance.for_node(draft, node),
            drain=draft.drains(node.name),
        ),
        phase="nodes",
        why=why,
        risk=" ".join(risks),
        disruption=disruption(draft, node, restarts),
    )


def disruption(draft: Draft, node: Node, restarts: tuple[str, ...]) -> str:
    """Describe the user impact of draining a node and restarting its static pods.

    Besides the components in `restarts`, this covers third-party static pods such as a load
    balancer.
    """
    host = node.host or node.name
    impact = DRAIN_IMPACT if draft.drains(node.name) else NO_DRAIN_IMPACT
    facts = draft.state.host(host)
    others = sorted(set(facts.manifests if facts else ()) - set(restarts))
    if not restarts and not others:
        return impact
    pods = (*restarts, *others)
    restart = "restart" if len(pods) > 1 else "restarts"
    impact = f"{impact}; {', '.join(pods)} {restart} with the kubelet"
    if "etcd" in restarts and len(draft.state.voters) == 2:
        return f"{impact}: {api_server_stops.QUORUM_LOST}"
    if api_server_stops.API_SERVER not in restarts:
        balancer = draft.config.load_balancer
        if balancer and balancer.kind == "local":
            return f"{impact}: API requests through this node's local proxy fail while it restarts"
        return impact
    return api_server_stops.with_api_server_impact(impact, host, draft.state, draft.config)


def _kubeadm_config(draft: Draft, target: Version) -> None:
    """Add the step that updates kubeadm-config, from which kubeadm configures nodes and add-ons."""
    state = draft.state
    is_newer = not state.kubeadm_version or Version.parse(state.kubeadm_version) > target
    if is_newer and any(version > target for version in api_server_versions(state)):
        return  # The ConfigMap describes the control plane, which stays newer than these nodes.
    todo = _nodes_to_upgrade(draft, CONTROL_PLANE_POOL, target)
    plan_kubeadm_config(draft, target, "nodes", todo[0].host if todo else "")


def _add_ons(draft: Draft, target: Version) -> tuple[str, ...]:
    """Add the step in which kubeadm upgrades kube-proxy and CoreDNS, and return the IDs of the
    steps that directly precede it.

    Steps that only upload binaries can depend on those steps, so they do not have to wait for the
    kube-proxy rollout.
    """
    before = draft.frontier
    if draft.config.layout.supports.bundled_add_ons:
        add_ons.plan_kubeadm_add_ons(draft, target)
    return before


def _plan_kube_proxies(draft: Draft, pool: str, target: Version) -> None:
    todo = []
    for node in _selected(draft, pool):
        current = version_of("kube-proxy", node, draft.state)
        kubelet = version_of("kubelet", node, draft.state)
        stays = kubelet is not None and kubelet > target
        if current is not None and current != target and not (current > target and stays):
            todo.append(node)
    todo.sort(key=lambda n: (n.zone, n.name))
    roll_out(draft, f"add-ons/{target}/{pool}", todo, lambda n: plan_kube_proxy(draft, n, target))


def plan_kube_proxy(draft: Draft, node: Node, target: Version) -> None:
    """Add the step that changes kube-proxy on one node to version `target`.

    For a rollback, also add the step that stages the older binary.
    """
    host, current = node.host or node.name, version_of("kube-proxy", node, draft.state)
    if current is not None and current > target:
        draft.stage("nodes", host, "kube-proxy", target)
    draft.add(
        f"add-ons/{target}/kube-proxy/{host}",
        UpgradeKubeProxy(host=host, source=str(current or ""), target=str(target)),
        phase="add-ons",
        why="Restarts kube-proxy with this version. It must not be newer than any API server.",
        disruption="existing Service connections are kept; Service updates lag by a few seconds",
    )
