"""Helpers to plan, run, crash and resume simulated upgrades in virtual time."""

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import replace

import pawl.core.steps
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.engine.effects import Effect, EffectHook
from pawl.core.engine.executor import StepExecutor
from pawl.core.engine.run_journal import RunListener
from pawl.core.engine.runner import Runner, StopRequest
from pawl.core.model.events import Approved, Paused, Resumed, RunEnded
from pawl.core.model.findings import Code, finding
from pawl.core.model.plan import Plan, Target
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.kubernetes.workloads import workload_facts
from pawl.simulator.virtual import run_virtual
from support.groups import SKEW_WAIVER
from support.sim.checksums import plan_with_checksums
from support.sim.groups import apply_groups
from support.step_order import out_of_order

FULL_UPGRADE = Target(kubernetes="1.37.0", etcd="3.6.14")
RUN = "run-1"


class Crash(BaseException):
    """Simulates SIGKILL: the pawl process stops immediately, without any cleanup."""


class EffectRecorder:
    """An effect hook that records effects and can crash before or after the effect at a given
    index."""

    def __init__(self, crash_at: int = -1, when: str = "") -> None:
        self.effects: list[Effect] = []
        self._crash_at = crash_at
        self._when = when

    async def before(self, effect: Effect) -> None:
        self.effects.append(effect)
        if self._when == "before" and len(self.effects) - 1 == self._crash_at:
            raise Crash

    async def after(self, effect: Effect) -> None:
        has_started = len(self.effects) > self._crash_at
        if self._when == "after" and has_started and effect is self.effects[self._crash_at]:
            raise Crash


class CrashAtEachEffect:
    """An effect hook that crashes once before and once after each distinct effect."""

    def __init__(self) -> None:
        self.cut: set[tuple[str, Effect]] = set()

    def _cut(self, when: str, effect: Effect) -> None:
        if (effect.name, effect.step) in self.cut:
            return  # one eviction and one release per drain are representative
        if (when, effect) not in self.cut:
            self.cut.add((when, effect))
            if when == "after" and effect.name in ("evict", "restart"):
                self.cut.add((effect.name, effect.step))  # type: ignore[arg-type]
            raise Crash

    async def before(self, effect: Effect) -> None:
        self._cut("before", effect)

    async def after(self, effect: Effect) -> None:
        self._cut("after", effect)


def virtual(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in virtual time."""
    import functools

    @functools.wraps(test)
    def wrapper(*args: Any, **kwargs: Any) -> None:
        run_virtual(test(*args, **kwargs))  # type: ignore[arg-type]

    return wrapper


def build_plan(cluster: SimCluster, target: Target = FULL_UPGRADE, **more: Any) -> Plan:
    target = apply_groups(cluster, target)
    if any(g.role == "control-plane" for g in cluster.config.groups):
        more.setdefault("waivers", (SKEW_WAIVER,))
    return plan_with_checksums(cluster.state(), target, cluster.config, **more)


def plan_with_drain_forecast(cluster: SimCluster, target: Target, **more: Any) -> Plan:
    """Build a plan that includes the drain forecast for the workloads, as `pawl plan` does."""
    target = apply_groups(cluster, target)
    state, world = cluster.state(), cluster.world
    policy = cluster.config.policy
    eviction_timeout = policy.timeouts.eviction
    moves = forecast_drains(
        workload_facts(world), state, target, pace=policy.pace, eviction_timeout=eviction_timeout
    )
    return build_plan(cluster, target, evidence=PlanEvidence(moves=moves), **more)


def waiving_unread(plan: Plan, source: str) -> Plan:
    """Return the plan with a waiver that permits drains while a resource list is unreadable."""
    unread = finding(Code.WORKLOADS_UNREAD, f"workloads of {source}", "could not be read.", "")
    return replace(plan, findings=(*plan.findings, replace(unread, waived="tested"))).with_digest()


async def run_plan(
    cluster: SimCluster,
    plan: Plan,
    *,
    session: SimSession | None = None,
    holder: str = "me",
    hook: EffectHook | None = None,
    stop: StopRequest | None = None,
    listener: RunListener | None = None,
    lock: object | None = None,
    run: str = RUN,
    wait: bool = True,
    executor: StepExecutor = pawl.core.steps,
) -> RunEnded:
    """Run the plan in one simulated pawl process, and assert that steps ran in dependency order."""
    session = session or cluster.session(holder)
    session.journal.save_plan(plan)
    runner = Runner(
        executor=executor,
        ports=session,
        plan=plan,
        run=run,
        holder=holder,
        known_dead=lambda name: True,
        lock=lock or cluster.lock,  # type: ignore[arg-type]
        hook=hook,
        listener=listener,
        stop=stop,
        wait_for_approval=wait,
    )
    result = await runner.run()
    assert out_of_order(plan, session.journal.events(run)) == []
    return result


def approve(cluster: SimCluster, plan: Plan, *names: str) -> None:
    for name in names or ("plan",):
        cluster.journal.append(Approved(at=0.0, run="", digest=plan.digest, name=name, by="test"))


def pause(cluster: SimCluster) -> None:
    cluster.journal.append(Paused(at=0.0, run=RUN, why="lunch.", by="test"))


def resume(cluster: SimCluster) -> None:
    cluster.journal.append(Resumed(at=0.0, run=RUN, by="test"))


def versions(cluster: SimCluster) -> dict[str, set[str]]:
    """Return the set of running versions for each component."""
    state = cluster.state()
    return {
        "etcd": {m.version or "down" for m in state.members},
        "kube-apiserver": {a.version or "down" for a in state.api_servers},
        "emulates": {a.emulation_version or "down" for a in state.api_servers},
        "controllers": {c.version or "down" for c in state.controllers},
        "kubelet": {n.kubelet or "down" for n in state.nodes},
        "kube-proxy": {n.kube_proxy or "down" for n in state.nodes},
    }
