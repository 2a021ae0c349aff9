"""Injects a permanent error at the effects of a run, and then resumes, aborts and rolls it back.

The healthy run is copied between its steps, so that each case executes only the step that fails.
"""

import copy
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, Literal

from pawl.core.engine.effects import Effect, EffectHook, NoHook
from pawl.core.engine.run_journal import RunListener, read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import PawlError, Refused, StepFailed
from pawl.core.model.events import AnyEvent, RunEnded, StepDone
from pawl.core.model.plan import Plan, Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig, TimeoutConfig
from pawl.core.steps.startup_failure import StartFailed
from pawl.simulator.cluster import SimCluster
from support.sim.add_ons import CILIUM, with_add_ons
from support.sim.faults import request_abort
from support.sim.groups import grouped
from support.sim.harness import FULL_UPGRADE, RUN, EffectRecorder, build_plan, resume, run_plan
from support.sim.maintenance import HOOKS, cluster_with
from support.sim.rollback import select_rollback

Mode = Literal["rejected", "applied", "outage"]
"""How an effect fails: without a change, after its change, or together with all later effects."""

POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0),
    timeouts=TimeoutConfig(
        member_healthy=15.0, apiserver_ready=15.0, node_ready=15.0, machine_ready=60.0
    ),
    recovery_timeout=20.0,
)
SMALL: dict[str, Any] = {"policy": POLICY, "elections": None, "workers": 2}
_units = partial(SimCluster, **SMALL)
_kubeadm = partial(_units, kubeadm=True, workers=1)


def with_remote_kubelets(cluster: SimCluster) -> SimCluster:
    """Connect the control plane's kubelets through the load balancer, like kubeadm before 1.33."""
    for host in (h for h in cluster.world.hosts.values() if h.pods):
        host.api_server_urls["kubelet"] = "https://198.18.4.1:6443"
    return cluster


MINOR = Target(kubernetes="1.37.0")
SCENARIOS: dict[str, tuple[Callable[[], SimCluster], Target]] = {
    "systemd": (partial(_units, control_planes=2), FULL_UPGRADE),
    "systemd-stacked": (partial(_units, stacked=True, workers=1), FULL_UPGRADE),
    "etcd-downgrade": (
        partial(_units, etcd_version="3.6.14", control_planes=1, workers=1),
        Target(etcd="3.5.33", only=("etcd",)),
    ),
    "kubeadm": (_kubeadm, FULL_UPGRADE),
    "kubeadm-stock-etcd": (partial(_kubeadm, etcd_version="3.5.21"), FULL_UPGRADE),
    "kubeadm-remote-kubelets": (
        lambda: with_remote_kubelets(_kubeadm(etcd_version="3.5.21")),
        FULL_UPGRADE,
    ),
    "kubeadm-canary": (_kubeadm, Target(kubernetes="1.37.0", two_step=False)),
    "kubeadm-single": (
        lambda: with_add_ons(_kubeadm(etcd=1, control_planes=1), CILIUM),
        FULL_UPGRADE,
    ),
    "maintenance": (
        partial(cluster_with, *HOOKS, **SMALL, kubeadm=True, containerd="1.7.28"),
        Target(containerd="2.2.0", reboot="always", defragment_etcd=True),
    ),
    "groups": (partial(grouped, **SMALL, control_planes=2), FULL_UPGRADE),
    "groups-without-surge": (
        partial(grouped, "control-plane", "worker", **SMALL, surge=False, kubelets=True),
        Target(kubernetes="1.36.1"),
    ),
}


class PermanentError:
    """An effect hook that fails an effect, and every later one with the same name and target."""

    def __init__(self, effect: Effect, mode: Mode) -> None:
        self._effect, self._mode = effect, mode
        self.has_failed = False

    async def before(self, effect: Effect) -> None:
        if self._mode != "applied":
            self._fail(effect)

    async def after(self, effect: Effect) -> None:
        if self._mode == "applied":
            self._fail(effect)

    def _fail(self, effect: Effect) -> None:
        is_same = (effect.name, effect.target) == (self._effect.name, self._effect.target)
        if effect == self._effect or (self.has_failed and (is_same or self._mode == "outage")):
            self.has_failed = True
            if effect.name == "start":  # `component.start` converts the adapter's errors.
                raise StartFailed("injected error.", "kubelet")
            raise StepFailed("injected error.")


