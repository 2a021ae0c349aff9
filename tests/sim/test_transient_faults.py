"""Tests that transient faults neither fail a run nor lead pawl to wrong conclusions."""

from collections.abc import Callable

import pytest

from pawl.core.engine.run_journal import RunListener
from pawl.core.model.actions import (
    CancelEtcdDowngrade,
    ReplaceMachine,
)
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sim.clusters import (
    CONTROL_PLANE,
    ETCD,
    FAST_POLICY,
    fast_cluster,
    prepare_node_replacement,
    prepare_node_upgrade,
    with_dependency_chain,
)
from support.sim.faults import OnStepStart
from support.sim.harness import approve, build_plan, resume, run_plan, versions, virtual

FAULT_SECONDS = 5.0
API_SERVERS = ("cp-1", "cp-2", "cp-3")
MEMBERS = ("etcd-1", "etcd-2", "etcd-3")


async def assert_completes_despite(
    cluster: SimCluster, target: Target, step: str, noise: Callable[[World], None]
) -> None:
    """Inject a fault when the given step starts, and assert that the run still completes."""
    listener = OnStepStart(step, lambda: noise(cluster.world))
    result = await run_plan(cluster, build_plan(cluster, target), listener=listener)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert listener._step == "", "the step never started"


# -- unreadable objects are not treated as deleted ---------------------------------------------


@virtual
async def test_machine_is_not_removed_early_when_its_node_is_unreadable() -> None:
    cluster = fast_cluster()
    world = cluster.world
    pods_on_node: list[list[str]] = []

    record_change = world.changed

    def changed(verb: str, what: str) -> None:
        if (verb, what) in (("delete-node", "worker-1"), ("remove-machine", "worker-1")):
            pods_on_node.append([p.name for p in world.pods.pods.values() if p.node == "worker-1"])
        record_change(verb, what)

    world.changed = changed  # type: ignore[method-assign]
    target = prepare_node_replacement(cluster)
    await assert_completes_despite(
        cluster, target, "/replace/worker-1", lambda w: w.briefly(FAULT_SECONDS, w.silent, "nodes")
    )
    assert pods_on_node == [[], []], "the node must be drained before deletion and removal"


@virtual
async def test_unreadable_node_is_not_treated_as_deleted() -> None:
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    await assert_completes_despite(
        cluster, target, "/upgrade/worker-2", lambda w: w.briefly(FAULT_SECONDS, w.silent, "nodes")
    )


def test_action_completion_is_unknown_when_its_source_is_unreadable() -> None:
    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        world = cluster.world
        cluster.add_group("worker")
        retired = (
            ReplaceMachine(
                group="default",
                role="worker",
                source="",
                target="1.36.0",
                machine="w9",
                host="w9",
                node="w9",
            ),
        )
        state = cluster.state()
        for action in (*retired, CancelEtcdDowngrade()):
            assert action.is_complete(state) is True
        for source, actions in (
            ("machines", retired),
            ("nodes", retired),
            ("etcd member list", (CancelEtcdDowngrade(),)),
        ):
            world.silent = {source}
            for action in actions:
                assert action.is_complete(cluster.state()) is None, (source, action)

    scenario()


@virtual
async def test_downgrade_is_canceled_despite_a_briefly_unreadable_member_list() -> None:
    cluster = SimCluster(policy=FAST_POLICY, etcd_version="3.6.14")
    cluster.world.etcd.enable_downgrade(cluster.world.etcd.cluster.__class__(3, 5))
    target = Target(etcd="3.6.14", only=("etcd",))
    await assert_completes_despite(
        cluster,
        target,
        "cancel-downgrade",
        lambda w: w.briefly(FAULT_SECONDS, w.silent, "etcd member list"),
    )
    assert cluster.world.etcd.downgrade is None


@virtual
async def test_briefly_missing_workload_data_does_not_prevent_a_rolling_restart() -> None:
    cluster = with_dependency_chain()
    pods = cluster.world.pods
    pods.deployments[1].annotations["pawl.dev/move"] = "restart"

    def noise(world: World) -> None:
        pods.unread = (Unread(source="Service", why="etcdserver: leader changed"),)
        world.later(3.0, lambda: setattr(pods, "unread", ()))

    await assert_completes_despite(
        cluster, prepare_node_upgrade(cluster), "/upgrade/worker-1", noise
    )
    assert pods.lowest["back"] == 3


# -- transient health problems -----------------------------------------------------------------


@virtual
async def test_election_during_preflight_does_not_block_the_run() -> None:
    await assert_completes_despite(
        fast_cluster(),
        ETCD,
        "preflight",
        lambda w: w.briefly(FAULT_SECONDS, w.etcd.stalled, *MEMBERS),
    )


@virtual
async def test_persistent_preflight_failure_ends_the_run_without_changes() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)

    def make_unready() -> None:
        cluster.world.unready.add("cp-2")

    result = await run_plan(cluster, plan, listener=OnStepStart("preflight", make_unready))
    assert result.outcome == "failed"
    assert "API server cp-2: is not ready" in result.why
    assert cluster.world.changes == []


SOAKING = PolicyConfig(approvals=(), soak=SoakConfig(etcd=120.0, control_plane=120.0, node=20.0))


def inject_during_soak(
    cluster: SimCluster, seconds: float, noise: Callable[[World], None]
) -> RunListener:
    world = cluster.world
    return OnStepStart("/soak", lambda: world.later(seconds, lambda: noise(world)))


