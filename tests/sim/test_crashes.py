"""Tests that SIGKILL before or after any effect changes neither the end state nor the effects.

The run is killed at each effect, first just before and then just after it, and a new process
resumes it each time. A killed process leaves only the cluster, the journal and the lock file
behind. It does not run any cleanup code.
"""

import contextlib
import dataclasses
from collections import Counter

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.events import RunStarted, StepStarted
from pawl.core.report.temporary_changes import list_temporary_changes
from pawl.simulator.cluster import SimCluster
from pawl.simulator.journal import MemoryJournal
from support.groups import ALL_ROLES, replacing
from support.sampling import full
from support.sim.harness import (
    FULL_UPGRADE,
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    build_plan,
    run_plan,
    versions,
    virtual,
)
from support.sim.outcomes import UPGRADED_VERSIONS, count_changes


@pytest.mark.parametrize(
    ("strategy", "kubeadm", "etcd", "two_step"),
    [
        full("in-place", False, "3.5.33", True),
        full("replace", False, "3.5.33", True),
        full("in-place", True, "3.5.33", True),
        ("in-place", True, "3.5.21", True),  # needs a patch release first
        full("in-place", True, "3.6.8", True),
        # upgrades the control plane kubelets in separate steps
        full("in-place", True, "3.6.14", False),
        full("in-place", False, "3.5.33", False),  # a canary API server instead of emulation
    ],
)
def test_run_survives_a_crash_around_every_effect(
    strategy: str, kubeadm: bool, etcd: str, two_step: bool
) -> None:
    @virtual
    async def scenario() -> None:
        target = replacing(FULL_UPGRADE, *ALL_ROLES, method=strategy)
        target = replace(target, two_step=two_step)
        baseline, crashing = [
            SimCluster(kubeadm=kubeadm, etcd_version=etcd, elections=None if kubeadm else 1)
            for _ in (1, 2)
        ]
        recorder = EffectRecorder()
        assert (
            await run_plan(baseline, build_plan(baseline, target), hook=recorder)
        ).outcome == "done"
        plan = build_plan(crashing, target)
        hook, crashes = CrashAtEachEffect(), 0
        while True:
            try:
                result = await run_plan(crashing, plan, hook=hook, holder=f"process-{crashes}")
                break
            except Crash:
                crashes += 1
        assert (result.outcome, crashing.world.violations) == ("done", []), result.why
        assert versions(crashing) == versions(baseline)
        assert kubeadm or versions(crashing) == UPGRADED_VERSIONS
        assert crashes > 100
        repeated = {
            k: n
            for k, n in count_changes(crashing).items()
            if n > max(1, count_changes(baseline)[k])
        }
        assert not repeated, "effects were repeated more often than in a run without crashes"
        evicted = Counter(c.target for c in crashing.world.changes if c.verb == "evict")
        assert not [uid for uid, n in evicted.items() if n > 1]
        assert evicted
        assert not [n for n in crashing.state().nodes if n.unschedulable or n.taints]
        assert {b.admin for b in crashing.state().balancer} == {"ready"}
        unreverted = [
            r for r in list_temporary_changes(crashing.journal.entries) if r.reverted_at is None
        ]
        assert not unreverted, "the journal still lists temporary changes as not reverted"

    scenario()


@virtual
async def test_resumed_run_starts_a_step_within_ten_seconds() -> None:
    """Measure the virtual time from the restart after SIGKILL to the first step."""
    cluster = SimCluster()
    plan = build_plan(cluster)
    crashes = 0
    hook = CrashAtEachEffect()
    while crashes < 12:
        try:
            await run_plan(cluster, plan, hook=hook, holder=f"process-{crashes}")
            break
        except Crash:
            crashes += 1
            crashed_at = cluster.session().clock.now()
            offset = len(cluster.journal.entries)
            with contextlib.suppress(Crash):
                await run_plan(cluster, plan, hook=hook, holder=f"again-{crashes}")
            first_step = next(
                (e for e in cluster.journal.entries[offset:] if isinstance(e, StepStarted)), None
            )
            if first_step is not None:
                assert first_step.at - crashed_at < 10.0
    assert crashes >= 6


@virtual
async def test_run_completes_safely_after_the_journal_is_lost() -> None:
    cluster = SimCluster()
    plan = build_plan(cluster)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=EffectRecorder(40, "before"), holder="first")
    cluster.journal = MemoryJournal()
    result = await run_plan(cluster, plan, holder="second")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster) == UPGRADED_VERSIONS
    first = cluster.journal.entries[0]
    assert isinstance(first, RunStarted)
    assert not first.resumed


@virtual
async def test_machine_is_removed_after_a_crash_when_its_node_has_another_name() -> None:
    cluster = SimCluster(workloads=False)
    world = cluster.world
    world.nodes["node-1"] = dataclasses.replace(world.nodes.pop("worker-1"), name="node-1")

    class CrashBeforeRemoval:
        done = False

        async def before(self, effect: Effect) -> None:
            if effect.name == "retire-machine" and not self.done:
                self.done = True
                raise Crash

        async def after(self, effect: Effect) -> None:
            pass

    plan, hook = (
        build_plan(cluster, replacing(FULL_UPGRADE)),
        CrashBeforeRemoval(),
    )
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=hook, holder="first")
    result = await run_plan(cluster, plan, hook=hook, holder="second")
    assert result.outcome == "done", result.why
    assert not {"worker-1", "worker-2", "worker-3"} & set(world.hosts)
