"""Injects faults at each destructive action, and checks the outcome without pawl's own rules.

At each action, the sweep:

1. makes each source of its conditions unreadable, empty or another cluster's;
2. causes each hazard inside each slow call since the step's previous action, just before the gate,
   and inside each call that the gate makes;
3. pauses, fails and kills the run, and lets an hour pass.
"""

import asyncio
import inspect
from collections import Counter
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from functools import partial
from typing import Any

from msgspec.structs import replace

import pawl.core.steps
from pawl.app.planning.plan import plan_with_state
from pawl.core.engine.context import Context
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Fenced, StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.model.facts.groups import Group
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.report import report
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from pawl.simulator.world_state import Change
from support.sim import errors
from support.sim.add_ons import ADD_ONS_ONLY, CILIUM, add_release, new_cluster, with_add_ons
from support.sim.aws import AwsCluster
from support.sim.clusters import FAST_POLICY
from support.sim.group_processes import DELAYS, ProcessCluster
from support.sim.group_runs import complete, target_for
from support.sim.groups import grouped, stacked_group
from support.sim.harness import RUN, Crash, build_plan, pause, run_plan
from support.sim.rollback import planned_rollback


def _with_lost_disk() -> SimCluster:
    cluster = grouped("etcd", **errors.SMALL)
    cluster.world.on("after", "retire", "etcd-2", lambda w: w.etcd.foreign.add("etcd-2"))
    return cluster


def _with_expiring_certificate() -> SimCluster:
    cluster = SimCluster(**errors.SMALL, kubeadm=True)
    expiry = cluster.world.now + 86_400.0
    cluster.world.hosts["cp-1"].certificates = {"/etc/kubernetes/pki/apiserver.crt": expiry}
    return cluster


def _with_proxy_batches() -> SimCluster:
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=2))
    return SimCluster(
        kubeadm=True, etcd=1, control_planes=1, workers=5, workloads=False, policy=policy
    )


def _with_new_crd() -> SimCluster:
    cluster = new_cluster()
    add_release(cluster, "cilium").chart_crds = {"41.17.9": ("a.cilium.io",)}
    return cluster


def _with_ingress() -> SimCluster:
    cluster = AwsCluster("worker", **errors.SMALL)
    cluster.aws.attach("ingress", "web")
    cluster.world.groups["web"].revision += 1
    return cluster


SCENARIOS = {
    "leave-balancer": (_with_ingress, Target(kubernetes="1.36.0", only=("nodes",))),
    "apply-crds": (_with_new_crd, Target(kubernetes=ADD_ONS_ONLY.kubernetes)),
    "replace-proxies": (_with_proxy_batches, Target(kubernetes="1.36.1")),
    "stop-member": (_with_lost_disk, target_for("etcd")),
    "remove-member": (partial(stacked_group, workloads=False), Target(etcd="3.6.14")),
    "certificates": (_with_expiring_certificate, Target(renew_certificates=True)),
    "rollback-systemd": (errors.SCENARIOS["systemd"][0], errors.MINOR),
    "rollback-kubeadm": (
        lambda: with_add_ons(errors.SCENARIOS["kubeadm"][0](), CILIUM),
        errors.MINOR,
    ),
    "rollback-groups": (errors.SCENARIOS["groups"][0], Target(kubernetes="1.36.1")),
    **errors.SCENARIOS,
    **{
        driver: (
            partial(ProcessCluster, driver, **errors.SMALL, control_planes=2),
            Target(kubernetes="1.36.1", etcd="3.6.14"),
        )
        for driver in ("command", "terraform")
    },
    "asg": (
        partial(AwsCluster, "control-plane", "worker", **errors.SMALL, control_planes=2),
        Target(kubernetes="1.36.1"),
    ),
}
CHANGES = {
    "stop-member": ("stop-machine",),
    "stop": ("stop",),
    "reboot": ("reboot",),
    "defragment": ("defragment",),
    "drain-balancer": ("drain", "deregister"),
    "leave-balancer": ("leave-balancer",),
    "evict": ("evict",),
    "restart": ("restart",),
    "publish": ("publish",),
    "retire-machine": ("remove-machine", "stop-machine"),
    "remove-member": ("remove-member",),
    "delete-node": ("delete-node",),
    "remove-from-balancer": ("remove-from-balancer",),
    "run-hook": ("run-hook",),
    "kubeadm-upgrade": ("kubeadm-upgrade",),
    "renew-certificates": ("renew-certificates",),
    "install-add-on": ("install-add-on",),
    "apply-crds": ("apply-crds",),
    "set-images": ("set-images",),
    "replace-proxies": ("replace-proxies",),
}
"""The simulator's records of each destructive effect."""
SLOW_SECONDS, RETRY_SECONDS = 8.0, 5.0
"""The duration of a slow call, and the time for which pawl may retry after it."""
FIELDS = {"etcd member list": "members", "load balancer": "balancer", "API": "api_servers"}
FIELDS |= {"nodes": "nodes", "machines": "groups"}
PORTS = (
    "observer",
    "kube",
    "hosts",
    "runtime",
    "kubeadm",
    "etcd",
    "balancer",
    "workloads",
    "hooks",
    "add_ons",
    "pod_network",
    "delays",
)
MIN_SLOW_SECONDS = 0.12
"""The simulated duration from which a call counts as slow. A poll takes 0.1 s."""
SLOW_CALLS = ("read", "stage", "checksums", "switch", "start", "move_leader", "drain")
"""The calls that are fast only in the simulator."""
Point = tuple[str, int]
"""The nth call of a method in a run, or ("gate", n) for the gate's nth read."""
BEFORE_GATE = ("gate", 0)
CALLS = {"add-on": "read", "pods": "pods_on", "volumes": "read_volumes", "machines": "describe"}
CALLS |= {"kube-proxy pods": "proxy_pods"}
Fault = tuple[str, str]
"""A kind of fault, and the source or hazard to which it applies."""


