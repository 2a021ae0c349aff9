"""Tests that each fault leaves the cluster safe, is explained, and allows the run to resume."""

import asyncio
import re
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.store import SqliteJournal
from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Fenced, PawlError, Refused
from pawl.core.model.events import Aborted, Approved, StepDone, StepFailed
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.report import report
from pawl.simulator.cluster import SimCluster, SimLock
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.clusters import (
    CONTROL_PLANE,
    ETCD,
    FAST_POLICY,
    fast_cluster,
    prepare_node_upgrade,
)
from support.sim.faults import resume_and_complete
from support.sim.harness import (
    RUN,
    Crash,
    EffectRecorder,
    build_plan,
    pause,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.outcomes import UPGRADED_VERSIONS

# -- etcd ------------------------------------------------------------------------------------------


@virtual
async def test_crash_looping_etcd_binary_is_rolled_back() -> None:
    cluster = fast_cluster()
    cluster.world.crashing.add(("etcd", "3.6.14"))
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert re.search("crashed [23] times after its start", result.why)
    assert "etcd 3.5.33 is running again with the same data and is healthy" in result.why
    assert versions(cluster)["etcd"] == {"3.5.33"}
    assert cluster.world.violations == []
    cluster.world.crashing.clear()
    await resume_and_complete(cluster)
    assert versions(cluster)["etcd"] == {"3.6.14"}


@virtual
async def test_etcd_binary_that_never_becomes_healthy_is_rolled_back() -> None:
    cluster = fast_cluster()
    cluster.world.never_ready.add(("etcd", "3.6.14"))
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert "does not respond (connection refused), and the other members have lost" in result.why
    assert "This did not change for 180 s." in result.why
    assert "is running again" in result.why
    assert versions(cluster)["etcd"] == {"3.5.33"}
    cluster.world.never_ready.clear()
    await resume_and_complete(cluster)


@virtual
async def test_stopped_member_is_restarted_when_a_second_member_fails() -> None:
    cluster = fast_cluster()

    def fail_host(world: World) -> None:
        world.excused.add("etcd-3")
        world.power_off("etcd-3")

    cluster.world.on("after", "stop", "etcd-2/etcd", fail_host)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome in ("failed", "paused")
    assert "etcd-3" in result.why
    assert cluster.world.violations == []
    assert cluster.world.runs("etcd-2", "etcd"), "the stopped member was not restarted"
    at = {c.identity: c.at for c in cluster.world.changes}
    down = at["start", "etcd-2/etcd"] - at["stop", "etcd-2/etcd"]
    assert down < 8.0, f"no quorum for {down:.0f} s; pawl may have queried the API first"
    assert cluster.world.etcd.has_quorum()
    failed = {e.step for e in cluster.journal.events(RUN) if isinstance(e, StepFailed)}
    assert "etcd/3.6.14/upgrade/etcd-2" not in failed, "the hash check should use a running member"
    cluster.world.boot("etcd-3")
    await resume_and_complete(cluster)


@virtual
async def test_run_completes_when_the_new_leader_fails_during_the_transfer() -> None:
    cluster = fast_cluster()

    def fail_host(world: World) -> None:
        world.excused.add("etcd-2")
        world.power_off("etcd-2")
        world.later(40.0, lambda: world.boot("etcd-2"))

    cluster.world.on("before", "move-leader", "etcd-2", fail_host)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert cluster.world.etcd.leader != "etcd-1"


@virtual
async def test_leader_is_not_stopped_when_leadership_changes_after_the_check() -> None:
    cluster = fast_cluster()
    stopped_leading: list[str] = []

    def watch(world: World) -> None:
        stopped_leading.append(world.etcd.leader)

    cluster.world.on("after", "test-restore", "etcd-2", lambda w: None)
    cluster.world.on("after", "snapshot", "etcd-2", lambda w: w.etcd.lead("etcd-2"))
    cluster.world.on("before", "switch", "etcd-2/etcd to 3.6.14", watch)
    plan = build_plan(cluster, ETCD)
    cluster.world.etcd.lead("etcd-2")
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert stopped_leading != ["etcd-2"]
    moves = [c for c in cluster.world.changes if c.verb == "move-leader"]
    assert moves, "leadership was not transferred before the stop"


@virtual
async def test_run_completes_when_the_host_reboots_during_its_upgrade() -> None:
    cluster = fast_cluster()
    cluster.world.on("after", "switch", "etcd-2/etcd to 3.6.14", lambda w: w.reboot("etcd-2", 30.0))
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@pytest.mark.parametrize("verb", ["stop etcd-2/etcd", "switch etcd-2/etcd to 3.6.14"])
def test_effect_is_not_repeated_when_ssh_drops_after_the_command(verb: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        name, _, target = verb.partition(" ")

        def drop_connection(world: World) -> None:
            from pawl.core.model.errors import Unreachable

            raise Unreachable("the connection to etcd-2 was lost.")

        cluster.world.on("after", name, target, drop_connection)
        result = await run_plan(cluster, build_plan(cluster, ETCD))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        done = [c for c in cluster.world.changes if c.identity == (name, target)]
        assert len(done) == 1, "the completed effect was repeated"

    scenario()


@virtual
async def test_nospace_alarm_fails_the_run_before_any_member_is_stopped() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, ETCD)

    def raise_alarm(world: World) -> None:
        world.etcd.alarms = ("NOSPACE",)

    cluster.world.on("after", "stage", "etcd-3/etcd 3.6.14", raise_alarm)
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "NOSPACE" in result.why
    assert not [c for c in cluster.world.changes if c.verb == "stop"]
    cluster.world.etcd.alarms = ()
    await resume_and_complete(cluster)


@virtual
async def test_hash_mismatch_fails_the_run() -> None:
    cluster = fast_cluster()

    def corrupt(world: World) -> None:
        world.etcd.corrupt.add("etcd-2")

    cluster.world.on("after", "start", "etcd-2/etcd", corrupt)
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert "hold different data" in result.why
    assert not [c for c in cluster.world.changes if c.identity == ("stop", "etcd-3/etcd")]


@pytest.mark.parametrize("target", [CONTROL_PLANE, ETCD], ids=["control-plane", "etcd"])
def test_run_compares_the_data_of_old_etcd_members(target: Target) -> None:
    @virtual
    async def run() -> None:
        cluster = SimCluster(policy=FAST_POLICY, etcd_version="3.5.9")
        plan = build_plan(cluster, target)
        cluster.world.etcd.corrupt.add("etcd-2")
        result = await run_plan(cluster, plan)
        assert result.outcome == "failed"
        assert "hold different data" in result.why

    run()


@virtual
async def test_wrong_checksum_installs_nothing() -> None:
    cluster = fast_cluster()
    cluster.world.bad_checksums.add(("etcd", "3.6.14"))
    result = await run_plan(cluster, build_plan(cluster, ETCD))
    assert result.outcome == "failed"
    assert "checksum" in result.why
    assert cluster.world.changes == []


@virtual
async def test_flags_rejected_by_the_new_binary_fail_the_run_before_any_stop() -> None:
    cluster = fast_cluster()
    for i in (1, 2, 3):
        cluster.world.hosts[f"etcd-{i}"].flags["etcd"] = ("--enable-v2=true",)
    plan = plan_ignoring_flags(cluster)
    cluster.world.refused_flags[("--enable-v2", "3.6.14")] = "unknown flag: --enable-v2."
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "--enable-v2" in result.why
    assert not [c for c in cluster.world.changes if c.verb == "stop"]


def plan_ignoring_flags(cluster: SimCluster) -> object:
    """Return a plan computed without the hosts' flags, which preflight would reject."""
    flags = {}
    for host in cluster.world.hosts.values():
        flags[host.name] = dict(host.flags)
        host.flags = dict.fromkeys(host.flags, ())
    plan = build_plan(cluster, ETCD)
    for host in cluster.world.hosts.values():
        host.flags = flags[host.name]
    return plan


@virtual
@pytest.mark.parametrize("at", [("after", "worker-1"), ("before", "worker-3")])
async def test_upgrade_can_continue_without_a_failed_worker(at: tuple[str, str]) -> None:
    """The worker fails either during another worker's upgrade or during its own."""
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    plan = build_plan(cluster, target)

    def fail_host(world: World) -> None:
        world.excused.add("worker-3")
        world.power_off("worker-3")

    cluster.world.on(at[0], "stop", f"{at[1]}/kubelet", fail_host)
    result = await run_plan(cluster, plan)
    assert result.outcome in ("failed", "paused")
    assert (
        "To continue without the unreachable worker-3: run `kubectl delete node worker-3`, then "
        "`pawl run`."
    ) in result.why
    del cluster.world.hosts["worker-3"], cluster.world.nodes["worker-3"]
    await asyncio.sleep(120.0)  # wait for its pods to start on other nodes
    resume(cluster)
    result = await run_plan(cluster, plan, holder="again")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}


