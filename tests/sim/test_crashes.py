"""Tests that SIGKILL before or after any effect changes neither the end state nor the effects.

The run is killed at each effect, first just before and then just after it, and a new process
resumes it each time. A killed process leaves only the cluster, the journal and the lock file
behind. It does not run any cleanup code.
"""

from __future__ import annotations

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
from support.sim.harness import (
    UP,
    Crash,
    CrashAtEachEffect,
    EffectRecorder,
    drive,
    planned,
    versions,
    virtual,
)
from support.sim.outcomes import NEW, changes


@pytest.mark.parametrize(
    ("strategy", "kubeadm", "etcd", "two_step"),
    [
        ("in-place", False, "3.5.33", True),
        ("replace", False, "3.5.33", True),
        ("in-place", True, "3.5.33", True),
        ("in-place", True, "3.6.8", True),
        # upgrades the control plane kubelets in separate steps
        ("in-place", True, "3.6.14", False),
        ("in-place", False, "3.5.33", False),  # a canary API server instead of emulation
    ],
)
def test_run_survives_a_crash_around_every_effect(
    strategy: str, kubeadm: bool, etcd: str, two_step: bool
) -> None:
    @virtual
    async def go() -> None:
        target = replace(
            UP, etcd_strategy=strategy, control_plane_strategy=strategy, node_strategy=strategy
        )
        target = replace(target, two_step=two_step)
        smooth, cut = [
            SimCluster(kubeadm=kubeadm, etcd_version=etcd, elections=None if kubeadm else 1)
            for _ in (1, 2)
        ]
        watch = EffectRecorder()
        assert (await drive(smooth, planned(smooth, target), hook=watch)).outcome == "done"
        plan = planned(cut, target)
        hook, crashes = CrashAtEachEffect(), 0
        while True:
            try:
                ended = await drive(cut, plan, hook=hook, holder=f"process-{crashes}")
                break
            except Crash:
                crashes += 1
        assert (ended.outcome, cut.world.violations) == ("done", []), ended.why
        assert versions(cut) == versions(smooth)
        assert kubeadm or versions(cut) == NEW
        assert crashes > 100
        twice = {k: n for k, n in changes(cut).items() if n > max(1, changes(smooth)[k])}
        assert not twice, "effects were repeated more often than in a run without crashes"
        evicted = Counter(c.target for c in cut.world.changes if c.verb == "evict")
        assert not [uid for uid, n in evicted.items() if n > 1]
        released = Counter(c.target for c in cut.world.changes if c.verb == "release")
        assert released
        assert not [uid for uid, n in released.items() if n > 1]
        assert not [p for p in cut.world.pods.pods.values() if p.released]
        assert not [n for n in cut.state().nodes if n.unschedulable or n.taints]
        assert {b.admin for b in cut.state().balancer} == {"ready"}
        owed = [r for r in list_temporary_changes(cut.journal.entries) if r.reverted_at is None]
        assert not owed, "the journal still lists temporary changes as not reverted"

    go()


@virtual
async def test_resumed_run_starts_a_step_within_ten_seconds() -> None:
    """Measure the virtual time from the restart after SIGKILL to the first step."""
    cluster = SimCluster()
    plan = planned(cluster)
    crashes = 0
    hook = CrashAtEachEffect()
    while crashes < 12:
        try:
            await drive(cluster, plan, hook=hook, holder=f"process-{crashes}")
            break
        except Crash:
            crashes += 1
            died = cluster.session().clock.now()
            begun = len(cluster.journal.entries)
            with contextlib.suppress(Crash):
                await drive(cluster, plan, hook=hook, holder=f"again-{crashes}")
            acted = next(
                (e for e in cluster.journal.entries[begun:] if isinstance(e, StepStarted)), None
            )
            if acted is not None:
                assert acted.at - died < 10.0
    assert crashes >= 6


@virtual
async def test_run_completes_safely_after_the_journal_is_lost() -> None:
    cluster = SimCluster()
    plan = planned(cluster)
    with pytest.raises(Crash):
        await drive(cluster, plan, hook=EffectRecorder(40, "before"), holder="first")
    cluster.journal = MemoryJournal()
    ended = await drive(cluster, plan, holder="second")
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert versions(cluster) == NEW
    first = cluster.journal.entries[0]
    assert isinstance(first, RunStarted)
    assert not first.resumed


@virtual
async def test_machine_is_removed_after_a_crash_when_its_node_has_another_name() -> None:
    """Only the Node object records the machine's name, and it was deleted before the crash."""
    cluster = SimCluster(workloads=False)
    world = cluster.world
    world.nodes["node-1"] = dataclasses.replace(world.nodes.pop("worker-1"), name="node-1")

    class Cut:
        done = False

        async def before(self, effect: Effect) -> None:
            if effect.name == "remove-machine" and not self.done:
                self.done = True
                raise Crash

        async def after(self, effect: Effect) -> None:
            pass

    plan, hook = planned(cluster, replace(UP, node_strategy="replace")), Cut()
    with pytest.raises(Crash):
        await drive(cluster, plan, hook=hook, holder="first")
    ended = await drive(cluster, plan, hook=hook, holder="second")
    assert ended.outcome == "done", ended.why
    assert not {"worker-1", "worker-2", "worker-3"} & set(world.hosts)
