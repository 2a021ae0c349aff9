"""A run keeps to the windows of its cluster: when it begins, where it stops, how it goes on."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.app.fleet.launch import has_live_runner
from pawl.app.operator_commands import approve, run_now
from pawl.app.plan import plan
from pawl.app.report import report_on
from pawl.app.run import abort, resume, run
from pawl.app.selection import run_reference
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import RunEnded, RunStarted, StepFailed, StepStarted
from pawl.core.model.plan import Target
from pawl.core.model.settings.schedule import Freeze, Window
from pawl.core.scheduling.windows import openings
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.virtual import EPOCH
from support.sim.harness import RUN, Crash, EffectRecorder, drive, planned, versions, virtual
from support.sim.prober import Prober
from support.sim.scenarios import KillBefore
from support.sim.windows import ETCD, QUICK, approved

HOUR = 3600.0
NIGHTS = replace(QUICK, window=(Window(rule="FREQ=DAILY;BYHOUR=10", lasts=8 * HOUR),))
"""The simulator's world begins at 08:00, on 15 January 2027."""


def quarters(minutes: int) -> tuple[Window, ...]:
    """A window of so many minutes at each full hour from 08:00 on."""
    hours = ",".join(map(str, range(8, 24)))
    return (Window(rule=f"FREQ=DAILY;BYHOUR={hours}", lasts=minutes * 60.0),)


@virtual
async def test_outside_of_its_windows_nothing_begins() -> None:
    session = SimCluster(policy=NIGHTS).session()
    digest = await approved(session)
    result = await run(session, digest)
    assert result.ended
    assert (result.ended.outcome, result.until) == ("waiting", EPOCH + 2 * HOUR)
    assert session.journal.runs() == ()
    await session.clock.sleep(2 * HOUR)
    assert (await run(session, digest)).done


@virtual
async def test_an_order_to_run_now_goes_over_windows_and_is_on_record() -> None:
    session = SimCluster(policy=NIGHTS).session()
    made = await plan(session, ETCD)
    approve(session, made, by="ana")
    run_now(session, made, why="CVE-2027-1", by="lea")
    assert (await run(session, made)).done
    assert "lea: CVE-2027-1" in [a.by for a in report_on(session).approvals]
    again = await run(session, made)
    assert again.ended
    assert again.ended.outcome == "waiting", "the order was about the run that is over"
    run_now(session, made, why="CVE-2027-2", by="lea")
    assert (await run(session, made)).done


class Slow(EffectRecorder):
    """Each binary takes two minutes more to stop than anybody has predicted."""

    def __init__(self, session: SimSession) -> None:
        super().__init__()
        self._session = session

    async def before(self, effect: Effect) -> None:
        if effect.name == "stop":
            await self._session.clock.sleep(120.0)


@virtual
async def test_a_run_that_takes_longer_stops_between_two_steps_and_goes_on() -> None:
    policy = replace(QUICK, window=quarters(3))
    session = SimCluster(policy=policy, elections=None).session()
    digest = await approved(session)
    results = [await run(session, digest, hook=Slow(session))]
    while not results[-1].done:
        ended, until = results[-1].ended, results[-1].until
        assert ended
        assert until
        assert ended.outcome == "waiting", ended
        assert all(m.healthy for m in (await session.observer.observe()).members)
        await session.clock.sleep(until - session.clock.now())
        results.append(await run(session, digest, hook=Slow(session)))
    assert len(results) > 1
    made = session.journal.plan(digest)
    for event in session.journal.events(session.journal.runs()[0]):
        if isinstance(event, StepStarted) and not made.step(event.step).action.NON_DISRUPTIVE:
            assert openings(policy.schedule, event.at)[0].begin <= event.at, event


@virtual
async def test_the_journal_tells_whether_a_process_waits_for_the_next_window() -> None:
    session = SimCluster(policy=replace(QUICK, window=quarters(3)), elections=None).session()
    digest = await approved(session)
    for wait in (False, True):
        result = await run(session, digest, hook=Slow(session), wait=wait)
        assert result.until
        assert read_run_state(session.journal, result.run).waits == wait
        await session.clock.sleep(result.until - session.clock.now())