# -- the control plane -----------------------------------------------------------------------------


@virtual
async def test_api_server_that_never_becomes_ready_is_rolled_back() -> None:
    cluster = fast_cluster()
    cluster.world.never_ready.add(("kube-apiserver", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
    assert result.outcome == "failed"
    assert "kube-apiserver 1.36.0 is running again" in result.why
    assert versions(cluster)["kube-apiserver"] == {"1.36.0"}
    assert {b.admin for b in cluster.state().balancer} == {"ready"}, "a server is still drained"
    assert cluster.world.violations == []
    cluster.world.never_ready.clear()
    await resume_and_complete(cluster)


@virtual
async def test_failed_finalization_restores_emulation() -> None:
    cluster = fast_cluster()

    def inject_crash(world: World) -> None:
        world.crashing.add(("kube-apiserver@cp-1", "1.37.0"))
        world.later(0.1, world.crashing.clear)

    plan = build_plan(cluster, CONTROL_PLANE)
    cluster.world.on("before", "start", "cp-1/kube-apiserver", lambda w: None)
    first_start = [0]

    def second(world: World) -> None:
        first_start[0] += 1
        inject_crash(world)

    # The first start is the upgrade, and the second is the finalization.
    cluster.world.on(
        "after",
        "start",
        "cp-1/kube-apiserver",
        lambda w: w.on("before", "start", "cp-1/kube-apiserver", second),
    )
    result = await run_plan(cluster, plan)
    assert first_start == [1]
    assert result.outcome == "failed", result.why
    assert "did not become healthy" in result.why
    state = cluster.state()
    assert state.api_server("cp-1").emulation_version == "1.36"  # type: ignore[union-attr]
    assert {b.admin for b in state.balancer} == {"ready"}
    await resume_and_complete(cluster)


@virtual
async def test_recovery_is_detected_on_a_host_that_no_step_changes() -> None:
    """A controller that lost its Lease restarts within seconds, so the wait must poll its host."""
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)
    world, name = cluster.world, "kube-controller-manager"
    at: dict[str, float] = {}

    def stop_controller(w: World) -> None:
        at["down"] = w.now
        w.stop(w.host("cp-3"), name)
        w.later(4.0, lambda: w.start(w.host("cp-3"), name))

    staged = [s for s in plan.steps if s.id.endswith("/stage/kube-apiserver/cp-3")]
    last = staged[-1].action
    world.on("after", "stage", f"cp-3/{last.component} {last.version}", stop_controller)  # type: ignore[union-attr]
    world.on("before", "stop", "cp-1/kube-apiserver", lambda w: at.setdefault("on", w.now))
    result = await run_plan(cluster, plan)
    assert (result.outcome, world.violations) == ("done", []), result.why
    assert at["on"] - at["down"] < 30.0


@virtual
async def test_unreachable_load_balancer_stops_the_run_before_the_api_server() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)

    def disconnect(world: World) -> None:
        world.balancer_up = False

    cluster.world.on("before", "drain", "cp-2", disconnect)
    result = await run_plan(cluster, plan)
    assert result.outcome in ("failed", "paused")
    assert (
        "the load balancer does not report whether cp-2 is drained. This did not change for 60 s"
        in (result.why)
    ), "the wait should last for policy.recovery_timeout"
    assert not [c for c in cluster.world.changes if c.identity == ("stop", "cp-2/kube-apiserver")]
    assert cluster.world.violations == []
    cluster.world.balancer_up = True
    await resume_and_complete(cluster)


