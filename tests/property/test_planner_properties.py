"""Property tests: every prefix of every plan is safe, and a crash at any step is recoverable."""

import os
from typing import Literal

import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from pawl.core.decision.decide import Done, Halt, Start, Wait, decide
from pawl.core.model.actions import (
    AnyAction,
    BackupEtcd,
    Finalization,
)
from pawl.core.model.errors import Refused
from pawl.core.model.events import (
    AnyEvent,
    Approved,
    Paused,
    Resumed,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
)
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target, decode, encode
from pawl.core.model.replay import fold
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.model.version import Minor, Version
from pawl.core.planning.planner import plan
from pawl.core.rules import invariants
from pawl.core.rules.canary import canary_host
from support.cluster_states import cluster, config
from support.groups import ALL_ROLES, SKEW_WAIVER, in_groups

EXAMPLES = int(os.environ.get("PAWL_EXAMPLES", "15"))
"""Kept low so that the fast suite stays fast. Set PAWL_EXAMPLES=500 for a thorough search."""
BOUNDED = settings(
    max_examples=EXAMPLES,
    deadline=None,
    derandomize=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
)
RELEASES = {f"1.{m}": f"1.{m}.2" for m in range(28, 42)}
STRATEGIES = st.sampled_from(["in-place", "replace"])
POLICY = PolicyConfig(limits=LimitConfig(min_api_servers=1, max_unavailable=2, max_surge=2))


@st.composite
def cases(draw: st.DrawFn) -> tuple[ClusterState, Target, Config]:
    """Generate a healthy cluster, a target up to four minors ahead, and a matching
    configuration."""
    first = draw(st.integers(min_value=29, max_value=37))
    minors = draw(st.integers(min_value=0, max_value=4))
    cp_strategy = draw(STRATEGIES)
    two_step = draw(st.booleans())
    only = draw(st.sampled_from([(), (), (), ("etcd",), ("control-plane",), ("nodes",)]))
    behind = draw(st.integers(min_value=0, max_value=2))
    if only == ("nodes",):
        minors = 0
    elif only == ("control-plane",):
        minors = min(minors, 3 - behind)
    sizes = {
        "members": draw(st.sampled_from([1, 3, 4, 5, 6, 7])),
        "control_planes": draw(st.integers(min_value=1, max_value=5)),
        "workers": draw(st.one_of(st.integers(1, 5), st.integers(1, 5), st.integers(1, 50))),
    }
    etcd_strategy = draw(STRATEGIES)
    stacked = "replace" not in (cp_strategy, etcd_strategy) and draw(st.booleans())
    if stacked and sizes["control_planes"] == 2:
        sizes["control_planes"] = 3
    state = cluster(
        **sizes,
        kubernetes=f"1.{first}.1",
        kubelet=f"1.{first - behind}.1",
        etcd=draw(st.sampled_from(["3.4.45", "3.5.30", "3.5.33", "3.6.14"])),
        stacked=stacked,
        control_plane_nodes=draw(st.booleans()),
    )
    running = state.members[0].version or ""
    etcd_targets = [v for v in ("3.5.33", "3.6.14", "3.7.1") if v > running]
    if running == "3.6.14" and etcd_strategy == "in-place":
        etcd_targets.append("3.5.33")
    target = Target(
        kubernetes=f"1.{first + minors}.2",
        etcd=draw(st.sampled_from(["", *etcd_targets])),
        two_step=two_step,
        only=only,
    )
    methods = zip(ALL_ROLES, (etcd_strategy, cp_strategy, draw(STRATEGIES)), strict=True)
    state = in_groups(state, *(role for role, method in methods if method == "replace"))
    return state, target, config(state, policy=POLICY)


def plan_or_discard(state: ClusterState, target: Target, conf: Config) -> Plan:
    try:
        return plan(state, target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,))
    except Refused:
        assume(False)
        raise


def summarize(state: ClusterState) -> object:
    """Return the fields that define a plan's result: the components, their versions and health."""
    return (
        sorted(
            (m.host, m.member_id, m.version, m.cluster_version, m.healthy) for m in state.members
        ),
        sorted((a.host, a.version, a.emulation_version, a.ready) for a in state.api_servers),
        sorted((c.component, c.host, c.version, c.healthy) for c in state.controllers),
        sorted((n.name, n.kubelet, n.kube_proxy, n.ready, n.unschedulable) for n in state.nodes),
        sorted((b.host, b.admin) for b in state.balancer),
        sorted(m.name for g in state.groups for m in g.machines),
    )


