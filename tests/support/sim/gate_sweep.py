"""Injects faults at each destructive action, and checks the outcome without pawl's own rules.

At each action, the sweep:

1. makes each source of its conditions unreadable, empty or another cluster's;
2. causes each hazard after the action's preparation, and inside each call that the gate makes;
3. pauses, fails and kills the run, and lets an hour pass.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Fenced, StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.model.facts.groups import Group
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import Change, World
from support.sim import errors
from support.sim.aws import AwsCluster
from support.sim.harness import RUN, Crash, build_plan, pause, run_plan

SCENARIOS = {
    **errors.SCENARIOS,
    "asg": (
        partial(AwsCluster, "control-plane", "worker", **errors.SMALL, control_planes=2),
        Target(kubernetes="1.36.1"),
    ),
}
CHANGES = {
    "stop": ("stop",),
    "reboot": ("reboot",),
    "defragment": ("defragment",),
    "drain-balancer": ("drain", "deregister"),
    "evict": ("evict",),
    "restart": ("restart",),
    "publish": ("publish",),
    "retire-machine": ("remove-machine",),
    "delete-node": ("delete-node",),
    "remove-from-balancer": ("remove-from-balancer",),
    "run-hook": ("run-hook",),
    "kubeadm-upgrade": ("kubeadm-upgrade",),
    "renew-certificates": ("renew-certificates",),
    "install-add-on": ("install-add-on",),
    "set-images": ("set-images",),
}
"""The simulator's records of each destructive effect."""
SLOW_SECONDS, RETRY_SECONDS = 8.0, 5.0
"""The duration of a slow call, and the time for which pawl may retry after it."""
FIELDS = {"etcd member list": "members", "load balancer": "balancer", "API": "api_servers"}
FIELDS |= {"nodes": "nodes", "machines": "groups"}
CALLS = {"pods": "pods_on", "volumes": "read_volumes", "machines": "describe"}
Fault = tuple[str, str]
"""A kind of fault, and the source or hazard to which it applies."""


def faults(world: World, effect: Effect, node: str) -> Iterator[Fault]:
    """Yield the faults that must prevent an action, according to docs/explanation/safety.md."""
    name, (host, _, component) = effect.name, effect.target.partition("/")
    units = set(world.hosts[host].units) if host in world.hosts else set()
    lost = {"stop": {component}, "defragment": {"etcd"}, "drain-balancer": {"kube-apiserver"}}
    down = units if name == "retire-machine" else lost.get(name, set())
    sources, hazards = [], ["takeover"]
    if "etcd" in down:
        sources.append("etcd member list")
        hazards += ["member"] * (len(world.etcd.members) > 2)
    if "kube-apiserver" in down and len(world.balancer) > 1:
        sources += ["API", "load balancer"]
        hazards.append("server")
    is_restarted = name == "reboot" or not down.isdisjoint({"kubelet", "containerd"})
    if node and (name == "retire-machine" or (is_restarted and "kube-apiserver" not in units)):
        # pawl does not drain the only node of a cluster.
        sources += ["nodes", "pods"] if len(world.nodes) > 1 else ["nodes"]
        hazards.append("uncordon")
    if node and name == "retire-machine":
        sources.append("volumes")
        hazards.append("volume")
    if name in ("evict", "restart"):
        sources.append("pods")
        hazards.append("opt-out")
    sources += ["machines"] * (name in ("publish", "retire-machine"))
    sources += ["nodes"] * (name == "delete-node")
    yield from (("unreadable", source) for source in sources)
    # An empty list of pods or volumes is a valid answer.
    yield from (("empty", source) for source in sources if source in FIELDS)
    yield from (("foreign", source) for source in sources if source in FIELDS)
    yield from (("hazard", hazard) for hazard in hazards)
    yield from ((kind, "") for kind in ("pause", "fail", "kill"))


def _foreign(item: Any) -> Any:
    """Return a fact with the identifiers of another cluster."""
    if isinstance(item, Group):
        return replace(item, machines=tuple(map(_foreign, item.machines)))
    if isinstance(item, Node):
        return Node(name=f"other-{item.name}", kubelet=item.kubelet, ready=True)
    names = ["member_id"] if hasattr(item, "member_id") else ["id", "name", "host"]
    return replace(item, **{n: f"other-{getattr(item, n)}" for n in names if hasattr(item, n)})


