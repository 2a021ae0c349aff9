"""Predicts how often a plan restarts static pods and how often it causes API downtime."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from pawl.model.actions import SwapNode
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Step
from pawl.rules import quorum


def of_pods(steps: Iterable[Step], state: ClusterState) -> dict[str, int]:
    """Return the maximum number of restarts on any one host for each static pod component.

    `state` is the cluster before the first step. The result is empty if it has no static pods.
    """
    if not any(i.pod for h in state.hosts for i in h.installed):
        return {}
    stops: Counter[tuple[str, str]] = Counter()
    for step in steps:
        worst = step.action.during(state)
        for host in (h for h in state.hosts if h.name in step.action.touches):
            if isinstance(step.action, SwapNode):
                stops.update((host.name, c) for c in step.action.started_anew)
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


def of_the_api(steps: Iterable[Step], state: ClusterState) -> int:
    """Return the number of steps during which the Kubernetes API is unavailable.

    Such steps occur in clusters with a single API server or a single etcd member.
    """
    times = 0
    for step in steps:
        times += _answers(state) and not _answers(step.action.during(state))
        state = step.action.after(state)
    return times


def _answers(state: ClusterState) -> bool:
    return quorum.kept(state) and any(state.serves(a.host) for a in state.api_servers)