@BOUNDED
@given(cases())
def test_snapshot_immediately_precedes_every_point_of_no_return(
    case: tuple[ClusterState, Target, Config],
) -> None:
    the_plan = plan_or_discard(*case)
    kinds = [type(s.action) for s in the_plan.steps]
    for i, step in enumerate(the_plan.steps):
        if kinds[i] is Finalization:
            assert kinds[i - 1] is BackupEtcd, step.id
            assert step.after == (the_plan.steps[i - 1].id,)
        if step.rollback.name == "snapshot":
            assert BackupEtcd in kinds[:i], step.id


@st.composite
def half_upgraded(draw: st.DrawFn) -> ClusterState:
    """Generate a cluster that an operator has partially upgraded by hand to arbitrary releases."""
    state = cluster(kubernetes="1.36.1", etcd="3.5.33")
    etcd = st.sampled_from(["3.5.33", "3.6.12", "3.6.14", "3.6.15"])
    kubernetes = st.sampled_from(["1.36.1", "1.36.4", "1.37.0", "1.37.2", "1.37.4"])
    members = [draw(etcd) for _ in state.members]
    full = f"{min(members)[:3]}.0"
    for m, runs in zip(state.members, members, strict=True):
        storage_version = full if runs > "3.6" else None
        state = edits.member(
            state, m.host, version=runs, cluster_version=full, storage_version=storage_version
        )
    for a in state.api_servers:
        runs = draw(kubernetes)
        state = edits.api_server(state, a.host, version=runs, emulation_version=runs[:4])
    for n in state.nodes:
        runs = draw(kubernetes)
        state = edits.node(state, n.name, kubelet=runs, kube_proxy=runs)
    return state


@BOUNDED
@given(half_upgraded(), STRATEGIES)
def test_partially_upgraded_cluster_is_fully_upgraded_or_rejected(
    state: ClusterState, strategy: Literal["in-place", "replace"]
) -> None:
    """Every component reaches the target, and no point of no return skips its approval."""
    target = Target(kubernetes="1.37.2", etcd="3.6.14")
    state = in_groups(state, "worker") if strategy == "replace" else state
    the_plan = plan_or_discard(state, target, config(state, policy=POLICY))
    end = apply_steps(state, the_plan)
    assert all(Version.parse(m.version or "") == Version(3, 6, 14) for m in end.members)
    runs = [a.version for a in end.api_servers] + [c.version for c in end.controllers]
    runs += [v for n in end.nodes for v in (n.kubelet, n.kube_proxy)]
    assert all(Version.parse(v or "") == Version(1, 37, 2) for v in runs), runs
    gates = {s.action.approval for s in the_plan.steps if isinstance(s.action, Finalization)}
    crossed = {"etcd-last-member": any(m.version == "3.5.33" for m in state.members)}
    crossed["control-plane-finalize"] = all(
        (a.version or "").startswith("1.36") for a in state.api_servers
    )
    if canary_host(state, Minor(1, 37)) and len(state.api_servers) > 1:
        crossed["control-plane-finalize"] = True
    assert gates == {name for name, is_crossed in crossed.items() if is_crossed}


def apply_steps(state: ClusterState, the_plan: Plan, steps: int | None = None) -> ClusterState:
    for step in the_plan.steps[:steps]:
        state = step.action.after(state)
    return state


@given(case=cases())
@BOUNDED
def test_every_prefix_keeps_quorum_and_skew(case: tuple[ClusterState, Target, Config]) -> None:
    state, target, conf = case
    for step in plan_or_discard(state, target, conf).steps:
        assert invariants.violations(step.action.during(state)) == (), step.id
        state = step.action.after(state)
        assert invariants.violations(state) == (), step.id


@given(case=cases(), data=st.data())
@BOUNDED
def test_replanning_after_a_crash_at_any_step_reaches_the_same_state(
    case: tuple[ClusterState, Target, Config], data: st.DataObject
) -> None:
    state, target, conf = case
    full = plan_or_discard(state, target, conf)
    end = summarize(apply_steps(state, full))
    crash_index = data.draw(st.integers(min_value=0, max_value=len(full.steps) - 1))
    crashed = apply_steps(state, full, crash_index)
    if data.draw(st.booleans()):
        crashed = full.steps[crash_index].action.during(crashed)
    remaining = plan(crashed, target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,))
    ids = [s.id for s in full.steps]
    # Once an API server serves the new version, the nodes' staging moves to their own phase.
    early = {i.replace("control-plane/", "nodes/", 1) for i in ids if "/stage/" in i}
    assert {s.id for s in remaining.steps} <= {*ids, *early}
    hit = ids[crash_index].rsplit("/", 1)[-1]  # an earlier step may restart the stopped component
    finished = {
        i
        for i in ids[:crash_index]
        if ("/upgrade/" in i or "/replace/" in i or "/finalize/" in i) and not i.endswith(f"/{hit}")
    }
    assert not finished & {s.id for s in remaining.steps}
    assert summarize(apply_steps(crashed, remaining)) == end
    assert [
        s.id
        for s in plan(
            apply_steps(crashed, remaining), target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,)
        ).steps
    ] == ["verify"]


