"""Tests that runs start, stop and resume according to the cluster's maintenance windows."""

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import approve, run_now
from pawl.app.planning.plan import plan
from pawl.app.reporting.cluster_facts import cluster_facts
from pawl.app.reporting.journal_summary import JournalSummary
from pawl.app.reporting.report import report_on
from pawl.app.run import abort, resume, run
from pawl.app.runs.selection import run_reference
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.events import RunEnded, RunStarted, StepFailed, StepStarted
from pawl.core.model.plan import Target
from pawl.core.model.settings.schedule import Freeze, Window
from pawl.core.scheduling.windows import openings
from pawl.simulator import watchdog
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.virtual import EPOCH
from support.sim.harness import RUN, Crash, EffectRecorder, build_plan, run_plan, versions, virtual
from support.sim.prober import FakeProber
from support.sim.scenarios import KillBefore
from support.sim.windows import ETCD, FAST_POLICY, approved_digest

HOUR = 3600.0
DAILY_WINDOW = replace(
    FAST_POLICY, window=(Window(rule="FREQ=DAILY;BYHOUR=10", duration=8 * HOUR),)
)
"""The simulated clock starts at 08:00 on January 15, 2027."""


def hourly_windows(minutes: int) -> tuple[Window, ...]:
    """Return a window of the given length at the start of every hour from 08:00."""
    hours = ",".join(map(str, range(8, 24)))
    return (Window(rule=f"FREQ=DAILY;BYHOUR={hours}", duration=minutes * 60.0),)


@virtual
async def test_run_does_not_start_outside_a_window() -> None:
    session = SimCluster(policy=DAILY_WINDOW).session()
    digest = await approved_digest(session)
    result = await run(session, digest)
    assert result.ended
    assert (result.ended.outcome, result.until) == ("waiting", EPOCH + 2 * HOUR)
    assert session.journal.runs() == ()
    await session.clock.sleep(2 * HOUR)
    assert (await run(session, digest)).done


@virtual
async def test_run_now_overrides_the_windows_and_is_recorded() -> None:
    session = SimCluster(policy=DAILY_WINDOW).session()
    upgrade_plan = await plan(session, ETCD)
    approve(session, upgrade_plan, by="ana")
    run_now(session, upgrade_plan, why="CVE-2027-1", by="lea")
    assert (await run(session, upgrade_plan)).done
    assert "lea: CVE-2027-1" in [a.by for a in report_on(session).approvals]
    again = await run(session, upgrade_plan)
    assert again.ended
    assert again.ended.outcome == "waiting", "the override applies to one run only"
    run_now(session, upgrade_plan, why="CVE-2027-2", by="lea")
    assert (await run(session, upgrade_plan)).done


class SlowStops(EffectRecorder):
    """Delays every stop by two minutes, so that the run takes longer than predicted."""

    def __init__(self, session: SimSession) -> None:
        super().__init__()
        self._session = session

    async def before(self, effect: Effect) -> None:
        if effect.name == "stop":
            await self._session.clock.sleep(120.0)


@virtual
async def test_slow_run_stops_between_steps_and_resumes_in_the_next_window() -> None:
    policy = replace(FAST_POLICY, window=hourly_windows(3))
    session = SimCluster(policy=policy, elections=None).session()
    digest = await approved_digest(session)
    results = [await run(session, digest, hook=SlowStops(session))]
    while not results[-1].done:
        result, until = results[-1].ended, results[-1].until
        assert result
        assert until
        assert result.outcome == "waiting", result
        assert all(m.healthy for m in (await session.observer.observe()).members)
        await session.clock.sleep(until - session.clock.now())
        results.append(await run(session, digest, hook=SlowStops(session)))
    assert len(results) > 1
    upgrade_plan = session.journal.plan(digest)
    for event in session.journal.events(session.journal.runs()[0]):
        if (
            isinstance(event, StepStarted)
            and not upgrade_plan.step(event.step).action.NON_DISRUPTIVE
        ):
            assert openings(policy.schedule, event.at)[0].begin <= event.at, event


@virtual
async def test_journal_records_whether_a_process_waits_for_the_next_window() -> None:
    session = SimCluster(
        policy=replace(FAST_POLICY, window=hourly_windows(3)), elections=None
    ).session()
    digest = await approved_digest(session)
    for wait in (False, True):
        result = await run(session, digest, hook=SlowStops(session), wait=wait)
        assert result.until
        assert read_run_state(session.journal, result.run).waits == wait
        await session.clock.sleep(result.until - session.clock.now())


