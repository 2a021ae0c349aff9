"""A surging workload must keep its Ready pods, except for those that another drain evicts."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.drain.state.invariants import DrainInvariants
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.ports.kube import Pod, ReplicaStatus
from pawl.core.ports.watch import Listed, Upserted
from pawl.simulator.virtual import run_virtual

OWNER = "ReplicaSet/web-1"
PODS = tuple(
    Pod(namespace="shop", name=uid, uid=uid, node=uid, owner=OWNER, ready=True) for uid in "abc"
)


async def pauses_after(terminated: str, evicted: str) -> list[str]:
    """Return the run's pauses after these pods terminate during a surge."""

    async def replica_status(*_: str) -> ReplicaStatus:
        return ReplicaStatus(ready=0, desired=len(PODS))

    kube: Any = SimpleNamespace(replica_status=replica_status)
    cache, pauses = WatchCache(kube), list[str]()
    async with anyio.create_task_group() as group:
        invariants = DrainInvariants(
            cache,
            kube,
            group,
            busy_nodes=frozenset,
            leaving_nodes=set,
            skipped_nodes=set,
            pause=pauses.append,
            recovery_seconds=60.0,
        )
        cache.apply(Listed(what="pods", items=PODS))
        invariants.surge_began("shop", OWNER)
        invariants.evicted.update(evicted)
        for pod in (p for p in PODS if p.uid in terminated):
            cache.apply(Upserted(what="pods", item=replace(pod, terminating=True)))
    return pauses


@pytest.mark.parametrize(
    ("terminated", "evicted", "pauses"), [("a", "a", 0), ("a", "", 1), ("ab", "a", 1)]
)
def test_only_a_pod_that_pawl_did_not_evict_pauses_the_run(
    terminated: str, evicted: str, pauses: int
) -> None:
    assert len(run_virtual(pauses_after(terminated, evicted))) == pauses