@pytest.mark.parametrize("restarts", [1, 2])
def test_drain_is_repeated_once_after_a_load_balancer_restart(restarts: int) -> None:
    """A restart re-enables all backends. pawl drains again once, and pauses the second time."""

    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        world = cluster.world

        def restart(left: int) -> None:
            world.balancer["cp-1"].admin = "ready"
            if left > 1:
                world.on("after", "drain", "cp-1", lambda w: restart(left - 1))

        world.on("after", "drain", "cp-1", lambda w: restart(restarts))
        result = await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))
        assert world.violations == [], "the API server was stopped while receiving traffic"
        if restarts == 1:
            assert result.outcome == "done", result.why
            return
        assert result.outcome == "paused"
        assert "sends traffic to cp-1 again, although pawl has drained it twice" in result.why
        assert {b.admin for b in cluster.state().balancer} == {"ready"}
        await resume_and_complete(cluster, CONTROL_PLANE)

    scenario()


# -- nodes -----------------------------------------------------------------------------------------


@virtual
async def test_node_is_uncordoned_when_a_pdb_never_allows_eviction() -> None:
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    plan = build_plan(cluster, target)

    def tighten_pdbs(world: World) -> None:
        for deployment in world.pods.deployments:
            if deployment.minimum is not None:
                deployment.minimum = deployment.replicas
                deployment.surges = False

    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", tighten_pdbs)
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "disruption budget web-budget needs 6 healthy pods and has 6 currently" in result.why
    assert not [n for n in cluster.state().nodes if n.unschedulable]
    for deployment in cluster.world.pods.deployments:
        if deployment.minimum is not None:
            deployment.minimum = 3
    await resume_and_complete(cluster)


