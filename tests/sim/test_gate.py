"""Unknown, outdated or untrusted data never permits a destructive action.

tests/slow/test_gate_sweep.py injects every fault at every action of every scenario.
"""

import shlex
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.decision.dead_workers import deleted_workers
from pawl.core.engine.effects import Effect, NoHook
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.events import Resumed
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.groups import GroupProgress, Replacement
from pawl.core.model.plan import Target
from pawl.core.model.settings.pace import Pace
from pawl.core.model.waivers import Waiver
from pawl.core.ports.groups import Gate
from pawl.core.ports.lease import LeaseRecord
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.aws import AwsCluster
from support.sim.clusters import prepare_node_upgrade, with_deployments
from support.sim.errors import SMALL
from support.sim.gate_sweep import Intercepted, distort, sweep
from support.sim.group_runs import At, abort, changes, complete, target_for
from support.sim.groups import assert_settled, grouped
from support.sim.harness import (
    build_plan,
    pause,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
)
from support.sim.rollback import planned_rollback, roll_back

WORKERS = target_for("worker")
OPT_OUT = "karpenter.sh/do-not-disrupt"


@pytest.mark.parametrize("scenario", ["systemd", "groups", "remove-member"])
@virtual
async def test_each_kind_of_action_is_refused_after_each_fault(scenario: str) -> None:
    assert await sweep(scenario, exhaustive=False) == []


@virtual
async def test_node_of_a_detached_machine_is_kept_until_it_stops() -> None:
    cluster = AwsCluster("worker", **SMALL)
    world, plan = cluster.world, build_plan(cluster, WORKERS)

    def detach() -> None:
        del world.groups["web"].revisions["worker-2"]
        world.groups["web"].fill(world)

    ended = await run_plan(cluster, plan, hook=At("after", "delete-node", detach))
    assert (ended.outcome, changes(cluster, "delete-node")) == ("paused", ["worker-1"])
    assert "its group no longer lists its machine" in ended.why
    world.power_off("worker-2")
    resume(cluster)
    await complete(cluster, plan)
    assert "worker-2" not in world.nodes


@pytest.mark.parametrize("has_same_addresses", [False, True])
@pytest.mark.parametrize("effect", ["test-network", "publish"])
@virtual
async def test_run_that_resumes_in_another_account_changes_nothing(
    effect: str, has_same_addresses: bool
) -> None:
    cluster = grouped("worker", surge=False, **SMALL)
    plan, session = build_plan(cluster, WORKERS), cluster.session()
    await run_plan(cluster, plan, hook=At("after", effect, lambda: pause(cluster)))
    before = len(cluster.world.changes)

    async def other_account(_: str, call: Any) -> Any:
        return distort(await call(), "foreign", "machines")

    if has_same_addresses:
        for name in cluster.world.groups["default"].revisions:
            cluster.world.hosts[name].machine_id += "-other"
    else:
        session.observer = Intercepted(session.observer, other_account)
        session.groups = {n: Intercepted(d, other_account) for n, d in session.groups.items()}
    resume(cluster)
    ended = await run_plan(cluster, plan, session=session)
    assert "does not list this cluster's machines" in ended.why
    assert cluster.world.changes[before:] == []


@virtual
async def test_member_that_fails_while_the_driver_prepares_prevents_the_deletion() -> None:
    cluster = grouped("etcd", **SMALL)
    cluster.world.on("before", "retire", "etcd-2", lambda w: w.power_off("etcd-3"))
    plan = build_plan(cluster, target_for("etcd"))
    assert "etcd-3" in (await run_plan(cluster, plan)).why
    await abort(cluster, plan)
    assert changes(cluster, "remove-machine") == []


def forge_lease(cluster: SimCluster, group: str, step: str = "forged", **fields: bool) -> None:
    record = Replacement(step=step, machine=cluster.state().group(group).machines[0], **fields)
    progress = GroupProgress(group=group, size=1, replacements=(record,))
    cluster.world.lease = LeaseRecord(holder="", epoch=1, duration=1.0, progress=(progress,))