def faults(world: World, effect: Effect, node: str) -> Iterator[Fault]:
    """Yield the faults that must prevent an action, according to docs/explanation/safety.md."""
    name, (host, _, component) = effect.name, effect.target.partition("/")
    units = set(world.hosts[host].units) if host in world.hosts else set()
    lost = {"stop": {component}, "defragment": {"etcd"}, "drain-balancer": {"kube-apiserver"}}
    is_final = name in ("retire-machine", "remove-member")
    down = units if is_final else lost.get(name, set())
    sources, hazards = [], ["takeover"]
    if "etcd" in down:
        sources.append("etcd member list")
        hazards += ["member"] * (len(world.etcd.members) > 2)
    if "kube-apiserver" in down and len(world.balancer) > 1:
        sources += ["API", "load balancer"]
        hazards.append("server")
    is_restarted = (
        name == "reboot"
        or host.startswith("after_drain ")
        or not down.isdisjoint({"kubelet", "containerd"})
    )
    if node and (is_final or (is_restarted and "kube-apiserver" not in units)):
        # pawl does not drain the only node of a cluster.
        sources += ["nodes", "pods"] if len(world.nodes) > 1 else ["nodes"]
        hazards.append("uncordon")
    if node and is_final:
        sources.append("volumes")
        hazards.append("volume")
    if name in ("evict", "restart"):
        sources.append("pods")
        hazards.append("opt-out")
    sources += ["machines"] * (name == "publish" or is_final)
    sources += ["nodes"] * (name == "delete-node")
    sources += ["kube-proxy pods"] * (name == "replace-proxies")
    sources += ["machines"] * (name in ("stop-member", "remove-from-balancer", "leave-balancer"))
    if name in ("kubeadm-upgrade", "install-add-on", "apply-crds"):
        sources.append("nodes" if node or " apply " in effect.target else "add-on")
    sources += ["add-on"] * (name == "set-images")
    yield from (("unreadable", source) for source in sources)
    # An empty list of pods or volumes is a valid answer.
    yield from (("empty", source) for source in sources if source in FIELDS)
    yield from (("foreign", source) for source in sources if source in FIELDS)
    yield from (("hazard", hazard) for hazard in hazards)
    yield from ((kind, "") for kind in ("pause", "fail", "kill"))


def _foreign(item: Any) -> Any:
    """Return a fact with the identifiers of another cluster."""
    if isinstance(item, Group):
        identity = item.identity and f"other-{item.identity}"
        return replace(item, identity=identity, machines=tuple(map(_foreign, item.machines)))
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


