"""Tests of stacked etcd members that are upgraded while their API servers are stopped."""

from collections import Counter
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect, NoHook
from pawl.core.engine.runner import StopRequest
from pawl.core.model.actions.control_plane_node import included_members
from pawl.core.model.facts import edits
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning import overview, planner
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules.default_etcd import MINIMUM
from pawl.core.rules.drift import detect_drift
from pawl.core.scheduling import predict
from pawl.simulator.cluster import SimCluster
from pawl.simulator.journal import MemoryJournal
from support.sampling import full, strided
from support.sim import harness
from support.sim.errors import POLICY, healthy_effects, leftovers, with_remote_kubelets
from support.sim.faults import CrashAfterEffect
from support.sim.harness import (
    FULL_UPGRADE,
    Crash,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import (
    crash_upgrade,
    follow_rollback,
    offered_rollbacks,
    planned_rollback,
    roll_back,
    running_components,
)

BASE = "control-plane/1.37.0"
STOCK, OLD, NEW = "3.5.21", "3.5.33", "3.6.14"
"""etcd as kubeadm installs it, the patch release that the next minor version needs, and that."""
SCHEDULER = "kube-scheduler"
RELEASES = {"1.35": "1.35.0", "1.36": "1.36.0", "3.5": OLD, "3.6": NEW}
build_plan = partial(harness.build_plan, releases=RELEASES)


def kubeadm(*, local_kubelets: bool = True, **shape: Any) -> SimCluster:
    """Return a cluster whose etcd leader, and so its last member, is cp-1."""
    defaults = {"policy": POLICY, "elections": None, "workers": 1, "workloads": False}
    cluster = SimCluster(kubeadm=True, **(defaults | shape))
    cluster.world.etcd.lead("cp-1")
    cluster.world.etcd.leader_changes = 0
    return cluster if local_kubelets else with_remote_kubelets(cluster)


class KillAfter(NoHook):
    def __init__(self, effect: Effect) -> None:
        self._effect = effect

    async def after(self, effect: Effect) -> None:
        if effect == self._effect:
            raise Crash


def shared_hosts(plan: Plan) -> list[str]:
    return [s.action.host for s in plan.steps if s.action.kind == "upgrade-api-server-and-etcd"]


async def complete(cluster: SimCluster, plan: Plan) -> None:
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert (versions(cluster)["etcd"], versions(cluster)["emulates"]) == ({NEW}, {"1.37"})


def stops_of(cluster: SimCluster, component: str) -> list[int]:
    stops = Counter(c.target for c in cluster.world.changes if c.verb == "stop")
    return [stops[f"cp-{n}/{component}"] for n in (1, 2, 3)]


def members(cluster: SimCluster) -> list[str | None]:
    return [m.version for m in cluster.state().members]


def assert_patch_precedes_minor(cluster: SimCluster) -> None:
    """Assert etcd's rule: no member starts the new minor version until all have run the patch."""
    selected, patched = {}, set()
    for change in cluster.world.changes:
        subject, _, version = change.target.partition(" to ")
        if change.verb == "switch":
            selected[subject] = version
        elif change.verb == "start" and selected.get(subject) == OLD:
            patched.add(subject)
        elif change.verb == "start" and selected.get(subject) == NEW:
            assert len(patched) == len(cluster.world.etcd.members), subject
    assert patched


@pytest.mark.parametrize(
    ("shape", "options", "restarts"),
    [
        ({"etcd_version": OLD}, {}, 2),
        ({"etcd_version": STOCK}, {}, 2),
        full({"etcd_version": "3.6.8"}, {"etcd": "3.7.0"}, 2),
        full({"etcd_version": STOCK, "etcd": 5, "control_planes": 5}, {}, 2),
        full({"etcd_version": STOCK}, {"only": ("etcd", "control-plane")}, 2),
        full({"etcd_version": STOCK}, {"etcd": OLD}, 2),
        ({"etcd_version": STOCK}, {"etcd": OLD, "kubernetes": "1.36.1"}, 1),
        full({"etcd_version": STOCK, "local_kubelets": False}, {}, 3),
        full({"etcd_version": STOCK, "local_kubelets": False}, {"etcd": OLD}, 3),
        full({"etcd_version": STOCK}, {"etcd": OLD, "two_step": False}, 2),
        full({"etcd_version": STOCK, "kubernetes": "1.35.0"}, {}, 4),
    ],
)
@virtual
async def test_etcd_adds_no_api_server_restart(
    shape: dict[str, Any], options: dict[str, Any], restarts: int
) -> None:
    cluster, target = kubeadm(**shape), replace(FULL_UPGRADE, **options)
    without_etcd = build_plan(kubeadm(**shape | {"etcd_version": NEW}), replace(target, etcd=""))
    plan = build_plan(cluster, target)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["etcd"] == {target.etcd}
    assert stops_of(cluster, "kube-apiserver") == [restarts] * 3
    assert plan.restarts["kube-apiserver"] == without_etcd.restarts["kube-apiserver"]
    assert plan.restarts["etcd"] >= max(stops_of(cluster, "etcd"))
    assert cluster.world.etcd.leader_changes <= plan.restarts["etcd"] + 1  # one before the soak


@virtual
async def test_last_patched_member_leads_with_the_new_minor_version_during_the_soak() -> None:
    cluster = kubeadm(etcd_version=STOCK)
    plan = await crash_upgrade(
        cluster, FULL_UPGRADE, f"{BASE}/backup", "snapshot", releases=RELEASES
    )
    assert (members(cluster), cluster.world.etcd.leader) == ([NEW, OLD, OLD], "cp-1")
    assert f"restarts with {OLD} and then with {NEW}" in plan.step(f"{BASE}/upgrade/cp-1").why
    assert f"cp-2, cp-3 will get {NEW} only after" in plan.step(f"{BASE}/soak").why
    await complete(cluster, plan)
    assert_patch_precedes_minor(cluster)


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        full(("etcd@cp-1", OLD), [STOCK, OLD, OLD]),
        (("etcd@cp-1", NEW), [OLD, OLD, OLD]),
        full(("kube-apiserver@cp-1", "1.37.0"), [NEW, OLD, OLD]),
        full(("etcd@cp-3", NEW), [NEW, OLD, OLD]),
        full(("kube-scheduler@cp-3", "1.37.0"), [NEW, OLD, OLD]),
        full(("etcd@cp-2", NEW), [NEW, OLD, NEW]),
    ],
)
@virtual
async def test_failed_start_after_a_patch_release_leaves_the_host_in_service(
    broken: tuple[str, str], expected: list[str]
) -> None:
    cluster = kubeadm(etcd_version=STOCK)
    before, plan = running_components(cluster.state()), build_plan(cluster, FULL_UPGRADE)
    cluster.world.crashing.add(broken)
    result = await run_plan(cluster, plan)
    assert "Rolled back: " in result.why
    assert (result.outcome, leftovers(cluster), cluster.world.violations) == ("failed", set(), [])
    assert members(cluster) == expected
    await cluster.world.clock.sleep(90.0)
    await roll_back(reverted := cluster.copy())
    assert running_components(reverted.state()) == before
    cluster.world.crashing.clear()
    resume(cluster)
    await complete(cluster, plan)
    assert_patch_precedes_minor(cluster)