@virtual
async def test_node_that_never_becomes_ready_is_rolled_back() -> None:
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    cluster.world.never_ready.add(("kubelet", "1.37.0"))
    result = await run_plan(cluster, build_plan(cluster, target))
    assert result.outcome == "failed"
    assert "kubelet 1.36.0 is running again" in result.why
    state = cluster.state()
    assert all(n.ready and not n.unschedulable for n in state.nodes)
    assert not [c for c in cluster.world.changes if c.verb == "stop" and "worker-2" in c.target]


@virtual
async def test_eviction_denied_by_a_webhook_is_retried() -> None:
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    for pod in cluster.world.pods.pods.values():
        cluster.world.pods.webhook_denials[pod.name] = 2
    result = await run_plan(cluster, build_plan(cluster, target))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


@virtual
async def test_cordon_set_by_an_operator_is_preserved() -> None:
    cluster = fast_cluster()
    target = prepare_node_upgrade(cluster)
    cluster.world.nodes["worker-2"].unschedulable = True
    cluster.world.nodes["worker-2"].cordoned_by = "ana"
    result = await run_plan(cluster, build_plan(cluster, target))
    assert result.outcome == "done", result.why
    node = cluster.state().node("worker-2")
    assert node is not None
    assert (node.unschedulable, node.cordoned_by, node.kubelet) == (True, "ana", "1.37.0")


# -- the operator ----------------------------------------------------------------------------------


class Freeze:
    """Simulates SIGSTOP just before the effect with the given number."""

    def __init__(self, session: object, at: int) -> None:
        self._process = session.process  # type: ignore[attr-defined]
        self._left = at

    async def before(self, effect: Effect) -> None:
        self._left -= 1
        if self._left == 0:
            self._process.freeze()

    async def after(self, effect: Effect) -> None:
        return


@virtual
async def test_suspended_runner_is_fenced_when_it_resumes() -> None:
    """SIGSTOP for a minute while a second pawl on another machine takes over, then SIGCONT."""
    cluster = fast_cluster()
    plan = build_plan(cluster)
    first = cluster.session("first")
    fenced: list[BaseException] = []

    async def run_suspended() -> None:
        try:
            await run_plan(cluster, plan, session=first, holder="first", hook=Freeze(first, 20))
        except Fenced as error:
            fenced.append(error)

    task = asyncio.create_task(run_suspended())
    await asyncio.sleep(60.0)
    changes_before = len(cluster.world.changes)
    result = await run_plan(cluster, plan, holder="second", lock=SimLock(), run="run-2")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    changes_after = len(cluster.world.changes)
    assert changes_after > changes_before
    first.process.thaw()
    await task
    assert fenced, "the first runner was not fenced"
    assert len(cluster.world.changes) == changes_after, "the fenced runner changed the cluster"
    assert versions(cluster) == UPGRADED_VERSIONS


@virtual
async def test_only_one_of_several_concurrent_runners_proceeds() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster)
    outcomes: list[str] = []

    async def scenario(holder: str, lock: SimLock) -> None:
        try:
            result = await run_plan(cluster, plan, holder=holder, lock=lock)
            outcomes.append(result.outcome)
        except Refused as error:
            outcomes.append(str(error))

    async with anyio.create_task_group() as group:
        group.start_soon(scenario, "one", cluster.lock)
        group.start_soon(scenario, "two", cluster.lock)
        group.start_soon(scenario, "elsewhere", SimLock())
    assert sorted(o[:7] for o in outcomes) == ["done", "refused", "refused"], outcomes
    assert cluster.world.violations == []