class StepTracker:
    """An executor that records the step to which the current task and its children belong."""

    def __init__(self) -> None:
        self.step = ContextVar("step", default="")

    def __getattr__(self, name: str) -> Any:
        return getattr(pawl.core.steps, name)

    async def perform(self, action: Any, ctx: Context) -> str:
        self.step.set(ctx.step.id)
        return await pawl.core.steps.perform(action, ctx)


class Case:
    """One run with one fault, which begins at a point."""

    READS = ("refresh", "uptime", *CALLS.values(), *DELAYS)

    def __init__(
        self, cluster: SimCluster, plan: Plan, effect: Effect, fault: Fault, point: Point
    ) -> None:
        self._cluster, self._world, self._plan = cluster, cluster.world, plan
        self._effect, (self._kind, self._subject), self._point = effect, fault, point
        self._node = node_of(plan, effect)
        self._task: object = None
        self._control_loop, self._steps = asyncio.current_task(), StepTracker()
        self._earlier_changes = len(cluster.world.changes)
        self._stop, self._problems = StopRequest(), list[str]()
        self._calls, self._slow_calls = Counter[str](), dict[str, int]()
        self.changes_before: int | None = None
        """The number of changes before the fault, or None if the action came first."""

    @property
    def points(self) -> list[Point]:
        """Return the points that preceded the action, with the last slow call of each method."""
        return [*self._slow_calls.items(), *(("gate", n) for n in range(self._calls["gate"] + 1))]

    async def before(self, effect: Effect) -> None:
        if self._task is not None or effect.step != self._effect.step:
            return
        if effect == self._effect:
            self._task = asyncio.current_task()
            if self._point == BEFORE_GATE:
                await self._inject()
            elif self.changes_before is not None:
                self._stop_after(RETRY_SECONDS)
        elif effect.name in CHANGES:
            self._slow_calls.clear()

    async def after(self, effect: Effect) -> None:
        if effect == self._effect and self.changes_before is None:
            raise Crash  # This run only finds the points.

    def _stop_after(self, seconds: float) -> None:
        asyncio.get_running_loop().call_later(seconds, self._stop.request, "End of the case.")

    async def _intercept(self, method: str, call: Callable[[], Any]) -> Any:
        is_distorted = self.changes_before is not None and self._kind != "hazard"
        if is_distorted and self._kind == "unreadable" and CALLS.get(self._subject) == method:
            raise Unreachable("injected error.")
        is_foreign = is_distorted and (self._kind, self._subject) == ("foreign", "machines")
        if is_foreign and method in ("hold", "restore", "surge"):
            self._problems.append(f"{method} changed the group of another cluster")
        began = self._world.now
        answer = await call()
        is_slow = method in SLOW_CALLS or self._world.now - began >= MIN_SLOW_SECONDS
        if method in DELAYS and any(
            map(self._is_action, self._world.changes[self._earlier_changes :])
        ):
            method = ""  # The driver reads the result of the action.
        elif method in self.READS and asyncio.current_task() is self._task:
            method = "gate"
        elif self._task is None and is_slow and self._is_in_step():
            self._slow_calls[method] = self._calls[method] + 1
        else:
            method = ""
        self._calls[method] += 1
        if (method, self._calls[method]) == self._point:
            await self._inject()  # The answer is outdated when it arrives.
        return distort(answer, self._kind, self._subject) if is_distorted else answer

    def _is_in_step(self) -> bool:
        """Return whether a call can delay the step. The control loop and other steps cannot."""
        if self._steps.step.get() not in ("", self._effect.step):
            return False
        return asyncio.current_task() is not self._control_loop and any(
            getattr(e, "step", "") == self._effect.step for e in self._cluster.journal.entries[::-1]
        )

    async def _inject(self) -> None:
        await asyncio.sleep(0.5)  # Concurrent requests have already passed their gates.
        self.changes_before = len(self._world.changes)
        if self._kind in ("kill", "fail"):
            raise Crash if self._kind == "kill" else StepFailed("injected error.")
        if self._kind == "pause":
            return pause(self._cluster)
        self._cause_hazard()
        await asyncio.sleep(SLOW_SECONDS)
        self._stop_after(RETRY_SECONDS if self._task else 60.0)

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
        for port in (p for p in PORTS if getattr(session, p, None)):
            setattr(session, port, Intercepted(getattr(session, port), self._intercept))
        session.groups = {n: Intercepted(d, self._intercept) for n, d in session.groups.items()}
        try:
            ended = await run_plan(
                cluster,
                self._plan,
                session=session,
                hook=self,
                stop=self._stop,
                executor=self._steps,
            )
            if "bug in pawl" in ended.why:
                self._problems.append(ended.why)
        except* Crash, Fenced:
            pass
        if self.changes_before is None:
            return ["the fault was not injected"]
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
        node = world.nodes.get(self._node)
        is_gone = self._kind == "kill" or self._subject == "takeover"
        # A machine in a group has no watchdog that could end its drain.
        if (
            effect.name in ("evict", "restart")
            and node
            and not (is_gone and world.hosts[node.host].group)
        ):
            begun -= {p.node for d in world.pods.deployments for p in world.pods.pods_of(d)} & {
                node.name
            }
        for node in world.nodes.values():
            if (
                node.name not in begun
                and world.pods.alive(node)
                and not world.pods.is_schedulable(node)
            ):
                yield f"node {node.name} accepts no pods"
        is_performed = any(map(self._is_action, world.changes[self.changes_before :]))
        built = report.build(self._plan, self._cluster.journal.events(RUN), None)
        is_done = any(s.id == effect.step and s.state == "done" for s in built.steps)
        claims_success = built.verdict.ok or " completed with" in built.verdict.summary
        if not is_performed and effect.name != "delete-node":
            if claims_success or (is_done and effect.step in done):
                yield f"the report claims success without the action: {built.verdict.summary}"
            if self._kind == "fail" and built.verdict.ok is not False:
                yield f"the report omits the failure: {built.verdict.summary}"

    def _is_action(self, change: Change) -> bool:
        name, target = self._effect.name, self._effect.target
        is_target = name in ("evict", "restart") or change.target == target
        return is_target and change.verb in CHANGES[name]