@virtual
async def test_a_freeze_that_begins_meanwhile_ends_the_run_at_a_safe_point() -> None:
    cluster = SimCluster(policy=QUICK, elections=None)
    digest = await approved(cluster.session())
    freeze = Freeze(begin="2027-01-15 08:03", until="2027-01-16", reason="incident")
    cluster.config = replace(cluster.config, policy=replace(QUICK, freeze=(freeze,)))
    session, prober = cluster.session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    result = await run(session, digest, hook=Slow(session))
    assert session.journal.runs() != ()
    assert result.ended
    assert "incident" in result.ended.why
    assert prober.orders == ["start", "stop"], "there is nothing to measure until it goes on"
    assert result.until == EPOCH + 40 * HOUR


@virtual
async def test_what_was_left_half_done_is_finished_outside_of_the_windows() -> None:
    cluster = SimCluster(policy=replace(QUICK, window=quarters(40)), elections=None)
    made = planned(cluster, Target(etcd="3.6.14", only=("etcd",)))
    session = cluster.session()
    with pytest.raises(Crash):
        await drive(
            cluster, made, session=session, hook=KillBefore("etcd/3.6.14/swap/etcd-2", "start")
        )
    assert not cluster.world.runs("etcd-2", "etcd")
    await session.clock.sleep(50 * 60.0)
    result = await run(cluster.session(), RUN)
    assert result.ended
    assert result.ended.outcome == "waiting"
    assert versions(cluster)["etcd"] == {"3.5.33", "3.6.14"}
    assert cluster.world.runs("etcd-2", "etcd")


async def stopped_by_its_window(session: SimSession) -> str:
    """Return a run that has begun, and waits for its next window with a step cut off."""
    digest = await approved(session)
    made = session.journal.plan(digest)
    stamp = {"at": session.clock.now(), "run": RUN}
    session.journal.append(RunStarted(plan=digest, operator="o", **stamp))
    session.journal.append(StepStarted(step=made.steps[0].id, attempt=1, **stamp))
    session.journal.append(
        RunEnded(outcome="waiting", why="No maintenance window is open.", **stamp)
    )
    return digest


@virtual
async def test_a_run_that_waits_for_its_window_is_left_in_peace() -> None:
    session = SimCluster(policy=NIGHTS).session()
    await stopped_by_its_window(session)
    before = session.journal.events(RUN)
    for _ in range(3):
        assert (await run(session, RUN)).until == EPOCH + 2 * HOUR
    assert session.journal.events(RUN) == before


@virtual
async def test_who_goes_on_with_a_run_at_its_next_window_is_known_meanwhile() -> None:
    """The page said that no pawl runs it, and which command does; after that it said so again."""
    session = SimCluster(policy=NIGHTS).session()
    await stopped_by_its_window(session)
    for wait in (False, True):  # cron, and somebody's shell
        await run(session, RUN, wait=wait)
        assert has_live_runner(session.lock, RUN) == wait


@virtual
async def test_a_run_that_is_resumed_outside_of_its_window_waits_for_it() -> None:
    """It was told to be at work, and what lay still was excused by it."""
    session = SimCluster(policy=NIGHTS).session()
    made = session.journal.plan(await stopped_by_its_window(session))
    failed = {"at": session.clock.now(), "run": RUN, "why": "The disk is full."}
    session.journal.append(StepFailed(step=made.steps[0].id, **failed))
    session.journal.append(RunEnded(outcome="failed", **failed))
    assert (await resume(session, RUN, by="ana")).until == EPOCH + 2 * HOUR
    assert read_run_state(session.journal, RUN).outcome == "waiting"
    assert has_live_runner(session.lock, RUN)


@virtual
async def test_a_run_that_is_aborted_while_it_waits_begins_nothing_anew() -> None:
    session = SimCluster(policy=NIGHTS).session()
    digest = await stopped_by_its_window(session)
    assert run_reference(session.journal, RUN, digest) == RUN
    assert run_reference(session.journal, "run-2", digest) == digest, (
        "one that has not begun has no name"
    )
    assert (await abort(session, RUN, by="ana")).aborted
    await session.clock.sleep(2 * HOUR)
    result = await run(session, run_reference(session.journal, RUN, digest))
    assert result.ended
    assert (result.ended.outcome, session.journal.runs()) == ("aborted", (RUN,))
