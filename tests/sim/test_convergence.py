"""The convergence sweep: from any mix of versions, pawl reaches the state of an ordinary run."""

import asyncio
import json
import re

import msgspec
import pytest

from pawl.core.model.plan import Target
from pawl.core.model.version import Minor
from pawl.core.planning import planner
from pawl.core.rules import coredns, skew
from pawl.core.rules.drift import is_still_applied
from pawl.core.rules.rollback_limits import serves_newer
from support.groups import SKEW_WAIVER
from support.sampling import full, strided
from support.sim.drill import Drill
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.mixed_states import (
    LAYOUTS,
    NEW,
    NEW_ETCD,
    OLD,
    OLD_ETCD,
    ApprovalTracker,
    all_versions,
    mixed_cluster,
    uniform_cluster,
)

SAMPLE = (("stacked", 8), ("kubespray", 1), ("groups", 4))
RUNS = [
    (layout, seed) if (layout, seed) in SAMPLE else full(layout, seed)
    for layout in LAYOUTS
    for seed in range(12)
]


@strided(25)
@pytest.mark.parametrize("layout", LAYOUTS)
@virtual
async def test_plan_for_a_mixed_state_predicts_the_target(layout: str, stride: int) -> None:
    """Planning is much faster than a run, so this test covers more states."""
    expected = all_versions(uniform_cluster(layout, NEW, NEW_ETCD).state())
    for seed in range(0, 100, stride):
        cluster = mixed_cluster(layout, seed)
        state = cluster.state()
        target = Target(kubernetes=NEW, etcd=NEW_ETCD, two_step=seed % 4 != 3)
        plan = planner.plan(state, target, cluster.config, waivers=(SKEW_WAIVER,))
        assert len({step.id for step in plan.steps}) == len(plan.steps), seed
        for step in plan.steps:
            state = step.action.after(state)
        # A run repeats a step whose result a later step has reverted.
        assert [s.id for s in plan.steps if not is_still_applied(s.action, state)] == [], seed
        predicted = all_versions(state)
        # kubeadm and the groups' templates determine these two.
        for key in expected.keys() - {coredns.WORKLOAD, "served"}:
            assert predicted[key] == expected[key], (seed, key)
        assert planner.remaining_steps(plan, state, cluster.config) == [], seed


@pytest.mark.parametrize(("layout", "seed"), RUNS)
@virtual
async def test_upgrade_from_a_mixed_state_reaches_the_target(layout: str, seed: int) -> None:
    cluster, target = mixed_cluster(layout, seed), Target(kubernetes=NEW, etcd=NEW_ETCD)
    initial_violations = set(skew.skew_violations(cluster.state()))
    plan = build_plan(cluster, target)
    async with asyncio.timeout(3600):  # Virtual seconds, in case the run repeats its steps.
        result = await run_plan(cluster, plan, listener=ApprovalTracker(cluster, plan))
    assert result.outcome == "done", result.why
    assert set(cluster.world.violations) <= initial_violations
    expected = uniform_cluster(layout, NEW, NEW_ETCD)
    assert all_versions(cluster.state()) == all_versions(expected.state())
    assert [step.id for step in build_plan(cluster, target).steps] == ["verify"]


async def follow_remedies(drill: Drill, command: str, depth: int = 3) -> None:
    """Run a command. Whenever it is refused, run the recommended command and try again."""
    for _ in range(depth):
        changes = len(drill.world.changes)
        if await drill.pawl(f"{command} --yes") == 0:
            return
        remedy = re.search(r"[Rr]efused.*?Run `pawl (.*?)`", " ".join(drill.out.split()))
        assert remedy, drill.out[-900:]
        assert len(drill.world.changes) == changes
        await follow_remedies(drill, remedy[1], depth - 1)
    pytest.fail(f"the remedies make no progress: {drill.log}")


@pytest.mark.parametrize(("layout", "seed"), RUNS)
@virtual
async def test_rollback_from_a_mixed_state_reaches_the_target(layout: str, seed: int) -> None:
    cluster = mixed_cluster(layout, seed)
    drill, before = Drill(cluster=cluster), cluster.state()
    drill.settings["layout"] = msgspec.to_builtins(cluster.config.layout)
    expected = all_versions(uniform_cluster(layout).state())
    if coredns.WORKLOAD in expected and not serves_newer(before, Minor.parse(OLD)):
        # No upgrade explains a newer CoreDNS, so it is the operator's choice.
        expected[coredns.WORKLOAD] = all_versions(before)[coredns.WORKLOAD]
    if layout == "groups":  # A remedy can be an upgrade, which always needs this waiver.
        waivers = {"waivers": [msgspec.to_builtins(SKEW_WAIVER)]}
        (drill.workstation() / cluster.config.findings.waivers).write_text(json.dumps(waivers))
    command = f"rollback --to {OLD} --etcd {OLD_ETCD}"
    await follow_remedies(drill, command)
    assert set(cluster.world.violations) <= set(skew.skew_violations(before))
    assert all_versions(cluster.state()) == expected
    changes = len(cluster.world.changes)
    assert await drill.pawl(f"{command} --yes") == 0
    assert len(cluster.world.changes) == changes