@pytest.mark.parametrize("field", ["discarding", "retiring", "surge"])
@virtual
async def test_forged_lease_record_deletes_no_machine(field: str) -> None:
    cluster = grouped("control-plane", "worker", **SMALL)
    plan = build_plan(cluster, WORKERS)
    forge_lease(cluster, "control-plane", **{field: True})
    assert "neither this plan nor the journal" in (await run_plan(cluster, plan)).why
    await abort(cluster, plan)
    assert changes(cluster, "remove-machine") == []
    with pytest.raises(Refused, match="PAWL-G018 machine cp-1"):
        build_plan(cluster, WORKERS)


@pytest.mark.parametrize("is_discarding", [False, True])
@virtual
async def test_forged_record_of_a_planned_step_does_not_shrink_the_group(
    is_discarding: bool,
) -> None:
    cluster = grouped("worker", **SMALL)
    plan = build_plan(cluster, WORKERS)
    step = next(s.id for s in plan.steps if s.action.node)
    forge_lease(cluster, "default", step, surge=True, discarding=is_discarding)
    assert (await run_plan(cluster, plan)).outcome == ("failed" if is_discarding else "done")
    deleted = [] if is_discarding else ["worker-1", "worker-2"]
    assert changes(cluster, "cordon") == changes(cluster, "remove-machine") == deleted
    assert cluster.world.groups["default"].size == 2


@virtual
async def test_last_api_server_is_never_discarded() -> None:
    cluster = grouped("control-plane", control_planes=1, **SMALL)
    forge_lease(cluster, "control-plane", surge=True, discarding=True)
    ended = await run_plan(cluster, build_plan(cluster, target_for("control-plane")))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    # The machine stays until the plan's own replacement has put a successor in service.
    order = [change.identity for change in cluster.world.changes]
    assert order.index(("enable", "control-plane-new-1")) < order.index(("drain", "cp-1"))
    assert changes(cluster, "remove-machine") == ["cp-1"]


@pytest.mark.parametrize("passes_gate", [False, True])
@virtual
async def test_machine_returns_to_service_if_the_driver_refuses(passes_gate: bool) -> None:
    async def refuse(machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        if passes_gate:
            await gate()
        await anyio.sleep(5.0)
        raise StepFailed("AccessDenied.")

    cluster = grouped("worker", surge=False, **SMALL)
    plan, session = build_plan(cluster, WORKERS), cluster.session()
    session.groups["default"].retire = refuse
    assert "AccessDenied" in (await run_plan(cluster, plan, session=session)).why
    assert not cluster.world.nodes["worker-1"].unschedulable
    await abort(cluster, plan)
    assert changes(cluster, "remove-machine") == []
    assert_settled(cluster, 2)


@virtual
async def test_successor_that_boots_during_a_slow_apply_gets_a_new_node() -> None:
    async def slow(method: str, call: Any) -> Any:
        answer = await call()
        await anyio.sleep(40.0 * (method == "retire"))
        return answer

    cluster = grouped("worker", surge=False, **SMALL)
    session = cluster.session()
    session.groups = {"default": Intercepted(session.groups["default"], slow)}
    ended = await run_plan(cluster, build_plan(cluster, WORKERS), session=session)
    assert (ended.outcome, changes(cluster, "delete-node")) == ("done", ["worker-1", "worker-2"])
    assert_settled(cluster, 2)


@virtual
async def test_only_control_plane_node_is_replaced_although_the_api_is_down() -> None:
    cluster = grouped("control-plane", control_planes=1, surge=False, kubelets=True, **SMALL)
    await complete(cluster, build_plan(cluster, target_for("control-plane")))
    assert_settled(cluster, 1)


@virtual
async def test_etcd_machine_with_other_data_is_shut_down_without_ssh() -> None:
    cluster = grouped("etcd", **SMALL)
    hook = At("after", "retire-machine", lambda: cluster.world.etcd.foreign.add("etcd-2"))
    ended = await run_plan(cluster, build_plan(cluster, target_for("etcd")), hook=hook)
    assert "pawl stopped it" in ended.why
    assert not cluster.world.runs("etcd-2", "etcd")


@virtual
async def test_pod_that_opts_out_during_the_run_pauses_it() -> None:
    cluster = with_deployments(Deployment("shop", "batch", 3), pace=Pace())
    plan, pods = (
        plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster)),
        cluster.world.pods.pods,
    )
    pod = next(p for p in pods.values() if p.node == "worker-3")
    ended = await run_plan(
        cluster, plan, hook=At("after", "uncordon", lambda: setattr(pod, "kept", OPT_OUT))
    )
    assert (ended.outcome, pod.ends_at) == ("paused", None)
    assert "PAWL-W111" in ended.why
    pod.kept = ""
    resume(cluster)
    await complete(cluster, plan)