@strided(6)
@pytest.mark.parametrize("recovery", ["resume", full("watchdog"), "new plan", full("rollback")])
@virtual
async def test_kill_at_any_effect_of_the_double_restart(recovery: str, stride: int) -> None:
    cluster = kubeadm(etcd_version=STOCK)
    before, plan = running_components(cluster.state()), build_plan(cluster, FULL_UPGRADE)
    cases = [c async for c in healthy_effects(cluster, plan) if c[1].step == f"{BASE}/upgrade/cp-1"]
    assert len(cases) > stride
    for start, effect in cases[::-stride]:
        cluster = start.restore()
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=KillAfter(effect))
        await cluster.world.clock.sleep(0.0 if recovery == "resume" else 600.0)
        if recovery == "rollback":
            await roll_back(cluster)
            assert running_components(cluster.state()) == before, effect
            continue
        remaining = plan
        if recovery == "new plan":
            cluster.journal, remaining = MemoryJournal(), build_plan(cluster, FULL_UPGRADE)
            gates = [s.id for s in remaining.steps if s.action.kind == "point-of-no-return"]
            assert gates == [f"{BASE}/point-of-no-return"], effect
        await complete(cluster, remaining)
        assert_patch_precedes_minor(cluster)


@virtual
async def test_new_plan_before_the_soak_does_not_deny_a_rollback() -> None:
    cluster = kubeadm(etcd_version=STOCK)
    await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/backup", "snapshot", releases=RELEASES)
    cluster.world.etcd.lead("cp-2")
    plan = build_plan(cluster, FULL_UPGRADE)
    assert plan.step(f"{BASE}/move-leader/cp-2").rollback.name == "none"
    assert dict(overview.key_facts(plan))["Rollback"] == "control plane: downgrade"


