"""Tests every rollback path after every step of a plan and checks the resulting versions."""

import re
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from pawl.core.engine.checksums import collect_checksums
from pawl.core.engine.run_journal import RunListener, read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Refused
from pawl.core.model.events import AnyEvent, StepDone
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning.planner import plan as make_plan
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_cluster
from pawl.simulator.machine import SimHost
from support.cluster_states import cluster as facts
from support.cluster_states import config
from support.groups import ALL_ROLES, SKEW_WAIVER, replacing
from support.sampling import sampled
from support.sim.add_ons import CILIUM, INGRESS, with_add_ons
from support.sim.groups import apply_groups
from support.sim.harness import RUN, run_plan, virtual
from support.sim.rollback import (
    Components,
    follow_rollback,
    offered_rollbacks,
    running_components,
)

FAST_POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=20.0, control_plane=20.0, node=10.0))
RELEASES = {f"1.{m}": f"1.{m}.0" for m in range(24, 38)} | {"3.5": "3.5.33", "3.6": "3.6.14"}
FULL_UPGRADE = Target(kubernetes="1.37.0", etcd="3.6.14")
REPLACE = replacing(FULL_UPGRADE, *ALL_ROLES)


def stacked() -> SimCluster:
    state = facts(stacked=True, control_plane_nodes=True)
    cluster = simulate_cluster(state, config(state, policy=FAST_POLICY))
    cluster.world.hosts["lb"] = SimHost(name="lb", address="198.18.4.1", roles=("load-balancer",))
    return cluster


def cluster_factory(**shape: Any) -> Callable[[], SimCluster]:
    """Return a cluster factory. Elections are off, because they briefly hide rollback paths."""
    return lambda: SimCluster(policy=FAST_POLICY, elections=None, **shape)


def with_own_add_ons() -> SimCluster:
    cluster = cluster_factory(kubeadm=True, etcd=1, control_planes=1, workers=1)()
    return with_add_ons(cluster, CILIUM, INGRESS)


SCENARIOS: dict[str, tuple[Callable[[], SimCluster], Target]] = {
    "in place": (cluster_factory(), FULL_UPGRADE),
    "replace": (cluster_factory(), REPLACE),
    "stacked": (stacked, FULL_UPGRADE),
    "kubeadm": (cluster_factory(kubeadm=True), FULL_UPGRADE),
    "kubeadm, a patch of etcd": (cluster_factory(kubeadm=True, etcd_version="3.6.8"), FULL_UPGRADE),
    "kubeadm's own etcd": (
        cluster_factory(kubeadm=True, etcd_version="3.5.21", workers=1),
        FULL_UPGRADE,
    ),
    "kubeadm, several minors": (
        cluster_factory(kubeadm=True, kubernetes="1.35.0", etcd_version="3.5.21", workers=1),
        FULL_UPGRADE,
    ),
    "one control plane of kubeadm": (
        cluster_factory(kubeadm=True, etcd=1, control_planes=1, workers=1),
        FULL_UPGRADE,
    ),
    "kubeadm, new workers": (
        cluster_factory(kubeadm=True, etcd=1, control_planes=1, workers=2),
        replacing(Target(kubernetes="1.37.0")),
    ),
    "add-ons of pawl.yaml": (with_own_add_ons, FULL_UPGRADE),
    "kubernetes alone": (cluster_factory(), Target(kubernetes="1.37.0")),
    "no emulation": (cluster_factory(), Target(kubernetes="1.37.0", two_step=False)),
    "canary": (cluster_factory(kubernetes="1.24.0", workers=1), Target(kubernetes="1.25.0")),
    "canary, kubeadm": (
        cluster_factory(kubeadm=True, kubernetes="1.24.0", workers=1),
        Target(kubernetes="1.25.0", etcd="3.5.34"),
    ),
    "canary, one control plane": (
        cluster_factory(kubernetes="1.30.0", etcd=1, control_planes=1, workers=1),
        Target(kubernetes="1.31.0"),
    ),
    "two canaries, then emulation": (
        cluster_factory(kubernetes="1.29.0", etcd=1, control_planes=2, workers=1),
        Target(kubernetes="1.32.0"),
    ),
    "patch releases": (cluster_factory(), Target(kubernetes="1.36.4", etcd="3.5.34")),
    "several minors": (cluster_factory(kubernetes="1.35.0", etcd_version="3.4.45"), FULL_UPGRADE),
    "several minors, replace": (
        cluster_factory(kubernetes="1.35.0", etcd_version="3.4.45"),
        REPLACE,
    ),
    "one of each": (cluster_factory(etcd=1, control_planes=1, workers=1), FULL_UPGRADE),
    "downgrade": (cluster_factory(etcd_version="3.6.14"), Target(etcd="3.5.33", only=("etcd",))),
}


async def plan_from_live_checksums(cluster: SimCluster, target: Target) -> Plan:
    """Return a plan with exactly the checksums that `pawl plan` would collect."""
    target = apply_groups(cluster, target)
    session, state, conf = cluster.session(), cluster.state(), cluster.config
    plan = make_plan(state, target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,))
    state, rows = await collect_checksums(plan, state, session.artifacts, session.runtime)
    return make_plan(state, target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,), binaries=rows)


class StopAfterStep(RunListener):
    """Requests a stop as soon as a step completes."""

    def __init__(self, stop: StopRequest) -> None:
        self._stop = stop

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepDone):
            self._stop.request(f"{event.step} has ended.")