@virtual
async def test_waiver_permits_evictions_in_the_run_and_its_rollback() -> None:
    def opt_out() -> None:
        for pod in cluster.world.pods.pods.values():
            pod.kept = OPT_OUT

    cluster = grouped("worker", **SMALL)
    opt_out()
    waiver = Waiver(code="PAWL-W111", owner="shop", expires="2999-01-01", reason="Agreed.")
    plan = plan_with_drain_forecast(cluster, WORKERS, waivers=(waiver,))
    await complete(cluster, plan)
    opt_out()
    await roll_back(cluster)


@virtual
async def test_no_pod_is_evicted_while_the_workloads_are_unreadable() -> None:
    cluster = grouped("worker", **SMALL)
    gap = (Unread(source="StatefulSet", why="403 Forbidden"),)
    hook = At("after", "cordon", lambda: setattr(cluster.world.pods, "unread", gap))
    ended = await run_plan(cluster, build_plan(cluster, WORKERS), hook=hook)
    assert "StatefulSet could not be read" in ended.why
    assert changes(cluster, "evict") == []


@pytest.mark.parametrize("reboots", [False, True])
@virtual
async def test_plan_announces_a_reboot_under_a_pod_that_tolerates_the_cordon(reboots: bool) -> None:
    cluster = with_deployments(Deployment("shop", "web", 3, tolerant=True), pace=Pace())
    target = Target(reboot="always", pool="default") if reboots else prepare_node_upgrade(cluster)
    codes = {f.code for f in plan_with_drain_forecast(cluster, target).findings}
    assert ("PAWL-W125" in codes) is reboots


@virtual
async def test_old_machine_serves_until_the_launch_hook_completes() -> None:
    cluster = AwsCluster("worker", **{**SMALL, "workers": 1})
    asg, cordoned = cluster.aws.groups["web"], []
    asg.launch_hook = asg.hook = 150.0  # Both exceed `timeouts.machine_ready`.
    cluster.world.briefly(140.0, asg.pending, "web-new-1")
    hook = At("before", "cordon", lambda: cordoned.append(set(asg.pending)))
    await complete(cluster, build_plan(cluster, WORKERS), hook=hook)
    assert cordoned == [set()]
    assert "Pending:Wait until the lifecycle hook join" in str(cluster.journal.entries)


@virtual
async def test_abort_keeps_the_new_machine_while_the_workloads_are_unreadable() -> None:
    cluster = grouped("worker", **SMALL)
    plan = build_plan(cluster, WORKERS)
    await run_plan(cluster, plan, hook=At("after", "evict", lambda: pause(cluster)))
    await anyio.sleep(30.0)
    evicted = changes(cluster, "evict")
    cluster.world.pods.unread = (Unread(source="StatefulSet", why="403 Forbidden"),)
    await abort(cluster, plan)
    assert changes(cluster, "evict") == evicted
    assert_settled(cluster, 3)


@virtual
async def test_control_plane_is_replaced_although_no_node_has_a_host() -> None:
    async def without_hosts(_: str, call: Any) -> Any:
        state = await call()
        return replace(state, nodes=tuple(replace(n, host="") for n in state.nodes))

    cluster = grouped("control-plane", **SMALL)
    plan, session = build_plan(cluster, target_for("control-plane")), cluster.session()
    session.observer = Intercepted(session.observer, without_hosts)
    ended = await run_plan(cluster, plan, session=session)
    assert ended.outcome == "done", ended.why


@virtual
async def test_old_machine_is_kept_while_its_successor_is_under_pressure() -> None:
    async def with_full_disks(_: str, call: Any) -> Any:
        state = await call()
        nodes = (
            n if n.name in plan.source.placement else replace(n, conditions=("DiskPressure",))
            for n in state.nodes
        )
        return replace(state, nodes=tuple(nodes))

    cluster = grouped("worker", **SMALL)
    plan, session = build_plan(cluster, WORKERS), cluster.session()
    session.observer = Intercepted(session.observer, with_full_disks)
    ended = await run_plan(cluster, plan, session=session)
    assert "reports DiskPressure" in ended.why
    assert set(plan.source.placement) <= {n.name for n in cluster.state().nodes}