@virtual
async def test_new_plan_after_the_first_finalization_soaks_before_the_last_member() -> None:
    """The cluster does not show whether an approval covered etcd."""
    cluster = kubeadm(etcd_version=STOCK)
    await crash_upgrade(
        cluster, FULL_UPGRADE, f"{BASE}/finalize/cp-3", "uncordon", releases=RELEASES
    )
    cluster.journal, plan = MemoryJournal(), build_plan(cluster, FULL_UPGRADE)
    ids = [s.id for s in plan.steps]
    assert ids.index(f"etcd/{NEW}/point-of-no-return") < ids.index(f"etcd/{NEW}/upgrade/cp-2")
    await complete(cluster, plan)


@virtual
async def test_several_hops_install_the_patch_first_and_the_minor_version_last() -> None:
    plan = build_plan(kubeadm(etcd_version=STOCK, kubernetes="1.34.0"), FULL_UPGRADE)
    changes = [(s, m.target) for s in plan.steps for m in included_members(s.action)]
    assert [(s.action.target, etcd) for s, etcd in changes] == [
        *[("1.35.0", OLD)] * 3,
        *[("1.37.0", NEW)] * 3,
    ]
    assert changes[3][0].after == (f"{BASE}/backup",)


@pytest.mark.parametrize("is_local", [True, False])
@virtual
async def test_only_controllers_with_a_local_server_share_its_finalization(is_local: bool) -> None:
    cluster = kubeadm(local_kubelets=False)
    if not is_local:
        urls = cluster.world.hosts["cp-2"].api_server_urls
        urls[SCHEDULER] = urls["kubelet"]
    plan = build_plan(cluster, FULL_UPGRADE)
    separate = [s.id for s in plan.steps if s.action.kind == "upgrade-controller"]
    assert separate == ([] if is_local else [f"{BASE}/{SCHEDULER}/cp-2"])


@pytest.mark.parametrize("broken", [full([SCHEDULER]), [SCHEDULER, "kube-controller-manager"]])
@virtual
async def test_failed_controller_is_rolled_back_without_its_api_server(broken: list[str]) -> None:
    cluster = kubeadm(local_kubelets=False)
    before, plan = running_components(cluster.state()), build_plan(cluster, FULL_UPGRADE)
    cluster.world.crashing.update((f"{name}@cp-1", "1.37.0") for name in broken)
    result = await run_plan(cluster, plan)
    assert "Rolled back: " in result.why
    assert (result.outcome, leftovers(cluster), cluster.world.violations) == ("failed", set(), [])
    old = [
        c.component
        for c in cluster.state().controllers
        if c.version == "1.36.0" and c.host == "cp-1"
    ]
    assert (sorted(old), versions(cluster)["emulates"]) == (sorted(broken), {"1.36", "1.37"})
    await cluster.world.clock.sleep(90.0)
    await roll_back(reverted := cluster.copy(), etcd=OLD)
    assert running_components(reverted.state()) == before
    cluster.world.crashing.clear()
    resume(cluster)
    await complete(cluster, plan)


@pytest.mark.parametrize(("etcd_soak", "seconds"), [(900.0, 900.0), (10.0, 300.0)])
@virtual
async def test_one_soak_and_approval_precede_the_last_member(
    etcd_soak: float, seconds: float
) -> None:
    policy = PolicyConfig(soak=SoakConfig(etcd=etcd_soak, control_plane=600.0))
    plan = build_plan(kubeadm(policy=policy), FULL_UPGRADE)
    ids = [s.id.removeprefix(f"{BASE}/") for s in plan.steps if s.id.startswith(BASE)]
    assert [i for i in ids if not i.startswith("stage/")][:10] == [
        *("upgrade/cp-2", "upgrade/cp-3", "upgrade/cp-1", "move-leader/cp-1", "soak"),
        *("backup-before-control-plane-finalize", "point-of-no-return"),
        *("kubeadm-config", "finalize/cp-1", "converge-etcd"),
    ]
    assert shared_hosts(plan) == ["cp-2", "cp-3"]
    assert [s.approval for s in plan.steps if s.approval] == ["control-plane-finalize"]
    assert plan.step(f"{BASE}/soak").action.fixed_seconds == seconds


