"""Simulated clusters with hooks, and the history of their nodes."""

from typing import Any, get_args

from msgspec.structs import replace

from pawl.core.model.settings.hooks import HookConfig, HookPoint
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import FAST_POLICY


def hook(name: str, when: HookPoint, **settings: Any) -> HookConfig:
    return HookConfig(name=name, when=when, command=("true",), **{"run_on": "host", **settings})


HOOKS = (
    *(hook(when, when) for when in get_args(HookPoint)),
    hook("os-update", "after_drain", on_demand=True),
)
"""One hook for each point, named after that point, and an on-demand hook."""


def cluster_with(*hooks: HookConfig, **options: Any) -> SimCluster:
    cluster = SimCluster(**{"policy": FAST_POLICY, "elections": None, "workers": 2, **options})
    cluster.config = replace(cluster.config, hooks=hooks)
    return cluster


def history(cluster: SimCluster, host: str) -> list[str]:
    """Return the hooks, cordons, reboots and kubelet upgrades of one host, in order."""
    entries = []
    for change in cluster.world.changes:
        words = change.target.split()
        if change.verb == "run-hook" and words[1] == host:
            entries.append(words[0])
        elif change.verb in ("cordon", "uncordon", "reboot") and words[0] == host:
            entries.append(change.verb)
        elif change.verb == "switch" and words[0] == f"{host}/kubelet":
            entries.append("kubelet")
    return entries


def cordoned(cluster: SimCluster) -> list[str]:
    return [node.name for node in cluster.state().nodes if node.unschedulable]