def node_of(plan: Plan, effect: Effect) -> str:
    return next(s.action.node for s in plan.steps if s.id == effect.step)


async def sweep(scenario: str, *, exhaustive: bool) -> list[str]:
    """Run the cases of a scenario, and return a message for each violation.

    Args:
        exhaustive: Whether to test every action and point. Otherwise, only the first action of
            each kind is tested, with faults that begin before its gate.
    """
    make, target = SCENARIOS[scenario]
    cluster = make()
    cluster.world.uid = "kube-system-uid"
    plan, problems, kinds = build_plan(cluster, target), [], set()
    if scenario == "apply-crds":  # `build_plan` does not render charts.
        plan, _ = await plan_with_state(cluster.session(), ADD_ONS_ONLY)
    if scenario.startswith("rollback-"):
        await complete(cluster, plan, "upgrade")
        etcd = plan.source.releases["etcd"] if target.etcd else ""
        plan = await planned_rollback(
            cluster.session(),
            "upgrade",
            etcd=etcd,
            kubernetes=target.kubernetes and plan.source.versions["kubelet"][0],
            only=target.only,
        )
    outcome = "failed" if scenario == "stop-member" else "done"
    # The rollout would end during the checkpoint after a concurrent staging step.
    skip = "stage" if scenario == "replace-proxies" else ""
    async for start, effect in errors.healthy_effects(cluster, plan, outcome, skip):
        if effect.name not in CHANGES or (scenario in CHANGES and effect.name != scenario):
            continue
        if isinstance(cluster, ProcessCluster) and effect.name not in ("publish", "retire-machine"):
            continue  # The other scenarios cover the actions that no driver performs.
        applicable = tuple(faults(start.restore().world, effect, node_of(plan, effect)))
        if (effect.name, applicable) in kinds and not exhaustive:
            continue
        kinds.add((effect.name, applicable))
        survey = Case(start.restore(), plan, effect, ("", ""), ("never", 0))
        if exhaustive:
            await survey.run()
        # The steps of one kind make the same calls on every host.
        kind = (plan.step(effect.step).action.kind, effect.name, applicable)
        points = [p for p in survey.points if p[0] == "gate" or (kind, p[0]) not in kinds]
        kinds.update((kind, method) for method, _ in points)
        for fault in applicable:
            for point in points if fault[0] == "hazard" else [BEFORE_GATE]:
                case = Case(start.restore(), plan, effect, fault, point)
                label = f"{effect.step}: {effect.name} {effect.target}, {fault} at {point}"
                problems += [f"{label}: {problem}" for problem in await case.run()]
    assert kinds, "the scenario has no destructive action"
    return problems