class Checkpoint:
    """The state of an idle cluster, from which several cases can continue."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster, self._time = cluster, cluster.world.now

    def restore(self) -> SimCluster:
        """Return a copy of the cluster, with its clock set back to the time of the checkpoint."""
        journal = self._cluster.journal
        immutable = (*journal.entries, *map(journal.plan, journal.plans()), self._cluster.config)
        shared = {id(it): it for it in (*immutable, *self._cluster.world.changes)}
        cluster = copy.deepcopy(self._cluster, shared)
        cluster.world.clear_schedule()
        cluster.world.clock.epoch += self._time - cluster.world.now
        return cluster


async def _checkpoint(cluster: SimCluster) -> Checkpoint:
    """Wait for scheduled events such as reboots, which cannot be copied, and save the cluster."""
    await cluster.world.clock.sleep(90.0)
    cluster.world.advance()
    return Checkpoint(cluster)


async def _run_until(
    cluster: SimCluster, plan: Plan, is_last: Callable[[str], bool], hook: EffectHook | None = None
) -> RunEnded:
    """Run the plan, and stop it when a step completes for whose ID `is_last` returns True."""
    stop = StopRequest()

    class Listener(RunListener):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StepDone) and is_last(event.step):
                stop.request("Stopped by the test.")

    return await run_plan(cluster, plan, hook=hook, stop=stop, listener=Listener())


async def healthy_effects(
    cluster: SimCluster, plan: Plan, expected: str = "done", skip: str = ""
) -> AsyncIterator[tuple[Checkpoint, Effect]]:
    """Yield each effect of a run with the `expected` outcome, and the checkpoint before it.

    No checkpoint follows a step whose only effect is `skip`.
    """
    outcome, recorder = "interrupted", EffectRecorder()
    start = await _checkpoint(cluster)
    while outcome != expected:
        cluster = start.restore()
        recorder.effects.clear()
        ended = await _run_until(
            cluster,
            plan,
            lambda step: any(e.step == step and e.name != skip for e in recorder.effects),
            recorder,
        )
        outcome, previous, start = ended.outcome, start, await _checkpoint(cluster)
        assert outcome in (expected, "interrupted"), ended.why
        for effect in dict.fromkeys(recorder.effects):
            yield previous, effect


def leftovers(cluster: SimCluster) -> set[str]:
    """Return what is out of service in the simulated world, as pawl should describe it."""
    state, world, found = cluster.state(), cluster.world, set()
    for host in (h for h in world.hosts.values() if not h.group):
        if not host.up:
            found.add(f"host {host.name} is unreachable, so its components may be stopped")
            continue
        for name, unit in host.units.items():
            if not unit.up:
                found.add(f"{name} on {host.name} is not running")
            elif unit.version != (installed := host.current[name]):
                found.add(
                    f"{name} on {host.name} runs {unit.version}, but {installed} is installed"
                )
    drained = (
        e.host for e in world.balancer.values() if e.admin != "ready" and e.host in world.hosts
    )
    found |= {f"API server {host} is drained from the load balancer" for host in drained}
    verb = "is" if any(server.ready for server in state.api_servers) else "may be"
    found |= {f"node {n.name} {verb} cordoned" for n in world.nodes.values() if n.unschedulable}
    if tainted := [n.name for n in state.nodes if any("pawl" in str(t) for t in n.taints)]:
        found.add(f"pawl's taint is on {abbreviate(tainted)}")
    machines = (r.machine.name for p in state.progress for r in p.replacements)
    return found | {f"the replacement of machine {name} is unfinished" for name in machines}


def _assert_leftovers_are_listed(cluster: SimCluster, ended: RunEnded) -> None:
    line = ended.why.partition("\nNot restored: ")[2].partition("\n")[0]
    listed, actual = set(line.removesuffix(".").split("; ")) - {""}, leftovers(cluster)
    assert listed == actual, f"wrong list {listed ^ actual}: {ended.why}"
    assert "bug in pawl" not in ended.why, ended.why
    assert not cluster.world.violations, f"{cluster.world.violations}: {ended.why}"


def _assert_restored(cluster: SimCluster, ended: RunEnded, outcome: str) -> None:
    suspended = [g.name for g in cluster.state().groups if "suspended" in g.settings.values()]
    problems = [*leftovers(cluster), *cluster.world.violations, *suspended]
    assert (ended.outcome, problems) == (outcome, []), f"{ended.outcome} {problems}: {ended.why}"


async def _resume(cluster: SimCluster, plan: Plan, error: PermanentError) -> None:
    resume(cluster)
    _assert_restored(cluster, await run_plan(cluster, plan), "done")


async def _abort(cluster: SimCluster, plan: Plan, error: PermanentError) -> None:
    """Abort while the error persists. If that fails, abort again after the error is fixed."""
    request_abort(cluster)
    ended = await run_plan(cluster, plan, hook=error)
    _assert_leftovers_are_listed(cluster, ended)
    if ended.outcome == "failed":
        request_abort(cluster)
        ended = await run_plan(cluster, plan)
    _assert_restored(cluster, ended, "aborted")


async def _roll_back(cluster: SimCluster, plan: Plan, error: PermanentError) -> None:
    """Roll the run back, unless it has changed nothing."""
    try:
        rollback = (await select_rollback(cluster.session())).plan
    except Refused as refusal:
        if {f.code for f in refusal.blockers} != {"PAWL-P004"} or not leftovers(cluster):
            raise
        await _abort(cluster, plan, error)  # This is the remedy of that finding.
        return await _roll_back(cluster, plan, error)
    if rollback:
        _assert_restored(cluster, await run_plan(cluster, rollback, run="run-back"), "done")


def _fingerprint(cluster: SimCluster) -> str:
    """Return a value that is equal for failed runs from which pawl continues in the same way."""
    state, view = cluster.state(), read_run_state(cluster.journal, RUN)
    hosts = [(h.name, h.current, h.flags, list(h.stopped)) for h in cluster.world.hosts.values()]
    steps = [(s.id, list(s.milestones)) for s in view.steps.values() if not s.done]
    nodes = [n.name for n in state.nodes]
    return repr(
        (
            hosts,
            steps,
            nodes,
            sorted(leftovers(cluster)),
            state.progress,
            state.groups,
            state.add_ons,
        )
    )


class PowerLoss(NoHook):
    """An effect hook that reboots a host without warning, just before an effect."""

    def __init__(self, cluster: SimCluster, effect: Effect, host: str) -> None:
        self._world, self._pending = cluster.world, {effect: host}

    async def before(self, effect: Effect) -> None:
        if host := self._pending.pop(effect, ""):
            self._world.reboot(host, 8.0)


async def power_loss_sweep(scenario: str, host: str, steps_of: str, stride: int = 1) -> list[str]:
    """Reboot `host` at each effect of the steps on the host `steps_of`. Return a message for each
    step that then does not complete, even when resumed, or that leaves a component stopped.
    With a `stride` of n, only every nth effect is tested."""
    make, target = SCENARIOS[scenario]
    cluster = make()
    plan, problems, cases = build_plan(cluster, target), [], 0
    steps = {s.id for s in plan.steps if s.action.host == steps_of and not s.action.NON_DISRUPTIVE}
    async for start, effect in healthy_effects(cluster, plan):
        if effect.step not in steps:
            continue
        cases += 1
        if cases % stride:
            continue
        cluster, is_step = start.restore(), effect.step.__eq__
        ended = await _run_until(cluster, plan, is_step, PowerLoss(cluster, effect, host))
        if ended.outcome == "failed":
            resume(cluster)
            ended = await _run_until(cluster, plan, is_step)
        if ended.outcome != "interrupted" or "out of service" in ended.why:
            problems.append(f"{effect}: {ended.why}")
    assert cases >= stride, "no step matched"
    return problems


async def sweep(
    scenario: str, mode: Mode, *, exhaustive: bool, stride: int = 1, only: str = ""
) -> list[str]:
    """Fail the effects of a scenario one at a time, and return a message for each violation.

    Args:
        exhaustive: Whether to fail every effect, and not only the first of each kind. Effects are
            of one kind if they have the same name, component and kind of step.
        stride: With a value of n, only every nth kind is tested.
        only: The one case to test, as "STEP: EFFECT TARGET".
    """
    make, target = SCENARIOS[scenario]
    cluster = make()
    plan = build_plan(cluster, target)
    actions = {s.id: (s.action.kind, getattr(s.action, "role", "")) for s in plan.steps}
    problems, kinds, states = [], set(), set()
    async for start, effect in healthy_effects(cluster, plan):
        case = f"{effect.step}: {effect.name} {effect.target}"
        if only and case != only:
            continue
        component = effect.target.partition("/")[2].partition(" ")[0]
        is_restart = effect.name in ("stop", "switch", "start")
        kind = (actions.get(effect.step), effect.name, component if is_restart else "")
        if effect.step not in actions or (kind in kinds and not exhaustive):
            continue
        kinds.add(kind)
        if len(kinds) % stride:
            continue
        cluster, error = start.restore(), PermanentError(effect, mode)
        ended = await _run_until(cluster, plan, effect.step.__eq__, error)
        try:
            assert error.has_failed, "the effect was not reached"
            _assert_leftovers_are_listed(cluster, ended)
        except AssertionError as problem:
            problems.append(f"{case}: {problem}")
            continue
        if ended.outcome == "done":
            continue  # pawl only warns if it cannot delete old binaries.
        failed, state = await _checkpoint(cluster), _fingerprint(cluster)
        for command in (_abort,) if state in states else (_abort, _resume, _roll_back):
            try:
                await command(failed.restore(), plan, error)
            except (AssertionError, PawlError) as problem:
                problems.append(f"{case}, then {command.__name__}: {problem}")
        states.add(state)
    assert states, "no run failed"
    return problems