@given(case=cases())
@BOUNDED
def test_plan_is_deterministic_and_survives_encoding(
    case: tuple[ClusterState, Target, Config],
) -> None:
    state, target, conf = case
    original = plan_or_discard(state, target, conf)
    shuffled = replace(
        state,
        hosts=state.hosts[::-1],
        members=state.members[::-1],
        api_servers=state.api_servers[::-1],
        nodes=state.nodes[::-1],
        controllers=state.controllers[::-1],
    )
    assert (
        plan(shuffled, target, conf, releases=RELEASES, waivers=(SKEW_WAIVER,)).digest
        == original.digest
    )
    assert decode(encode(original)) == original


@given(case=cases())
@BOUNDED
def test_steps_depend_only_on_earlier_steps(case: tuple[ClusterState, Target, Config]) -> None:
    seen: set[str] = set()
    for step in plan_or_discard(*case).steps:
        assert set(step.after) <= seen, step.id
        assert step.id not in seen
        assert step.why
        seen.add(step.id)


def _kinds(action: AnyAction) -> str:
    return type(action).__name__


@given(case=cases(), data=st.data())
@settings(BOUNDED, max_examples=max(10, EXAMPLES // 2))
def test_run_loop_terminates_despite_crashes_and_failures(
    case: tuple[ClusterState, Target, Config], data: st.DataObject
) -> None:
    """Repeat decide, execute and journal until Done, with crashes and isolated step failures."""
    state, target, conf = case
    the_plan = plan_or_discard(state, target, conf)
    policy = conf.policy
    now = state.taken_at
    names = ("plan", *dict.fromkeys(s.approval for s in the_plan.steps if s.approval))
    events: list[AnyEvent] = [
        Approved(at=now, run="r", digest=the_plan.digest, name=n, by="t") for n in names
    ]
    fault_ticks = data.draw(st.lists(st.integers(0, 2 * len(the_plan.steps)), max_size=4))
    for tick in range(4 * len(the_plan.steps) + 20):
        now += 10
        decision = decide(the_plan, fold(events), state, now, policy)
        if isinstance(decision, Done):
            break
        assert isinstance(decision, Start), decision
        step = decision.step
        events.append(StepStarted(at=now, run="r", step=step.id, attempt=1))
        if tick in fault_ticks:
            state = step.action.during(state)
            events.append(
                StepFailed(at=now, run="r", step=step.id, why="an accident.")
                if tick % 2
                else RunStarted(at=now, run="r", plan=the_plan.digest, operator="t", resumed=True)
            )
            continue
        worst = step.action.during(state)
        assert invariants.violations(worst) == (), step.id
        state = step.action.after(state)
        events.append(StepDone(at=now, run="r", step=step.id))
    else:
        pytest.fail("the run never ended")
    assert summarize(state) == summarize(apply_steps(case[0], the_plan))


@given(case=cases(), data=st.data())
@BOUNDED
def test_decide_returns_a_decision_for_any_input(
    case: tuple[ClusterState, Target, Config], data: st.DataObject
) -> None:
    """Any combination of journal history and cluster state yields a decision with a reason."""
    state, target, conf = case
    the_plan = plan_or_discard(state, target, conf)
    ids = [s.id for s in the_plan.steps] + ["no-such-step"]
    some_id = st.sampled_from(ids)
    times = st.floats(min_value=0, max_value=2_000_000_000)
    event = st.one_of(
        st.builds(StepStarted, at=times, run=st.just("r"), step=some_id, attempt=st.just(1)),
        st.builds(StepDone, at=times, run=st.just("r"), step=some_id),
        st.builds(StepFailed, at=times, run=st.just("r"), step=some_id, why=st.just("no.")),
        st.builds(Paused, at=times, run=st.just("r"), why=st.just("tea."), by=st.just("me")),
        st.builds(Resumed, at=times, run=st.just("r"), by=st.just("me")),
        st.builds(
            Approved,
            at=times,
            run=st.just("r"),
            digest=st.just(the_plan.digest),
            name=st.sampled_from(["plan", "etcd-last-member"]),
            by=st.just("me"),
        ),
    )
    view = fold(data.draw(st.lists(event, max_size=12)))
    crash_index = data.draw(st.integers(0, len(the_plan.steps) - 1))
    seen = apply_steps(state, the_plan, crash_index)
    for _ in range(data.draw(st.integers(0, 2))):
        step = data.draw(st.sampled_from(the_plan.steps))
        seen = step.action.during(seen)
    decision = decide(the_plan, view, seen, data.draw(times), conf.policy)
    assert isinstance(decision, Start | Wait | Halt | Done)
    assert decision.why