@pytest.mark.parametrize("jump", [3600.0, -3600.0])
@pytest.mark.parametrize("unit", ["etcd-2/etcd", "worker-1/kubelet"])
def test_run_completes_when_the_clock_jumps(jump: float, unit: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        session = cluster.session()

        def jump_clock(world: World) -> None:
            session.process.clock.offset = jump

        cluster.world.on("after", "stop", unit, jump_clock)
        target = ETCD if unit.endswith("etcd") else prepare_node_upgrade(cluster)
        result = await run_plan(cluster, build_plan(cluster, target), session=session)
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_clock_jump_during_member_startup_does_not_cause_a_timeout() -> None:
    cluster = fast_cluster()
    session = cluster.session()

    def jump_clock() -> None:
        session.process.clock.offset = 3600.0

    cluster.world.on("after", "start", "etcd-2/etcd", lambda w: w.later(0.05, jump_clock))
    result = await run_plan(cluster, build_plan(cluster, ETCD), session=session)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    started = [c for c in cluster.world.changes if c.identity == ("start", "etcd-2/etcd")]
    assert len(started) == 1, "the healthy new binary was rolled back"


@virtual
async def test_clock_jump_does_not_shorten_a_soak() -> None:
    cluster = SimCluster(policy=PolicyConfig(approvals=(), soak=SoakConfig(etcd=600.0)))
    session = cluster.session()
    plan = build_plan(cluster, ETCD)

    def jump_clock() -> None:
        session.process.clock.offset = 3600.0

    cluster.world.later(120.0, jump_clock)
    began = asyncio.get_running_loop().time()
    result = await run_plan(cluster, plan, session=session)
    assert result.outcome == "done", result.why
    assert asyncio.get_running_loop().time() - began > 600.0, "skipped time counted as soak time"


@pytest.mark.parametrize("how", ["deleted", "full", "read-only"])
def test_journal_failure_during_a_step_leaves_the_cluster_safe(how: str, tmp_path: Path) -> None:
    @virtual
    async def scenario() -> None:
        cluster = fast_cluster()
        plan = build_plan(cluster, ETCD)
        path = tmp_path / "journal.db"
        session = cluster.session()
        journal = session.journal = SqliteJournal(path)  # type: ignore[assignment]

        def break_journal(world: World) -> None:
            match how:
                case "deleted":
                    path.unlink()
                case "full":
                    (pages,) = journal._db.execute("PRAGMA page_count").fetchone()
                    journal._db.execute(f"PRAGMA max_page_count={pages}")
                case "read-only":
                    journal._db.execute("PRAGMA query_only=1")

        cluster.world.on("after", "stop", "etcd-2/etcd", break_journal)
        with pytest.raises(PawlError, match="The cluster is not affected"):
            # With a full disk, the first write that needs a new page fails.
            await run_plan(cluster, plan, session=session)
        assert cluster.world.violations == []
        done = [c.verb for c in cluster.world.changes if c.target == "etcd-2/etcd"]
        assert done == ["stop", "start"]
        result = await run_plan(cluster, plan, holder="with a new journal")
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_new_plan_skips_the_soak_if_the_journal_is_lost_with_the_last_member_stopped() -> (
    None
):
    """A soak is pointless because the last member is already down. The approval remains."""
    cluster = fast_cluster()

    class FailAfterEtcdStop(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if (effect.name, effect.target) == ("stop", "etcd-1/etcd"):
                raise Crash

    with pytest.raises(Crash):
        await run_plan(
            cluster, build_plan(cluster, ETCD), hook=FailAfterEtcdStop(), holder="killed"
        )
    cluster.journal = MemoryJournal()
    plan = build_plan(cluster, ETCD)
    assert not [s.id for s in plan.steps if s.id.endswith("/soak")]
    (gate,) = (s for s in plan.steps if s.id.endswith("/point-of-no-return"))
    assert "already stopped the last member, etcd-1" in gate.why
    result = await run_plan(cluster, plan, holder="with a new journal", run="run-2")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["etcd"] == {"3.6.14"}


@virtual
async def test_pause_stops_at_a_safe_point_and_resume_continues() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster)
    cluster.world.on("after", "stop", "etcd-3/etcd", lambda w: pause(cluster))
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "lunch" in result.why
    assert cluster.world.runs("etcd-3", "etcd"), "the step in progress was not completed"
    await resume_and_complete(cluster)
    assert versions(cluster) == UPGRADED_VERSIONS


@virtual
async def test_signal_interrupts_a_soak_immediately() -> None:
    cluster = SimCluster(policy=PolicyConfig(approvals=(), soak=SoakConfig(etcd=3600.0)))
    plan = build_plan(cluster, ETCD)
    stop = StopRequest()
    began = cluster.session().clock.now()

    async def later() -> None:
        await asyncio.sleep(300.0)
        stop.request("SIGINT was received.")

    task = asyncio.create_task(later())
    result = await run_plan(cluster, plan, stop=stop)
    await task
    assert result.outcome == "interrupted"
    assert cluster.session().clock.now() - began < 330.0


@virtual
async def test_abort_reverts_cordons_and_taints() -> None:
    cluster = fast_cluster()
    target = replacing(Target(kubernetes="1.37.0", only=("nodes",)))
    prepare_node_upgrade(cluster)
    plan = build_plan(cluster, target)

    def aborts(world: World) -> None:
        cluster.journal.append(Aborted(at=0.0, run=RUN, why="wrong window.", by="test"))

    cluster.world.on("after", "drain", "cp-1", aborts)
    cluster.world.later(30.0, lambda: aborts(cluster.world))
    result = await run_plan(cluster, plan)
    assert result.outcome == "aborted"
    assert "wrong window" in result.why
    state = cluster.state()
    assert not [n for n in state.nodes if n.unschedulable or n.taints]


@virtual
async def test_abort_of_a_killed_run_completes_the_interrupted_step() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)

    class KillAtSwitch(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "switch":
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAtSwitch(), holder="killed")
    assert not cluster.world.runs("cp-1", "kube-apiserver")
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="enough.", by="test"))
    result = await run_plan(cluster, plan, holder="aborting")
    assert result.outcome == "aborted"
    assert cluster.world.runs("cp-1", "kube-apiserver")
    assert {b.admin for b in cluster.state().balancer} == {"ready"}
    assert cluster.world.violations == []