async def step_by_step(cluster: SimCluster, plan: Plan) -> AsyncIterator[list[str]]:
    """Run the plan, stopping after each step, and yield the newly completed prefix of steps."""
    passed = 0
    for _ in range(2 * len(plan.steps)):
        stop = StopRequest()
        result = await run_plan(cluster, plan, stop=stop, listener=StopAfterStep(stop))
        assert result.outcome in ("done", "interrupted"), result.why
        await cluster.session().clock.sleep(10.0)
        view = read_run_state(cluster.journal, RUN)
        first = passed
        while passed < len(plan.steps) and view.step(plan.steps[passed].id).done:
            passed += 1
        if passed > first:
            yield [s.id for s in plan.steps[first:passed]]
        if passed == len(plan.steps):
            return
    raise AssertionError(f"the run never gets beyond {plan.steps[passed].id}")


def with_versions_of(component: str, then: Components, nearer: Components) -> Components:
    """Return the versions in `then`, with those of one component taken from `nearer`."""
    return {r for r in then if r[0] != component} | {r for r in nearer if r[0] == component}


def before_part(plan: Plan, step: str) -> str:
    """Return the ID of the last step before the group that contains the given step."""
    part = step.rpartition("/")[0]
    ids = ["", *(s.id for s in plan.steps)]
    return ids[next(i for i, name in enumerate(ids) if name.startswith(f"{part}/")) - 1]


def expected_versions(
    cluster: SimCluster, plan: Plan, request: RollbackRequest, after: dict[str, Components]
) -> Components:
    """Return the components after a rollback. `after` has those after each completed step."""
    *_, now = after.values()
    servers = [
        s.id for s in plan.steps if s.id in after and s.action.leaves_balancer(cluster.state())
    ]
    hops = [step.split("/")[1] for step in servers if step.startswith("control-plane/")]
    expected = after[""]
    if request.snapshot:
        # The member that served the snapshot may already have had a patch release.
        served = {host: v for name, host, v in after[request.snapshot] if name == "etcd"}
        source = served.get(plan.step(request.snapshot).action.host, min(served.values()))
        expected = {
            (name, host, source if name == "etcd" else v)
            for name, host, v in after[before_part(plan, request.snapshot)]
        }
    elif len(set(hops)) > 1:  # Only the last minor version is reverted.
        expected = after[before_part(plan, f"control-plane/{hops[-1]}/")]
    release = min(v.split()[0] for name, _, v in expected if name == "kube-apiserver")
    # A node or kube-proxy that has skipped a minor version returns to the API servers' release.
    skipped = {r for r in expected - now if r[0] in WORKER or r[1] == KUBE_PROXY}
    expected = (expected - skipped) | {
        (name, host, re.sub(r"\d+\.\d+\.\d+", release, v)) for name, host, v in skipped
    }
    if request.only:
        for name in ("etcd", *CONTROL_PLANE):
            expected = with_versions_of(name, expected, now)
        return {r for r in expected if r[1] != CILIUM.workload} | {
            r for r in now if r[1] == CILIUM.workload
        }
    if request.snapshot:
        return expected
    members = [{v for name, _, v in state if name == "etcd"} for state in after.values()]
    lines = [*dict.fromkeys(min(m) for m in members if len(m) == 1)]
    has_new_minor = min(members[-1])[:3] > lines[0][:3]
    if has_new_minor and hops and not request.etcd:
        return with_versions_of("etcd", expected, now)
    previous = lines[1] if lines[0] < "3.5" and max(members[-1]) > "3.6" else lines[0]
    if request.etcd:  # An online downgrade may need a newer patch release than the original one.
        previous = f"{request.etcd} in {request.etcd[:3]}.0"
    return {(name, host, previous if name == "etcd" else v) for name, host, v in expected}


@pytest.mark.parametrize(
    "name", sampled(SCENARIOS, "one control plane of kubeadm", "one of each", "downgrade")
)
def test_every_rollback_path_restores_the_expected_versions_after_every_step(name: str) -> None:
    @virtual
    async def scenario() -> None:
        make, target = SCENARIOS[name]
        cluster = make()
        plan = await plan_from_live_checksums(cluster, target)
        versions_after = {"": running_components(cluster.state())}
        tested: list[Components] = []
        async for steps in step_by_step(cluster, plan):
            versions_after |= dict.fromkeys(steps, running_components(cluster.state()))
            now = versions_after[steps[-1]]
            if now in tested:  # The step changed nothing.
                continue
            tested.append(now)
            if plan.step(steps[-1]).rollback.name == "upgrade":  # The etcd downgrade is complete.
                with pytest.raises(Refused, match=r"pawl upgrade --etcd 3\.6\.14"):
                    await offered_rollbacks(cluster)
                continue
            for request in await offered_rollbacks(cluster):
                result = await follow_rollback(cluster.copy(), request)
                expected = expected_versions(cluster, plan, request, versions_after)
                if request.snapshot and "etcd" in cluster.world.groups:
                    # pawl rolls back the workers, and prints the procedure for the rest.
                    result = with_versions_of("kubelet", expected, result)
                assert result == expected, (steps, request)

    scenario()


@virtual
async def test_control_plane_kubelets_upgraded_by_a_separate_plan_can_be_rolled_back() -> None:
    """Each kubelet restart also stops its API server, which this plan does not upgrade."""
    cluster = cluster_factory(kubeadm=True)()
    alone = Target(kubernetes="1.37.0", only=("control-plane",))
    first = await run_plan(cluster, await plan_from_live_checksums(cluster, alone), run="run-0")
    before = running_components(cluster.state())
    plan = await plan_from_live_checksums(cluster, Target(kubernetes="1.37.0"))
    assert plan.step("nodes/1.37.0/upgrade/cp-2")
    result = await run_plan(cluster, plan)
    assert (first.outcome, result.outcome) == ("done", "done"), result.why
    assert await follow_rollback(cluster, RollbackRequest(run=RUN)) == before
