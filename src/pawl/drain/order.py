"""Whose turn it is when a node is drained: providers before consumers, and who may surge.

The facts are read once for each node, and the same pure plan as `pawl workloads` prints decides.
Without all of the facts nothing is released: what selects by a label that a release takes away must
be known. Then pods leave by eviction alone, in no order, as from any drain. A single object
that cannot be read keeps only the pods of its own namespace from being released.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

import msgspec

from pawl.engine.context import Context
from pawl.model.errors import PawlError
from pawl.model.plan import Plan
from pawl.model.settings.pace import Pace
from pawl.moves.moves import MovePlan, WorkloadPlan
from pawl.moves.obstacles import Resolution
from pawl.moves.planner import plan
from pawl.moves.scenario import Scenario
from pawl.moves.schedule import Job, turns
from pawl.ports.kube import Pod
from pawl.workloads.owners import HASH, above
from pawl.workloads.surroundings import Method

LAST = 1 << 30
"""The tier of pods that the facts did not show."""
LAST_READY = 1 << 30
"""A Ready count that means all desired pods of a workload."""


class WorkloadDrain(msgspec.Struct, frozen=True, kw_only=True):
    """`workload` is its key; `at_once` pods of it may be on the way together. `needs`: what a pod
    of it takes a slot of while it is on its way, with the limit. `seconds`: predicted for one pod.
    `budgets` select its pods, by name. `ready` is the number of Ready pods that a drain waits for
    at most; it is lower for a workload that was unhealthy before the run."""

    workload: str
    tier: int
    method: Method
    at_once: int
    seconds: float = 0.0
    providers: tuple[str, ...] = ()
    needs: tuple[tuple[str, int], ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    budgets: tuple[str, ...] = ()
    ready: int = LAST_READY
    pinned: bool = False

    @property
    def object(self) -> str:
        """Return "Deployment/web" for "shop/Deployment/web"."""
        return self.workload.partition("/")[2]


class DrainOrder:
    """The turn of each workload with pods on one node."""

    def __init__(self, turns: dict[str, WorkloadDrain]) -> None:
        self._turns = turns

    def of(self, pod: Pod) -> WorkloadDrain:
        """Return the turn of the pod's workload. A Job completes also where no facts show it."""
        key = workload_of(pod)
        method: Method = "wait" if pod.owner.startswith("Job/") else "evict"
        return self._turns.get(key) or WorkloadDrain(
            workload=key, tier=LAST, method=method, at_once=LAST
        )

    def completes(self, pod: Pod) -> bool:
        """Return whether the pod is left to complete, as those of Jobs are."""
        return self.of(pod).method == "wait"

    def waits_for_operator(self, pod: Pod) -> bool:
        """Return whether the pod can only be evicted after its operator has opened a PDB."""
        return "retry" in self.of(pod).resolutions


def workload_of(pod: Pod) -> str:
    """Return the key of the pod's workload, with the Deployment in place of its ReplicaSet."""
    kind, _, name = (pod.controller or f"Pod/{pod.name}").partition("/")
    return "/".join((pod.namespace, *above(kind, name, {HASH: pod.template})))


async def drain_order(ctx: Context, node: str) -> DrainOrder:
    try:
        facts = await ctx.workloads()
    except PawlError as error:
        ctx.waiting(f"the order of the pods on {node} is not known: {error}")
        return DrainOrder({})
    if facts.gaps:
        ctx.waiting(
            f"the pods on {node} leave in no order and without a surge: "
            f"{facts.gaps[0].source} was not read ({facts.gaps[0].why})"
        )
        return DrainOrder({})
    ctx.drains.cap(facts)
    scenario = Scenario(old=(node,), new=())
    made = plan(facts, scenario, pace=ctx.plan.pace, patience=ctx.timeouts.eviction)
    jobs = [j for wave in made.jobs for j in wave]
    unsure = set(facts.unread_in.values())
    broken = _already_broken(made, ctx.plan, ctx.unhealthy_before())
    return DrainOrder(_turns(made, jobs, ctx.drains.pace, broken, unsure))


def _already_broken(made: MovePlan, approved: Plan, at_preflight: Collection[str]) -> set[str]:
    """Return the workloads that were unhealthy before the run and still are.

    A workload that fails during the run is not included, because the upgrade may be the cause.
    """
    planned = {f.subject for f in approved.findings if f.code == "PAWL-W003"}
    failing = {o.workload for o in made.obstacles if o.code == "W117"}

    def is_broken(w: WorkloadPlan) -> bool:
        namespace, kind, name = w.key.split("/", 2)
        before = w.key in at_preflight or f"{kind} {namespace}/{name}" in planned
        return before and (w.key in failing or (w.method != "wait" and w.ready < w.replicas))

    return {w.key for w in made.workloads if is_broken(w)}


def _turns(
    made: MovePlan,
    jobs: Sequence[Job],
    pace: Pace,
    broken: Collection[str],
    unsure: Collection[str],
) -> dict[str, WorkloadDrain]:
    """Return the tier and method of each workload.

    A workload waits only for providers that leave the same node, and goes last if it fits on no
    other node. No client waits for a `broken` workload. Such a workload surges only if its PDB
    requires that, and a broken Job is evicted because it cannot complete. Nothing surges in the
    `unsure` namespaces, in which an object could not be read.
    """
    tiers = turns(jobs)

    def method(w: WorkloadPlan) -> Method:
        if w.key in broken and w.method in ("surge", "wait") and "surge" not in w.resolutions:
            return "evict"
        return "evict" if w.method == "surge" and w.key.partition("/")[0] in unsure else w.method

    return {
        w.key: WorkloadDrain(
            workload=w.key,
            tier=tiers.get(w.key, len(tiers) + w.tier),
            method=method(w),
            ready=w.ready if w.key in broken else LAST_READY,
            at_once=w.at_once,
            seconds=w.seconds,
            providers=tuple(p for p in w.providers if p not in broken),
            needs=(
                *((f"clients of {p}", pace.clients(made.clients[p])) for p in w.providers),
                *((f"image pulls from {r}", pace.pulls) for r in w.registries),
            ),
            resolutions=w.resolutions,
            pinned=w.pinned,
            budgets=tuple(b.partition("/")[2] for b in w.budgets),
        )
        for w in made.workloads
    }