class KillOnceDrained(EffectRecorder):
    async def after(self, effect: Effect) -> None:
        if effect.name == "drain-balancer":
            raise Crash


@virtual
async def test_abort_names_a_drained_api_server_that_is_not_ready() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillOnceDrained(), holder="killed")
    (drained,) = [b.host for b in cluster.state().balancer if b.admin != "ready"]
    cluster.world.unready.add(drained)
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="enough.", by="test"))
    result = await run_plan(cluster, plan, holder="aborting")
    assert result.outcome == "aborted"
    assert f"API server {drained} is still out of service" in result.why


@virtual
async def test_abort_reenables_only_the_backends_that_the_run_drained() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, CONTROL_PLANE)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillOnceDrained(), holder="killed")
    (drained_by_run,) = [b.host for b in cluster.state().balancer if b.admin != "ready"]
    drained_by_operator = next(
        b for b in cluster.world.balancer.values() if b.host != drained_by_run
    )
    drained_by_operator.admin = "drain"
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="enough.", by="test"))
    result = await run_plan(cluster, plan, holder="aborting")
    assert result.outcome == "aborted"
    assert [b.host for b in cluster.state().balancer if b.admin != "ready"] == [
        drained_by_operator.host
    ]
    assert f"Returned API server {drained_by_run} to the load balancer" in result.why
    assert f"{drained_by_operator.host} stays drained" in result.why


@virtual
async def test_plan_that_needs_a_drained_server_requires_an_abort_first() -> None:
    cluster = fast_cluster()
    forward = Target(kubernetes="1.37.0", etcd="3.6.14")
    plan = build_plan(cluster, forward)

    class KillWhileFinalizing(EffectRecorder):
        async def after(self, effect: Effect) -> None:
            if effect.name == "drain-balancer" and "finalize" in effect.step:
                raise Crash

    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillWhileFinalizing(), holder="killed")
    assert "PAWL-C008" in [f.code for f in build_plan(cluster, forward).findings]
    back = Target(kubernetes="1.36.0", etcd="3.5.33")
    with pytest.raises(Refused, match="pawl runs abort"):
        build_plan(cluster, back)
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="enough.", by="test"))
    assert (await run_plan(cluster, plan, holder="aborting")).outcome == "aborted"
    assert "pawl runs abort" not in " ".join(f.remedy for f in build_plan(cluster, back).findings)