def distort(answer: Any, kind: str, source: str) -> Any:
    """Return an observation or a group's listing as it appears with a faulty source."""
    if isinstance(answer, Group) and source == "machines":
        return _foreign(answer) if kind == "foreign" else replace(answer, machines=(), size=0)
    if not isinstance(answer, ClusterState) or source not in FIELDS:
        return answer
    if kind == "unreadable":
        unread = (*answer.unread, Unread(source=source, why="injected"))
        return replace(answer, unread=unread, **{FIELDS[source]: ()})
    if source == "machines":  # The live observer then finds no host for the groups' nodes.
        groups = tuple(distort(g, kind, source) for g in answer.groups)
        return replace(
            answer, groups=groups, nodes=tuple(replace(n, host="") for n in answer.nodes)
        )
    items = getattr(answer, FIELDS[source]) if kind == "foreign" else ()
    return replace(answer, **{FIELDS[source]: tuple(map(_foreign, items))})


class Intercepted:
    """A port whose asynchronous calls go through `intercept(method name, call)`."""

    def __init__(self, port: object, intercept: Callable[..., Any]) -> None:
        self._port, self._intercept = port, intercept

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._port, name)
        if not inspect.iscoroutinefunction(method):
            return method
        return lambda *args, **kwargs: self._intercept(name, partial(method, *args, **kwargs))


