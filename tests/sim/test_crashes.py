"""SIGKILL before and after every effect of a whole run: same end state, no effect twice.

One run is cut at each of its effects, first right before the act and then right after it, and gone
on with by a new process each time. A lost process leaves nothing but the cluster, the journal and
the lock file; here it does not even get to unwind its waits.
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
        ("in-place", True, "3.6.14", False),  # kubelets of control planes in steps of their own
        ("in-place", False, "3.5.33", False),  # a canary API server instead of emulation
    ],
)
def test_a_crash_around_every_effect(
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
        assert not twice, "done more often than in a run without a crash"
        evicted = Counter(c.target for c in cut.world.changes if c.verb == "evict")
        assert not [uid for uid, n in evicted.items() if n > 1]
        released = Counter(c.target for c in cut.world.changes if c.verb == "release")
        assert released
        assert not [uid for uid, n in released.items() if n > 1]
        assert not [p for p in cut.world.pods.pods.values() if p.released]
        assert not [n for n in cut.state().nodes if n.unschedulable or n.taints]
        assert {b.admin for b in cut.state().balancer} == {"ready"}
        owed = [r for r in list_temporary_changes(cut.journal.entries) if r.reverted_at is None]
        assert not owed, "the report says so of what was given back"

    go()


@virtual
async def test_the_next_action_comes_within_ten_seconds() -> None:
    """From the start of the process after a SIGKILL to its first step."""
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
async def test_a_lost_journal_costs_history_not_safety() -> None:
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
async def test_the_machine_of_a_node_with_another_name_is_not_forgotten() -> None:
    """Only the node tells its machine's name, and it was deleted before the crash."""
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
