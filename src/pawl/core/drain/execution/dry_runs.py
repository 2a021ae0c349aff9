"""Tries the evictions of the planned drains as server-side dry runs.

Only the API server knows what its webhooks, policies and disruption controller will respond.
"""

from collections.abc import Collection

import anyio
from msgspec.structs import replace

from pawl.core.drain.inventory.pdb_analysis import analyze_pdbs
from pawl.core.engine.concurrent import gather
from pawl.core.model.kube.facts import Pod, Workloads
from pawl.core.ports.kube import Kube

MAX_CONCURRENT_DRY_RUNS = 6
RETRY_SECONDS = 2.0
"""The wait before a denial is confirmed. The status of a PDB lags behind its pods."""


async def with_eviction_denials(kube: Kube, facts: Workloads, nodes: Collection[str]) -> Workloads:
    """Set `eviction_denials` for the workloads on `nodes`. Raises the errors of the port."""
    owners = {pod.key: pod.owner for pod in _sample(facts, set(nodes))}
    denials = await _denials(kube, list(owners))
    if denials:
        await anyio.sleep(RETRY_SECONDS)
        denials = await _denials(kube, list(denials))
    return replace(facts, eviction_denials={owners[pod]: why for pod, why in denials.items()})


async def _denials(kube: Kube, pods: list[str]) -> dict[str, str]:
    results = await gather(kube.eviction_denial, pods, MAX_CONCURRENT_DRY_RUNS)
    return {pod: denial for pod, denial in zip(pods, results, strict=True) if denial}


def _sample(facts: Workloads, nodes: set[str]) -> list[Pod]:
    """Return one Ready pod for each workload and PDB. Pods whose PDB is known to deny the eviction
    are omitted, because the analysis of that PDB explains the denial."""
    controllers = {c.key: c for c in facts.controllers}
    pdbs = analyze_pdbs(facts.budgets, facts.pods, controllers)
    sample: dict[tuple[str, ...], Pod] = {}
    for pod in facts.pods:
        if pod.node not in nodes or not pod.ready or pod.terminating or pod.mirror:
            continue
        budgets = pdbs.by_pod.get(pod.key, ())
        is_allowed = len(budgets) < 2 and all(pdbs.analyses[name].now for name in budgets)
        if is_allowed and controllers[pod.owner].kind != "DaemonSet":
            sample.setdefault((pod.owner, *budgets), pod)
    return list(sample.values())