@virtual
async def test_freeze_that_starts_during_a_run_stops_it_at_a_safe_point() -> None:
    cluster = SimCluster(policy=FAST_POLICY, elections=None)
    digest = await approved_digest(cluster.session())
    freeze = Freeze(begin="2027-01-15 08:03", until="2027-01-16", reason="incident")
    cluster.config = replace(cluster.config, policy=replace(FAST_POLICY, freeze=(freeze,)))
    session, prober = cluster.session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    result = await run(session, digest, hook=SlowStops(session))
    assert session.journal.runs() != ()
    assert result.ended
    assert "incident" in result.ended.why
    assert prober.calls == ["start", "stop"], "the prober must stop during the wait"
    assert result.until == EPOCH + 40 * HOUR


@pytest.mark.parametrize("has_recovered", [False, True])
@virtual
async def test_interrupted_step_is_completed_outside_a_window_unless_the_host_has_recovered(
    has_recovered: bool,
) -> None:
    cluster = SimCluster(policy=replace(FAST_POLICY, window=hourly_windows(40)), elections=None)
    upgrade_plan = build_plan(cluster, Target(etcd="3.6.14", only=("etcd",)))
    session = cluster.session()
    with pytest.raises(Crash):
        await run_plan(
            cluster,
            upgrade_plan,
            session=session,
            hook=KillBefore("etcd/3.6.14/upgrade/etcd-2", "start"),
        )
    assert not cluster.world.runs("etcd-2", "etcd")
    for _ in range(50):
        if not has_recovered:
            watchdog.renew(cluster.world, cluster.world.host("etcd-2"))
        await session.clock.sleep(60.0)
    assert cluster.world.runs("etcd-2", "etcd") == has_recovered
    result = await run(cluster.session(), RUN)
    assert result.ended
    assert result.ended.outcome == "waiting"
    assert versions(cluster)["etcd"] == ({"3.5.33"} if has_recovered else {"3.5.33", "3.6.14"})
    assert cluster.world.runs("etcd-2", "etcd")


async def stopped_by_its_window(session: SimSession) -> str:
    """Record a run with an interrupted step that waits for a window, and return its digest."""
    digest = await approved_digest(session)
    upgrade_plan = session.journal.plan(digest)
    stamp = {"at": session.clock.now(), "run": RUN}
    session.journal.append(RunStarted(plan=digest, operator="o", **stamp))
    session.journal.append(StepStarted(step=upgrade_plan.steps[0].id, attempt=1, **stamp))
    session.journal.append(
        RunEnded(outcome="waiting", why="No maintenance window is open.", **stamp)
    )
    return digest


@virtual
async def test_polling_a_waiting_run_adds_no_journal_events() -> None:
    session = SimCluster(policy=DAILY_WINDOW).session()
    await stopped_by_its_window(session)
    before = session.journal.events(RUN)
    for _ in range(3):
        assert (await run(session, RUN)).until == EPOCH + 2 * HOUR
    assert session.journal.events(RUN) == before


def runner_of(session: SimSession) -> str:
    summary = JournalSummary(session.journal)
    summary.read()
    return cluster_facts(session, summary, session.clock.now()).runner.presence


@virtual
async def test_runner_that_waits_for_the_next_window_is_reported_as_live() -> None:
    """Regression test: the web UI reported no runner even while a process was waiting."""
    session = SimCluster(policy=DAILY_WINDOW).session()
    await stopped_by_its_window(session)
    for wait in (False, True):  # from cron, then from an interactive shell
        await run(session, RUN, wait=wait)
        assert runner_of(session) == ("waiting" if wait else "expected")


@virtual
async def test_run_resumed_outside_a_window_waits_for_the_next_one() -> None:
    """Regression test: the run was reported as active although it made no progress."""
    session = SimCluster(policy=DAILY_WINDOW).session()
    upgrade_plan = session.journal.plan(await stopped_by_its_window(session))
    failed = {"at": session.clock.now(), "run": RUN, "why": "The disk is full."}
    session.journal.append(StepFailed(step=upgrade_plan.steps[0].id, **failed))
    session.journal.append(RunEnded(outcome="failed", **failed))
    assert (await resume(session, RUN, by="ana")).until == EPOCH + 2 * HOUR
    assert read_run_state(session.journal, RUN).outcome == "waiting"
    assert runner_of(session) == "waiting"


@virtual
async def test_run_aborted_while_waiting_does_not_start_again() -> None:
    session = SimCluster(policy=DAILY_WINDOW).session()
    digest = await stopped_by_its_window(session)
    assert run_reference(session.journal, RUN, digest) == RUN
    assert run_reference(session.journal, "run-2", digest) == digest, (
        "a run that has not started is identified by its digest"
    )
    assert (await abort(session, RUN, by="ana")).aborted
    await session.clock.sleep(2 * HOUR)
    result = await run(session, run_reference(session.journal, RUN, digest))
    assert result.ended
    assert (result.ended.outcome, session.journal.runs()) == ("aborted", (RUN,))
