"""Estimates for clusters that are faster or slower than pawl's defaults."""

import json
import random

import pytest

from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.run import run
from pawl.core.engine import run_records, timing_records
from pawl.core.engine.effects import Effect
from pawl.core.model.events import RunStarted
from pawl.core.model.plan import Plan
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning import overview
from pawl.core.scheduling.predict import is_measured, wall_range, wall_seconds
from pawl.simulator.cluster import SimCluster, SimLock, SimSession
from pawl.simulator.journal import MemoryJournal
from support.sim.harness import EffectRecorder, virtual
from support.sim.saved_runs import RELEASES, load_run
from support.sim.windows import ETCD

NEXT_ETCD = Goal(etcd="3.7.1", only=("etcd",))
# Short soaks, because their exact duration would hide an error in the other steps.
POLICY = PolicyConfig(
    soak=SoakConfig(etcd=1.0, control_plane=1.0, node=1.0), approvals=(), pace=Pace(settle=1.0)
)


class SlowChanges(EffectRecorder):
    """Adds between 0.5 and 1.5 times `seconds` to each change."""

    def __init__(self, session: SimSession, seconds: float, seed: str) -> None:
        super().__init__()
        self._clock, self._seconds, self._random = session.clock, seconds, random.Random(seed)

    async def after(self, effect: Effect) -> None:
        await self._clock.sleep(self._seconds * self._random.uniform(0.5, 1.5))


def workstation(cluster: SimCluster, name: str) -> SimSession:
    """Return a session with an empty journal."""
    return SimSession(cluster.world, cluster.config, MemoryJournal(), SimLock(), name)


async def timed_run(session: SimSession, upgrade: Plan, delay: float = 0.0) -> float:
    approve(session, upgrade, by="ana")
    began = session.clock.now()
    result = await run(session, upgrade, hook=SlowChanges(session, delay, upgrade.target.options))
    assert result.done, result.ended
    return session.clock.now() - began


@pytest.mark.parametrize(
    ("kubeadm", "delay"), [(False, 0.0), (False, 5.0), (True, 0.0), (True, 7.0)]
)
@virtual
async def test_first_run_is_within_the_range_and_the_second_is_near_its_estimate(
    kubeadm: bool, delay: float
) -> None:
    """The second run has another workstation, and also upgrades etcd, which the first did not."""
    cluster = SimCluster(
        kubeadm=kubeadm, kubernetes="1.35.0", workers=2, policy=POLICY, elections=None
    )
    session = workstation(cluster, "first")
    first = await plan(session, Goal(kubernetes="1.36.0", etcd="keep"))
    assert "pawl has not timed these steps" in overview.text(first)
    took = await timed_run(session, first, delay)
    low, high = wall_range(first.steps)
    assert low < took < high
    unusual = took / wall_seconds(first.steps)
    assert unusual > 2.0 if delay else unusual < 0.6, "the defaults must be wrong for the test"

    await session.clock.sleep(3600.0)
    session = workstation(cluster, "second")
    second = await plan(session, Goal(kubernetes="1.37.0", etcd="3.6.14"))
    ratio = await timed_run(session, second, delay) / wall_seconds(second.steps)
    assert 0.75 < ratio < 1.25


@virtual
async def test_workstation_without_the_timings_verifies_a_plan_that_uses_them() -> None:
    cluster = SimCluster(workers=1, policy=POLICY, elections=None)
    author, runner = workstation(cluster, "author"), workstation(cluster, "runner")
    await timed_run(author, await plan(author, ETCD))
    del cluster.world.records[run_records.CONFIG_MAP]
    upgrade, unmeasured = [await plan(each, NEXT_ETCD) for each in (author, runner)]
    assert (is_measured(upgrade.steps), is_measured(unmeasured.steps)) == (True, False)
    assert "based on earlier runs of this cluster" in overview.text(upgrade)
    runner.journal.save_plan(upgrade)
    await timed_run(runner, upgrade)


@pytest.mark.parametrize(
    "text",
    [
        "{",
        '{"run": "r"}',
        '[{"run": "r", "at": 1, "kinds": {"verify": {"actual": -1, "expected": 1, "steps": 1}}}]',
        '[{"run": "r", "at": 1, "kinds": {"verify": {"actual": 1e99, "expected": 1, "steps": 1}}}]',
        '[{"run": "r", "at": 4e9, "kinds": {"verify": {"actual": 1, "expected": 1, "steps": 1}}}]',
    ],
)
@virtual
async def test_invalid_record_is_ignored(text: str) -> None:
    cluster = SimCluster(workers=1)
    cluster.world.records[run_records.CONFIG_MAP] = {timing_records.KEY: text}
    assert await timing_records.read(cluster.session(), cluster.state()) == []


@pytest.mark.parametrize("kind", ["upgrade-etcd-member", "unknown"])
@virtual
async def test_implausible_pace_does_not_change_a_plan(kind: str) -> None:
    cluster = SimCluster(workers=1, elections=None)
    expected = await plan(cluster.session(), ETCD)
    timing = {"actual": 1e7, "expected": 0.1, "steps": 1_000_000}
    text = json.dumps([{"run": "r", "at": 1, "kinds": {kind: timing}}])
    cluster.world.records[run_records.CONFIG_MAP] = {timing_records.KEY: text}
    assert (await plan(cluster.session(), ETCD)).steps == expected.steps


@virtual
async def test_run_without_a_stored_plan_has_no_timings() -> None:
    cluster = SimCluster(workers=1)
    cluster.journal.append(RunStarted(at=0.0, run="r", plan="0" * 64, operator="o"))
    assert await timing_records.read(cluster.session(), cluster.state()) == []


@pytest.mark.parametrize("release", RELEASES)
@virtual
async def test_journal_of_an_earlier_release_gives_the_pace_of_a_rollback(release: str) -> None:
    drill, _ = load_run(release, "kubeadm")
    assert await drill.pawl("rollback -o json") == 0
    assert '"estimate_source": "runs"' in drill.out
