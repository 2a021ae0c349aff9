"""An upgrade and its rollback have the same kinds of step, in every layout."""

from collections import defaultdict
from collections.abc import Callable
from functools import cache
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import BackupEtcd
from pawl.core.model.plan import Origin, Plan, Step, Target
from pawl.core.model.settings.policy import LimitConfig, PolicyConfig
from pawl.core.model.waivers import Waiver
from pawl.core.planning import hops, planner
from pawl.core.planning.rollback.records import records_of
from pawl.core.planning.rollback.target import RollbackRequest, choose_target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual

LAYOUTS: dict[str, dict[str, Any]] = {
    "systemd": {},
    "stacked systemd": {"stacked": True},
    "kubeadm": {"kubeadm": True},
    "one control plane": {"kubeadm": True, "control_planes": 1, "etcd": 1},
    "worker group": {"groups": ["worker"]},
    "machine groups": {"groups": ["etcd", "control-plane", "worker"]},
}
TARGETS = {
    "minor": Target(kubernetes="1.37.0", etcd="3.6.14"),
    "canary": Target(kubernetes="1.37.0", two_step=False),
    "patch": Target(kubernetes="1.36.1"),
    "etcd": Target(etcd="3.6.14"),
    "containerd": Target(containerd="2.2.0"),
}
CASES = [
    (layout, target)
    for layout in LAYOUTS
    for target in TARGETS
    if target != "containerd" or "groups" not in LAYOUTS[layout]
]
POLICY = PolicyConfig(limits=LimitConfig(max_unavailable=3, max_surge=3))
WAIVER = Waiver(
    code="PAWL-G008", subject="control plane", owner="ana", reason="tested", expires="2099-01-01"
)


@cache
def directions(layout: str, target: str) -> tuple[Plan, Plan]:
    """Return an upgrade plan, and the rollback plan for the state that its steps produce."""

    async def make() -> tuple[Plan, Plan]:
        shape = dict(LAYOUTS[layout])
        groups = shape.pop("groups", ())
        runtime = "1.7.28" if target == "containerd" else ""
        cluster = SimCluster(workers=5, workloads=False, policy=POLICY, containerd=runtime, **shape)
        for role in groups:
            cluster.add_group(role)
        state = cluster.state()
        up = planner.plan(state, TARGETS[target], cluster.config, waivers=[WAIVER])
        for step in up.steps:
            state = step.action.after(state)
        # The projected machines have no IDs, which real ones have by the time of a rollback.
        named = [
            replace(g, machines=tuple(replace(m, id=m.id or m.name) for m in g.machines))
            for g in state.groups
        ]
        state = replace(state, groups=tuple(named))
        back, _ = choose_target(RollbackRequest(run="up"), records_of(up, "up")[::-1], state, {})
        down = planner.plan_rollback(state, back, cluster.config, Origin(run="up"))
        assert down is not None
        return up, down

    return run_virtual(make())


def by_kind(plan: Plan, describe: Callable[[Step], object]) -> dict[tuple[str, str], set[object]]:
    found = defaultdict(set)
    for step in plan.steps:
        # The same kind of step has a greater impact on the control plane than on a worker.
        has_static_pods = bool(getattr(step.action, "restarts", ()))
        role = getattr(step.action, "role", "control-plane" if has_static_pods else "")
        found[step.action.kind, role].add(describe(step))
    return found


def concurrency(plan: Plan) -> dict[tuple[str, str], object]:
    """Return the highest limit of each kind of step, because a canary always runs alone."""
    limits = by_kind(plan, lambda step: step.slot.limit if step.slot else 1)
    # Staging has a limit of its own, and a rollback stages in the slot of the node's change.
    return {kind: max(found, key=str) for kind, found in limits.items() if "stage" not in kind[0]}


@pytest.mark.parametrize(("layout", "target"), CASES)
def test_both_directions_have_the_same_user_impact(layout: str, target: str) -> None:
    up, down = (by_kind(plan, lambda s: s.disruption) for plan in directions(layout, target))
    shared = up.keys() & down.keys()
    assert any(up[kind] != {"none"} for kind in shared)
    assert {kind: up[kind] for kind in shared} == {kind: down[kind] for kind in shared}


@pytest.mark.parametrize(("layout", "target"), CASES)
def test_both_directions_have_the_same_concurrency(layout: str, target: str) -> None:
    up, down = map(concurrency, directions(layout, target))
    shared = up.keys() & down.keys()
    assert {kind: up[kind] for kind in shared} == {kind: down[kind] for kind in shared}


@pytest.mark.parametrize(
    ("layout", "target", "kind"),
    [("systemd", "minor", "upgrade-kube-proxy"), ("kubeadm", "containerd", "maintain-node")],
)
def test_rollback_uses_max_unavailable(layout: str, target: str, kind: str) -> None:
    assert concurrency(directions(layout, target)[1])[kind, ""] == 3


@pytest.mark.parametrize(("layout", "target"), CASES)
def test_hops_are_found_with_scrambled_step_ids(layout: str, target: str) -> None:
    """The real IDs name each hop, so they are the expected result."""
    plan, _ = directions(layout, target)
    steps = tuple(replace(step, id=str(index)) for index, step in enumerate(plan.steps))
    scrambled = replace(plan, steps=steps)
    canaries = {}
    for index, step in enumerate(plan.steps):
        if not (isinstance(step.action, BackupEtcd) or step.is_finalization):
            continue
        phase, release, name = step.id.split("/")
        start = next(i for i, s in enumerate(plan.steps) if s.id.startswith(f"{phase}/{release}/"))
        hop = hops.hop_of(scrambled, str(index))
        assert changes(hop.steps) == changes(steps[start:])
        # Members that restart with their API servers have no steps in etcd's phase.
        assert hop.release == release or not any(
            hops.release_of(s) for s in steps if s.phase == phase
        )
        if name == "backup-before-canary":
            canaries[release] = str(index)
    assert hops.canary_snapshots(scrambled) == canaries


def changes(steps: Any) -> list[Step]:
    return [step for step in steps if hops.release_of(step)]


@pytest.mark.parametrize(("layout", "target"), CASES)
def test_step_has_the_phase_that_its_id_shows(layout: str, target: str) -> None:
    """A builder that omits `phase` would inherit that of the previous step."""
    for plan in directions(layout, target):
        for step in plan.steps:
            shown = step.id.removeprefix("rollback/").partition("/")[0]
            is_shared_restart = step.action.kind == "converge-etcd"
            if shown in ("etcd", "control-plane", "nodes", "add-ons") and not is_shared_restart:
                assert step.phase == shown, step.id
