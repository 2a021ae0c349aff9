"""Predicts how often a plan restarts static pods and how often it causes API downtime."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from msgspec.structs import replace

from pawl.core.model.actions import NodeAction, UpgradeNode
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Step
from pawl.core.model.settings.config import Config
from pawl.core.preflight import quorum


def count_pod_restarts(steps: Iterable[Step], state: ClusterState) -> dict[str, int]:
    """Return the maximum number of restarts on any one host for each static pod component.

    `state` is the cluster before the first step. The result is empty if it has no static pods.
    """
    if not any(i.pod for h in state.hosts for i in h.installed):
        return {}
    stops: Counter[tuple[str, str]] = Counter()
    state = _without_workers(state)
    for step in steps:
        worst = step.action.during(state)
        for host in filter(None, map(state.host, set(step.action.affected_hosts))):
            if isinstance(action := step.action, NodeAction):
                pods = action.restarted_pods if isinstance(action, UpgradeNode) else ()
                stops.update((host.name, c) for c in (*action.maintenance.components, *pods))
                continue
            for installed in host.installed:
                if (
                    installed.pod
                    and installed.up
                    and not worst.installed(host.name, installed.component).up
                ):
                    stops[host.name, installed.component] += 1
        state = step.action.after(state)
    most: dict[str, int] = {}
    for (_, component), times in sorted(stops.items(), key=lambda s: s[0][1]):
        most[component] = max(times, most.get(component, 0))
    return most


def count_api_outages(steps: Iterable[Step], state: ClusterState) -> int:
    """Return the number of steps during which the Kubernetes API is unavailable.

    Such steps occur in clusters with a single API server or a single etcd member.
    """
    times, state = 0, _without_workers(state)
    for step in steps:
        action = step.action
        if _is_api_available(state) and not _is_api_available(action.during(state)):
            upgrades_pods = isinstance(action, UpgradeNode) and action.restarts
            times += 2 if upgrades_pods and action.maintenance.components else 1
        state = action.after(state)
    return times


def count_balancer_reboots(steps: Iterable[Step], state: ClusterState, config: Config) -> int:
    """Return the number of steps that may reboot the host on which the API load balancer runs."""
    host = config.load_balancer.host if config.load_balancer else ""
    return sum(
        isinstance(a, NodeAction) and a.maintenance.reboot != "never" and a.on(state) == host
        for a in (step.action for step in steps)
    )


def _without_workers(state: ClusterState) -> ClusterState:
    """Return the cluster state without the hosts and nodes that run no part of the control plane.
    Projecting a step on such a host then costs nothing."""
    kept = {
        h.name for h in state.hosts if h.roles != ("worker",) or any(i.pod for i in h.installed)
    }
    return replace(
        state,
        hosts=tuple(h for h in state.hosts if h.name in kept),
        nodes=tuple(n for n in state.nodes if (n.host or n.name) in kept),
    )


def _is_api_available(state: ClusterState) -> bool:
    return quorum.has_quorum(state) and any(state.is_serving(a.host) for a in state.api_servers)
