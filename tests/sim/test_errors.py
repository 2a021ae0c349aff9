"""Tests that a permanent error leaves nothing out of service, or that pawl lists what is.

tests/slow/test_error_sweep.py fails every effect of every scenario.
"""

import pytest

from pawl.core.engine.effects import Effect
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor
from pawl.simulator.cluster import SimCluster
from support.sampling import full, strided
from support.sim.errors import (
    MINOR,
    SCENARIOS,
    SMALL,
    Checkpoint,
    PermanentError,
    leftovers,
    power_loss_sweep,
    sweep,
)
from support.sim.faults import request_abort
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.maintenance import HOOKS, cluster_with, history
from support.sim.rollback import roll_back


@strided(7)
@pytest.mark.parametrize("scenario", ["systemd", full("kubeadm"), "kubeadm-stock-etcd", "groups"])
@virtual
async def test_resume_abort_and_rollback_recover_from_each_kind_of_error(
    scenario: str, stride: int
) -> None:
    assert await sweep(scenario, "rejected", exhaustive=False, stride=stride) == []


@virtual
async def test_failed_rollback_of_a_control_plane_node_restores_no_new_controller() -> None:
    case = "control-plane/1.37.0/finalize/cp-2: start cp-2/kube-controller-manager"
    assert await sweep("kubeadm", "applied", exhaustive=True, only=case) == []


@virtual
async def test_api_server_stays_drained_until_the_restored_kubelet_restarts_it() -> None:
    case = "nodes/1.37.0/upgrade/cp-2: start cp-2/kube-scheduler"
    assert await sweep("kubeadm-canary", "rejected", exhaustive=True, only=case) == []


@strided(5)
@pytest.mark.parametrize(
    ("scenario", "host"),  # cp-1 has the etcd leader, and so restarts last.
    [full("kubeadm", "cp-1"), ("kubeadm", "cp-2"), full("kubeadm-stock-etcd", "cp-1")],
)
@virtual
async def test_step_returns_its_host_to_service_after_a_power_loss_at_any_effect(
    scenario: str, host: str, stride: int
) -> None:
    assert await power_loss_sweep(scenario, host, steps_of=host, stride=stride) == []


@virtual
async def test_failed_control_plane_step_reinstalls_the_running_kubelet() -> None:
    cluster = SimCluster(**SMALL, kubeadm=True)
    world = cluster.world
    world.on("after", "switch", "cp-3/kubelet to 1.37.0", lambda w: w.unready.add("cp-2"))
    ended = await run_plan(cluster, build_plan(cluster, MINOR))
    assert (ended.outcome, leftovers(cluster)) == ("failed", set()), ended.why
    assert "Reinstalled kubelet 1.36.0 on cp-3" in ended.why


@pytest.mark.parametrize(("name", "component"), [("stop", "kube-apiserver"), ("start", "etcd")])
@virtual
async def test_abort_reverts_the_kubelet_after_a_failed_cleanup(name: str, component: str) -> None:
    """The new kubelet is installed before the pods stop, and is running before they start."""
    cluster = SimCluster(**SMALL, kubeadm=True)
    plan = build_plan(cluster, MINOR)
    step = next(s for s in plan.steps if s.action.node == "cp-3")
    error = PermanentError(Effect(step=step.id, name=name, target=f"cp-3/{component}"), "outage")
    assert (await run_plan(cluster, plan, hook=error)).outcome == "failed"
    assert cluster.world.hosts["cp-3"].current["kubelet"] == "1.37.0"
    request_abort(cluster)
    ended = await run_plan(cluster, plan)
    assert (ended.outcome, leftovers(cluster), cluster.world.violations) == ("aborted", set(), [])
    assert cluster.world.hosts["cp-3"].current["kubelet"] == "1.36.0"


@virtual
async def test_abort_fails_if_a_starting_api_server_cannot_rejoin_the_load_balancer() -> None:
    cluster = SimCluster(**SMALL)
    plan = build_plan(cluster, MINOR)
    step = "control-plane/1.37.0/upgrade/cp-1"
    error = PermanentError(Effect(step=step, name="start", target="cp-1/kube-apiserver"), "outage")
    await run_plan(cluster, plan, hook=error)
    await cluster.world.clock.sleep(90.0)  # The host's watchdog starts the API server.
    request_abort(cluster)
    assert (await run_plan(cluster, plan, hook=error)).outcome == "failed"
    request_abort(cluster)
    assert ((await run_plan(cluster, plan)).outcome, leftovers(cluster)) == ("aborted", set())


@virtual
async def test_etcd_member_that_starts_late_is_not_rolled_back_below_the_cluster_version() -> None:
    make, target = SCENARIOS["kubeadm-single"]
    cluster, start = (
        make(),
        Effect(step="etcd/3.6.14/upgrade/cp-1", name="start", target="cp-1/etcd"),
    )
    ended = await run_plan(
        cluster, build_plan(cluster, target), hook=PermanentError(start, "applied")
    )
    assert "the cluster version is already 3.6" in ended.why
    assert leftovers(cluster) == set()


@virtual
async def test_rollback_uncordons_a_node_that_was_drained_but_not_changed() -> None:
    cluster = cluster_with(*HOOKS, containerd="1.7.28")
    plan = build_plan(cluster, Target(containerd="2.2.0"))
    step = [s for s in plan.steps if s.action.kind == "maintain-node"][-1]
    effect = Effect(step=step.id, name="stop", target=f"{step.action.host}/kubelet")
    await run_plan(cluster, plan, hook=PermanentError(effect, "rejected"))
    assert leftovers(cluster) == {f"node {step.action.node} is cordoned"}
    await roll_back(cluster)
    assert history(cluster, step.action.host)[-3:] == [
        "before_uncordon",
        "uncordon",
        "after_uncordon",
    ]


@virtual
async def test_etcd_cluster_version_advances_after_a_checkpoint_cancels_its_update() -> None:
    cluster = SimCluster(**SMALL, etcd_version="3.6.14")
    cluster.world.etcd.cluster = Minor(3, 5)
    cluster.world.settle()
    world = Checkpoint(cluster).restore().world
    world.settle()
    await world.clock.sleep(60.0)
    world.advance()
    assert world.etcd.cluster == Minor(3, 6)