@pytest.mark.parametrize("code", ["PAWL-W111", "PAWL-W000"])
@virtual
async def test_rollback_stops_at_a_new_blocker_until_the_suggested_waiver_exists(code: str) -> None:
    cluster = with_deployments(Deployment("shop", "batch", 3), pace=Pace())
    await complete(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    session, evicted = cluster.session(), changes(cluster, "evict")
    plan = await planned_rollback(session)
    for pod in cluster.world.pods.pods.values():
        pod.kept = OPT_OUT * (code == "PAWL-W111")
    cluster.world.pods.unread = (Unread(source="StatefulSet", why="403"),) * (code == "PAWL-W000")
    ended = await run_plan(cluster, plan, run="back")
    assert changes(cluster, "evict") == evicted
    (subject,) = shlex.split(ended.why.partition(f"waive {code}")[2].partition("--reason")[0])
    session.waivers = (
        Waiver(code=code, subject=subject, owner="ana", expires="2999-01-01", reason="Agreed."),
    )
    cluster.journal.append(Resumed(at=0.0, run="back", by="test"))
    assert (await run_plan(cluster, plan, run="back", session=session)).outcome == "done"
    assert "waived by ana" in str(cluster.journal.entries)


@pytest.mark.parametrize("component", ["kube-scheduler", "containerd"])
@virtual
async def test_automatic_rollback_needs_no_load_balancer(component: str) -> None:
    cluster = SimCluster(**SMALL, kubeadm=True, containerd="1.7.28")
    world, is_runtime = cluster.world, component == "containerd"
    plan = build_plan(
        cluster, Target(containerd="2.2.0") if is_runtime else Target(kubernetes="1.37.0")
    )

    class BreakNode(NoHook):
        async def after(self, effect: Effect) -> None:
            host = effect.target.partition("/")[0]
            if effect.name == "switch" and component in effect.target and host in world.balancer:
                version = world.hosts[host].current["kube-scheduler"]
                world.crashing = {("kube-scheduler", version)} if world.balancer_up else set()
                world.balancer_up = False

    ended = await run_plan(cluster, plan, hook=BreakNode())
    assert not world.balancer_up
    units = [world.hosts[host].units[component] for host in world.balancer]
    assert {(u.up, u.version) for u in units} == {(True, "1.7.28" if is_runtime else "1.36.0")}, (
        ended.why
    )


@virtual
async def test_run_takes_no_lease_in_a_cluster_with_another_uid() -> None:
    cluster = SimCluster(**SMALL)
    cluster.world.uid = "production"
    plan = build_plan(cluster)
    cluster.world.uid = "staging"
    with pytest.raises(Refused, match="made for another cluster"):
        await run_plan(cluster, plan)
    assert (cluster.world.lease, cluster.world.changes) == (None, [])


@virtual
async def test_claim_that_is_deleted_during_a_drain_prevents_the_eviction() -> None:
    async def delete_claims(method: str, call: Any) -> Any:
        facts = await call()
        if method == "read_storage":
            return facts
        return replace(
            facts, claims=tuple(replace(c, terminating=bool(is_deleted)) for c in facts.claims)
        )

    cluster = with_deployments(Deployment("shop", "db", 1, volume_node="worker-1"), pace=Pace())
    plan, session = (
        plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster)),
        cluster.session(),
    )
    session.workloads, is_deleted = Intercepted(session.workloads, delete_claims), []
    hook = At("before", "evict", lambda: is_deleted.append(True))
    ended = await run_plan(cluster, plan, session=session, hook=hook)
    assert (ended.outcome, changes(cluster, "evict")) == ("paused", []), ended.why
    assert "claim db, which is being deleted" in ended.why


@virtual
async def test_empty_node_list_does_not_make_the_run_skip_a_running_worker() -> None:
    cluster = SimCluster(**SMALL)
    plan, state = build_plan(cluster), cluster.state()
    assert deleted_workers(plan, replace(state, nodes=()), cluster.config) == set()
    assert deleted_workers(plan, replace(state, nodes=state.nodes[1:]), cluster.config) == {
        "worker-1"
    }
