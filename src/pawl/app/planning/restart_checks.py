"""Find out before planning whether the rolling restart of a Deployment can move its pods."""

import asyncio
import re
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from pawl.core.drain.execution.dry_runs import MAX_CONCURRENT_DRY_RUNS
from pawl.core.drain.inventory.pdb_analysis import analyze_pdbs
from pawl.core.drain.planning.restart_rules import restart_reason
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.facts import Controller, Pod, Workloads
from pawl.core.ports.kube import Kube

_LEADER_ELECTION = re.compile(r"leader[-_]?elect(?![\w-]*=false)", re.IGNORECASE)


async def with_restart_checks(kube: Kube, facts: Workloads, nodes: Collection[str]) -> Workloads:
    """Set `restart_denial` and `elects_leader` for the Deployments that need a rolling restart to
    leave `nodes`. If a request fails, the run detects the problem and pauses."""
    controllers, drained = {c.key: c for c in facts.controllers}, set(nodes)
    moving: dict[str, list[Pod]] = defaultdict(list)
    for pod in facts.pods:
        if pod.node in drained and controllers[pod.owner].kind == "Deployment":
            moving[pod.owner].append(pod)
    if not moving:
        return facts
    pdbs = analyze_pdbs(facts.budgets, facts.pods, controllers)
    keys = [key for key, pods in moving.items() if restart_reason(controllers[key], pods, pdbs)]
    holders, limit = "", asyncio.Semaphore(MAX_CONCURRENT_DRY_RUNS)
    with suppress(PawlError):
        holders = " ".join(await kube.lease_holders()) if keys else ""

    async def check(key: str) -> None:
        denial, elects = None, _elects_leader(controllers[key], moving[key], holders)
        async with limit:
            with suppress(PawlError):
                denial = await kube.restart_denial(key)
        controllers[key] = replace(controllers[key], restart_denial=denial, elects_leader=elects)

    await asyncio.gather(*map(check, keys))
    return replace(facts, controllers=tuple(controllers.values()))


def _elects_leader(controller: Controller, pods: list[Pod], holders: str) -> bool:
    """Return whether a pod holds a Lease, or its template enables leader election.

    A holder's identity usually contains its hostname, which is the pod's name unless the pod uses
    the host network.
    """
    settings = (f"{v.variable}={v.value}" for v in controller.template_values)
    return any(p.name in holders for p in pods) or any(map(_LEADER_ELECTION.search, settings))