@pytest.mark.parametrize("after", [20.0, 119.0], ids=["in the middle", "at its end"])
def test_brief_disk_stall_during_a_soak_is_not_a_regression(after: float) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=SOAKING)

        def noise(world: World) -> None:
            world.briefly(FAULT_SECONDS, world.etcd.stalled, *MEMBERS)
            world.briefly(FAULT_SECONDS, world.unready, *API_SERVERS)

        listener = inject_during_soak(cluster, after, noise)
        result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@pytest.mark.parametrize(
    ("noise", "why"),
    [
        (
            lambda w: w.etcd.stalled.add("etcd-2"),
            "etcd member etcd-2 cannot serve a linearizable read.",
        ),
        (lambda w: w.unready.add("cp-1"), "API server cp-1 is not ready"),
        (lambda w: w.silent.add("nodes"), "nodes could not be read"),
    ],
    ids=["member", "API server", "not read"],
)
@pytest.mark.parametrize("after", [20.0, 119.0], ids=["in the middle", "at its end"])
def test_persistent_fault_during_a_soak_is_a_regression(
    noise: Callable[[World], None], why: str, after: float
) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=SOAKING)
        listener = inject_during_soak(cluster, after, noise)
        result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
        assert result.outcome == "failed"
        assert why in result.why
        assert "A rollback is available: etcd members are rolled back to 3.5.33" in result.why
        assert versions(cluster)["etcd"] == {"3.5.33", "3.6.14"}, "the last member was upgraded"

    scenario()


@pytest.mark.parametrize("name", ["worker-2", "cp-2", "etcd-2"])
@pytest.mark.parametrize("step", ["preflight", "/soak", "verify"])
def test_host_reboot_during_a_run_does_not_fail_it(step: str, name: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(policy=SOAKING)
        listener = OnStepStart(step, lambda: cluster.world.reboot(name, 90.0))
        result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_host_that_stays_down_during_a_soak_fails_the_run() -> None:
    cluster = SimCluster(policy=SOAKING)
    listener = inject_during_soak(cluster, 20.0, lambda w: w.power_off("worker-2"))
    result = await run_plan(cluster, build_plan(cluster, ETCD), listener=listener)
    assert result.outcome == "failed"
    assert "node worker-2 is no longer Ready" in result.why


@virtual
async def test_transient_fault_does_not_fail_the_final_verification() -> None:
    await assert_completes_despite(
        fast_cluster(),
        CONTROL_PLANE,
        "verify",
        lambda w: w.briefly(FAULT_SECONDS, w.unready, *API_SERVERS),
    )


@virtual
async def test_final_verification_reports_an_unready_api_server() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)

    def make_unready() -> None:
        cluster.world.unready.add("cp-2")

    result = await run_plan(cluster, plan, listener=OnStepStart("verify", make_unready))
    assert result.outcome == "failed"
    assert "kube-apiserver on cp-2 has the planned version, but is not in service" in result.why
    cluster.world.unready.clear()
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"


@pytest.mark.parametrize("tenths", range(26, 38))
def test_run_tolerates_an_api_server_that_flaps_before_it_is_reenabled(tenths: int) -> None:
    """The server is ready 2.5 s after it starts and is polled three times. Then its etcd stalls."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()

        def noise(world: World) -> None:
            world.later(tenths / 10, lambda: world.briefly(FAULT_SECONDS, world.unready, "cp-1"))

        cluster.world.on("after", "start", "cp-1/kube-apiserver", noise)
        result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_leader_transfer_waits_for_a_follower_to_catch_up() -> None:
    cluster = SimCluster(policy=FAST_POLICY, elections=None)  # only pawl changes the leader

    def noise(world: World) -> None:
        behind = dict.fromkeys(MEMBERS[1:], 10**9)
        world.etcd.lagging.update(behind)
        world.later(FAULT_SECONDS, lambda: [world.etcd.lagging.pop(h) for h in behind] and None)

    await assert_completes_despite(cluster, ETCD, "move-leader", noise)


@virtual
async def test_leader_transfer_tolerates_a_briefly_unknown_leader() -> None:
    cluster = SimCluster(policy=FAST_POLICY, elections=None)
    await assert_completes_despite(
        cluster, ETCD, "move-leader", lambda w: w.briefly(2.0, w.silent, "etcd member list")
    )


@virtual
async def test_waiting_for_approval_does_not_consume_the_recovery_timeout() -> None:
    """A transient fault follows immediately after a long wait for an approval."""
    cluster = SimCluster(policy=PolicyConfig(soak=FAST_POLICY.soak))
    world, plan = cluster.world, build_plan(cluster, ETCD)
    approve(cluster, plan)

    def approved() -> None:
        approve(cluster, plan, "etcd-last-member")
        world.briefly(FAULT_SECONDS, world.silent, "nodes")

    gate = OnStepStart("etcd/3.6.14/upgrade/etcd-3", lambda: world.later(3600.0, approved))
    result = await run_plan(cluster, plan, listener=gate)
    assert (result.outcome, world.violations) == ("done", []), result.why


@virtual
async def test_no_member_stops_within_two_seconds_of_another_members_recovery() -> None:
    """Another member stalls briefly just as the last member's step starts."""
    cluster = fast_cluster()
    world = cluster.world
    stopped: list[float] = []
    record_change = world.changed

    def changed(verb: str, what: str) -> None:
        if verb == "stop" and what.startswith("etcd-1"):
            stopped.append(world.now)
        record_change(verb, what)

    world.changed = changed  # type: ignore[method-assign]
    recovered_at: list[float] = []

    def noise(w: World) -> None:
        w.briefly(FAULT_SECONDS, w.etcd.stalled, "etcd-3")
        recovered_at.append(w.now + FAULT_SECONDS)

    await assert_completes_despite(cluster, ETCD, "/upgrade/etcd-1", noise)
    assert stopped[0] - recovered_at[0] >= 2.0