@pytest.mark.parametrize(
    ("shape", "target"),
    [
        ({}, replace(FULL_UPGRADE, only=("etcd",))),
        ({}, replace(FULL_UPGRADE, two_step=False)),
        ({}, replace(FULL_UPGRADE, kubernetes="1.36.1")),
        ({"etcd": 1, "control_planes": 1}, FULL_UPGRADE),
        ({"policy": PolicyConfig(approvals=("etcd-last-member",))}, FULL_UPGRADE),
    ],
)
@virtual
async def test_other_plans_upgrade_etcd_separately(shape: dict[str, Any], target: Target) -> None:
    plan = build_plan(kubeadm(**shape), target)
    assert f"etcd/{NEW}/point-of-no-return" in {s.id for s in plan.steps}
    assert shared_hosts(plan) == []


@virtual
async def test_etcd_is_upgraded_first_if_the_new_api_server_requires_it() -> None:
    cluster, data = kubeadm(), ReleaseData()
    rows = (replace(r, value="3.6.0") if r.requirement == MINIMUM else r for r in data.requirements)
    data.requirements = tuple(rows)
    plan = planner.plan(cluster.state(), FULL_UPGRADE, cluster.config, release_data=data)
    assert shared_hosts(plan) == []


@pytest.mark.parametrize("host", ["cp-1", "cp-2"])
@virtual
async def test_external_change_of_a_member_is_drift(host: str) -> None:
    cluster = kubeadm()
    plan = build_plan(cluster, FULL_UPGRADE)
    changed = edits.member(cluster.state(), host, version="3.5.24")
    assert f"etcd on {host} runs 3.5.24" in str(detect_drift(plan, plan.steps, changed))


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        (("etcd@cp-3", NEW), [OLD, NEW, OLD]),
        (("kube-apiserver@cp-3", "1.37.0"), [OLD, NEW, NEW]),
        (("etcd@cp-1", NEW), [OLD, NEW, NEW]),
        (("kube-scheduler@cp-1", "1.37.0"), [NEW, NEW, NEW]),  # after the cluster version rose
    ],
)
@virtual
async def test_failed_start_leaves_the_host_in_service(
    broken: tuple[str, str], expected: list[str]
) -> None:
    cluster = kubeadm()
    before, plan = running_components(cluster.state()), build_plan(cluster, FULL_UPGRADE)
    cluster.world.crashing.add(broken)
    result = await run_plan(cluster, plan)
    assert "Rolled back: " in result.why
    assert (result.outcome, leftovers(cluster), cluster.world.violations) == ("failed", set(), [])
    assert members(cluster) == expected
    await cluster.world.clock.sleep(90.0)
    await roll_back(reverted := cluster.copy(), etcd=OLD)
    assert running_components(reverted.state()) == before
    cluster.world.crashing.clear()
    resume(cluster)
    await complete(cluster, plan)


@pytest.mark.parametrize("host", ["cp-1", "cp-2"])
@pytest.mark.parametrize("etcd", [OLD, STOCK])
@virtual
async def test_member_with_v2_data_does_not_get_the_new_minor_version(host: str, etcd: str) -> None:
    cluster = kubeadm(etcd_version=etcd)
    plan = build_plan(cluster, FULL_UPGRADE)

    def write_v2_key(_: object) -> None:
        cluster.world.hosts[host].has_v2_requests = True

    cluster.world.on("after", "stage", "cp-2/kube-apiserver 1.37.0", write_v2_key)
    assert "PAWL-E040" in (await run_plan(cluster, plan)).why
    stops = [c for c in cluster.world.changes if (c.verb, c.target) == ("stop", f"{host}/etcd")]
    assert (len(stops), leftovers(cluster)) == (0 if etcd == OLD else 1, set())


@pytest.mark.parametrize("host", ["cp-1", "cp-3"])
@pytest.mark.parametrize(("effect", "suffix"), [("switch", f" to {NEW}"), ("start", "")])
@virtual
async def test_run_resumes_or_rolls_back_after_the_watchdog(
    host: str, effect: str, suffix: str
) -> None:
    cluster = kubeadm()
    before, plan = running_components(cluster.state()), build_plan(cluster, FULL_UPGRADE)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect(effect, f"{host}/etcd{suffix}"))
    await cluster.world.clock.sleep(600.0)
    assert all(a.ready for a in cluster.state().api_servers)
    await roll_back(reverted := cluster.copy(), etcd=OLD)
    assert running_components(reverted.state()) == before
    await complete(cluster, plan)