class Case:
    """One run with one fault, which begins in the gate's nth read, or before the gate for 0."""

    READS = ("refresh", "uptime", *CALLS.values())

    def __init__(
        self, cluster: SimCluster, plan: Plan, effect: Effect, fault: Fault, nth: int
    ) -> None:
        self._cluster, self._world, self._plan = cluster, cluster.world, plan
        self._effect, (self._kind, self._subject), self._reads_left = effect, fault, nth
        self._node = node_of(plan, effect)
        self._task: object = None
        self._stop, self._problems = StopRequest(), list[str]()
        self.changes_before: int | None = None
        """The number of changes before the fault, or None if the action came first."""

    async def before(self, effect: Effect) -> None:
        if effect == self._effect and self._task is None:
            self._task = asyncio.current_task()
            if not self._reads_left:
                await self._inject()

    async def after(self, effect: Effect) -> None:
        if effect == self._effect and self.changes_before is None:
            raise Crash  # The gate makes fewer reads.

    async def _intercept(self, method: str, call: Callable[[], Any]) -> Any:
        is_distorted = self.changes_before is not None and self._kind != "hazard"
        if is_distorted and self._kind == "unreadable" and CALLS.get(self._subject) == method:
            raise Unreachable("injected error.")
        is_foreign = is_distorted and (self._kind, self._subject) == ("foreign", "machines")
        if is_foreign and method in ("hold", "restore", "surge"):
            self._problems.append(f"{method} changed the group of another cluster")
        answer = await call()
        if method in self.READS and asyncio.current_task() is self._task:
            self._reads_left -= 1
            if not self._reads_left:
                await self._inject()  # The answer is outdated when it arrives.
        return distort(answer, self._kind, self._subject) if is_distorted else answer

    async def _inject(self) -> None:
        await asyncio.sleep(0.5)  # Concurrent requests have already passed their gates.
        self.changes_before = len(self._world.changes)
        if self._kind in ("kill", "fail"):
            raise Crash if self._kind == "kill" else StepFailed("injected error.")
        if self._kind == "pause":
            return pause(self._cluster)
        self._cause_hazard()
        await asyncio.sleep(SLOW_SECONDS)
        asyncio.get_running_loop().call_later(RETRY_SECONDS, self._stop.request, "End of the case.")

    def _cause_hazard(self) -> None:
        world, host = self._world, self._effect.target.partition("/")[0]
        match self._subject:
            case "member":
                other = max(set(world.etcd.members) - {host})
                world.excused.add(other)
                world.stop(world.hosts[other], "etcd")
            case "server":
                world.unready.add(max(set(world.balancer) - {host}))
            case "uncordon":
                world.nodes[self._node].unschedulable = False
            case "volume":
                world.pods.deployments.append(Deployment("shop", "data", 0, volume_node=self._node))
            case "opt-out":
                for pod in world.pods.pods.values():
                    pod.kept = "karpenter.sh/do-not-disrupt"
            case "takeover":
                world.lease = replace(world.lease, holder="other", epoch=world.lease.epoch + 1)
                for each in world.hosts.values():
                    each.fence(world.epoch_file, world.lease.epoch)
        world.settle()

    async def run(self) -> list[str]:
        """Run the step, and return the safety properties that it violated."""
        cluster, session = self._cluster, self._cluster.session()
        for port in ("observer", "kube", "hosts", "workloads"):
            setattr(session, port, Intercepted(getattr(session, port), self._intercept))
        session.groups = {n: Intercepted(d, self._intercept) for n, d in session.groups.items()}
        try:
            ended = await run_plan(cluster, self._plan, session=session, hook=self, stop=self._stop)
            if "bug in pawl" in ended.why:
                self._problems.append(ended.why)
        except* (Crash, Fenced):
            pass
        assert self._task is not None, f"{self._effect} was not reached"
        if self.changes_before is None:
            return []
        await asyncio.sleep(3600.0)
        self._world.advance()
        return [*self._problems, *self._world.violations, *self._check()]

    def _check(self) -> Iterator[str]:
        world, effect = self._world, self._effect
        changes = world.changes[self.changes_before :]
        if self._subject == "uncordon":  # Another drain makes the action safe again.
            changes = changes[
                : next((i for i, c in enumerate(changes) if c.verb == "cordon"), None)
            ]
        if self._subject and any(map(self._is_action, changes)):
            yield "the action was performed"
        # After a takeover, the other process is responsible for the recovery.
        if self._subject != "takeover" and not world.etcd.has_quorum():
            yield "etcd has no quorum"
        view = read_run_state(self._cluster.journal, RUN)
        steps = self._plan.steps
        done = {s.id for s in steps if view.step(s.id).done and not view.skips(s.action)}
        begun = {s.action.node for s in steps if view.step(s.id).attempts and s.id not in done}
        for node in world.nodes.values():
            if (
                node.name not in begun
                and world.pods.alive(node)
                and not world.pods.is_schedulable(node)
            ):
                yield f"node {node.name} accepts no pods"
        is_performed = any(map(self._is_action, world.changes[self.changes_before :]))
        if effect.step in done and not is_performed and effect.name != "delete-node":
            yield "the journal reports a step as done without its action"

    def _is_action(self, change: Change) -> bool:
        name, target = self._effect.name, self._effect.target
        is_target = name in ("evict", "restart") or change.target == target
        return is_target and change.verb in CHANGES[name]


def node_of(plan: Plan, effect: Effect) -> str:
    return next(s.action.node for s in plan.steps if s.id == effect.step)


async def sweep(scenario: str, *, exhaustive: bool) -> list[str]:
    """Run the cases of a scenario, and return a message for each violation.

    Args:
        exhaustive: Whether to test every action and every read. Otherwise, only the first action of
            each kind is tested, with faults that begin before its gate.
    """
    make, target = SCENARIOS[scenario]
    cluster = make()
    plan, problems, kinds = build_plan(cluster, target), [], set()
    async for start, effect in errors.healthy_effects(cluster, plan):
        if effect.name not in CHANGES:
            continue
        applicable = tuple(faults(start.restore().world, effect, node_of(plan, effect)))
        if (effect.name, applicable) in kinds and not exhaustive:
            continue
        kinds.add((effect.name, applicable))
        for fault in applicable:
            for nth in range(100 if exhaustive and fault[0] == "hazard" else 1):
                case = Case(start.restore(), plan, effect, fault, nth)
                label = f"{effect.step}: {effect.name} {effect.target}, {' '.join(fault)} at {nth}"
                problems += [f"{label}: {problem}" for problem in await case.run()]
                if case.changes_before is None:
                    break
    assert kinds, "the scenario has no destructive action"
    return problems