@virtual
async def test_point_of_no_return_waits_for_its_approval() -> None:
    policy = PolicyConfig(soak=FAST_POLICY.soak)
    cluster = SimCluster(policy=policy)
    plan = build_plan(cluster, ETCD)

    def approve_as_operator(name: str) -> None:
        cluster.journal.append(Approved(at=0.0, run="", digest=plan.digest, name=name, by="ana"))

    refused = await run_plan(cluster, plan, wait=False)
    assert (refused.outcome, cluster.world.changes) == ("paused", [])
    approve_as_operator("plan")
    held = await run_plan(cluster, plan, wait=False)
    assert held.outcome == "paused"
    assert "etcd-last-member" in held.why
    assert sorted(m.version or "" for m in cluster.state().members) == ["3.5.33"] + ["3.6.14"] * 2
    assert {m.cluster_version for m in cluster.state().members} == {"3.5.0"}
    approve_as_operator("etcd-last-member")
    assert (await run_plan(cluster, plan, wait=False)).outcome == "done"


@virtual
@pytest.mark.parametrize(("at", "outcome"), [(60.0, "done"), (300.0, "failed")])
async def test_controller_restarts_are_tolerated_only_while_the_single_api_server_restarts(
    at: float, outcome: str
) -> None:
    """The controller loses its Lease, and the kubelet restarts it until the API server responds. A
    real cluster showed three restarts, the last one 25 s after the API server returned."""
    policy = PolicyConfig(approvals=(), soak=SoakConfig(control_plane=600.0))
    cluster = SimCluster(control_planes=1, policy=policy)
    plan = build_plan(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))

    def restarts() -> None:
        unit = cluster.world.hosts["cp-1"].units["kube-scheduler"]
        unit.restarts, unit.since = unit.restarts + 3, cluster.world.now

    cluster.world.later(at, restarts)
    assert (await run_plan(cluster, plan)).outcome == outcome


@virtual
async def test_regression_during_the_soak_fails_the_run_before_the_point_of_no_return() -> None:
    cluster = SimCluster(policy=PolicyConfig(approvals=(), soak=SoakConfig(etcd=600.0)))
    plan = build_plan(cluster, ETCD)

    def restarts(world: World) -> None:
        world.hosts["etcd-2"].units["etcd"].restarts += 1

    cluster.world.later(120.0, lambda: restarts(cluster.world))
    result = await run_plan(cluster, plan)
    assert result.outcome == "failed"
    assert "etcd on etcd-2 has crashed and restarted" in result.why
    assert "pawl rollback" in result.why
    fenced = report.build(plan, cluster.journal.events(RUN), None)
    assert any(
        "A rollback is available: etcd members are rolled back to 3.5.33" in n for n in fenced.notes
    )


@virtual
async def test_manual_version_change_during_a_run_is_detected() -> None:
    cluster = fast_cluster()
    plan = build_plan(cluster, ETCD)

    def downgrade_manually(world: World) -> None:
        host = world.hosts["etcd-3"]
        host.install("etcd", "3.5.32")
        world.stop(host, "etcd")
        world.start(host, "etcd")
        host.units["etcd"].version = "3.5.32"

    cluster.world.on("after", "start", "etcd-2/etcd", downgrade_manually)
    cluster.world.excused.add("etcd-3")
    result = await run_plan(cluster, plan)
    assert result.outcome in ("paused", "failed")
    assert "etcd on etcd-3 runs 3.5.32" in result.why


@virtual
async def test_step_failure_is_recorded_in_the_journal() -> None:
    cluster = fast_cluster()
    cluster.world.crashing.add(("etcd", "3.6.14"))
    await run_plan(cluster, build_plan(cluster, ETCD))
    failed = [e for e in cluster.journal.events(RUN) if isinstance(e, StepFailed)]
    done = {e.step for e in cluster.journal.events(RUN) if isinstance(e, StepDone)}
    assert [e.step for e in failed] == ["etcd/3.6.14/upgrade/etcd-2"]
    assert "etcd/3.6.14/upgrade/etcd-2" not in done