@virtual
async def test_stop_request_after_the_patch_release_prevents_the_minor_version() -> None:
    cluster, stop = kubeadm(etcd_version=STOCK), StopRequest()
    plan = build_plan(cluster, FULL_UPGRADE)
    cluster.world.on("after", "stop", "cp-1/etcd", lambda _: stop.request("Ctrl-C."))
    result = await run_plan(cluster, plan, stop=stop)
    assert (result.outcome, leftovers(cluster)) == ("interrupted", set()), result.why
    assert members(cluster) == [OLD] * 3


@pytest.mark.parametrize(("host", "step"), [("cp-1", "finalize"), ("cp-3", "upgrade")])
@virtual
async def test_stop_request_does_not_revert_a_restart(host: str, step: str) -> None:
    cluster, stop = kubeadm(), StopRequest()
    plan = build_plan(cluster, FULL_UPGRADE)
    cluster.world.on("after", "stop", f"{host}/etcd", lambda _: stop.request("Ctrl-C."))
    result = await run_plan(cluster, plan, stop=stop)
    server = cluster.state().api_server(host)
    assert server is not None
    expected = ("interrupted", "1.37.0", "1.37" if step == "finalize" else "1.36")
    assert (result.outcome, server.version, server.emulation_version) == expected, result.why
    assert cluster.state().is_serving(host), result.why


@virtual
async def test_stop_request_before_the_restart_reverts_the_kubelet_package() -> None:
    cluster, stop = kubeadm(), StopRequest()
    plan = build_plan(cluster, FULL_UPGRADE)
    cluster.world.on("after", "switch", "cp-1/kubelet to 1.37.0", lambda _: stop.request("Ctrl-C."))
    result = await run_plan(cluster, plan, stop=stop)
    assert result.outcome == "interrupted", result.why
    assert "Reinstalled kubelet" in result.why
    assert leftovers(cluster) == set()


@pytest.mark.parametrize("effect", ["stop", "switch", "start", "set-flags"])
@virtual
async def test_half_completed_step_is_rolled_back(effect: str) -> None:
    cluster = kubeadm()
    before = running_components(cluster.state())
    await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/upgrade/cp-3", effect)
    await roll_back(cluster)
    assert (running_components(cluster.state()), leftovers(cluster)) == (before, set())


@pytest.mark.parametrize("broken", [("etcd", NEW), ("kube-apiserver", "1.37.0")])
@virtual
async def test_rollback_repairs_a_component_that_fails_later(broken: tuple[str, str]) -> None:
    cluster = kubeadm()
    before, world = running_components(cluster.state()), cluster.world
    await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/backup", "snapshot")
    world.crashing.add(broken)
    world.stop(world.host("cp-3"), broken[0])
    world.start(world.host("cp-3"), broken[0])
    await world.clock.sleep(60.0)
    world.violations.clear()
    await roll_back(cluster)
    assert running_components(cluster.state()) == before


@virtual
async def test_new_plan_continues_the_shared_sequence() -> None:
    cluster = kubeadm()
    await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/upgrade/cp-2", "enable-balancer")
    await cluster.world.clock.sleep(600.0)
    assert shared_hosts(build_plan(cluster, FULL_UPGRADE)) == ["cp-3"]


@virtual
async def test_default_rollback_of_a_completed_upgrade_keeps_etcd() -> None:
    cluster = kubeadm()
    await complete(cluster, build_plan(cluster, FULL_UPGRADE))
    default, *alternatives = await offered_rollbacks(cluster)
    assert OLD in {request.etcd for request in alternatives}
    await follow_rollback(cluster, default)
    assert (versions(cluster)["etcd"], versions(cluster)["kube-apiserver"]) == ({NEW}, {"1.36.0"})


@virtual
async def test_rollback_after_the_last_api_server_includes_the_upgraded_members() -> None:
    cluster = kubeadm()
    plan = await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/upgrade/cp-1", "start")
    planned = plan.step(f"{BASE}/upgrade/cp-1").rollback
    assert "etcd members return too" in planned.description
    assert (await planned_rollback(cluster.session())).target.etcd == OLD


@virtual
async def test_estimate_overlaps_restarts_only_with_the_staging_of_workers() -> None:
    times = predict.schedule(build_plan(kubeadm(), FULL_UPGRADE).steps)
    restarted = max(times[f"{BASE}/upgrade/cp-{n}"][1] for n in (1, 2, 3))
    assert times[f"{BASE}/stage/kubelet/worker-1"][0] < restarted
    assert min(times[f"{BASE}/stage/kubelet/cp-{n}"][0] for n in (1, 2, 3)) >= restarted
