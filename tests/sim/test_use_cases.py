"""Tests of the use cases as the web UI and Python callers invoke them, on a simulated cluster."""

from functools import partial

import anyio
import pytest
from msgspec.structs import replace

from pawl.app import operator_commands
from pawl.app.operator_commands import approve, pause
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import find_rollback
from pawl.app.run import abort, resume, run
from pawl.app.runs.progress import Progress, RunResult
from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import JournalLost, Refused
from pawl.core.model.events import AnyEvent, StepDone, StopObserved
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.planning import render
from pawl.core.ports.lock import Locked
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.harness import virtual
from support.sim.prober import FakeProber

ETCD = Goal(etcd="3.6.14", only=("etcd",))


class ProgressRecorder(Progress):
    """Records the progress callbacks that it receives."""

    def __init__(self) -> None:
        self.steps: list[str] = []
        self.results: list[RunResult | None] = []
        self.messages: list[str] = []

    def on_start(self, plan: Plan, done: frozenset[str]) -> None:
        self.steps.append(f"{len(done)} done")

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepDone):
            self.steps.append(event.step)

    def on_end(self, result: RunResult | None) -> None:
        self.results.append(result)

    def on_message(self, line: str) -> None:
        self.messages.append(line)


class PauseAtFirstStop:
    """Pauses the run just before the first member is stopped."""

    def __init__(self, session: SimSession) -> None:
        self._session = session
        self._paused = False

    async def before(self, effect: Effect) -> None:
        if effect.name == "stop" and not self._paused:
            self._paused = True
            pause(self._session, why="lunch", by="ana")

    async def after(self, effect: Effect) -> None:
        return


async def run_until_paused(session: SimSession, probe: bool = True) -> RunResult:
    upgrade_plan = await plan(session, ETCD)
    approve(session, upgrade_plan, by="ana")
    return await run(session, upgrade_plan, hook=PauseAtFirstStop(session), probe=probe)


@virtual
async def test_paused_run_resumes_and_reports_its_progress() -> None:
    session, recorder = SimCluster().session(), ProgressRecorder()
    stopped = await run_until_paused(session)
    assert stopped.ended
    assert stopped.ended.outcome == "paused"
    assert stopped.ended.why.startswith("Paused by ana: lunch")
    result = await resume(session, by="ana", progress=recorder)
    assert result.done
    assert recorder.results == [replace(result, report=None)]  # The report follows the run.
    first, *steps = recorder.steps
    assert first != "0 done"
    assert steps[-1] == "verify"


@pytest.mark.parametrize(("command", "outcome"), [("resume", "done"), ("abort", "aborted")])
@virtual
async def test_command_takes_effect_if_the_run_has_just_decided_to_pause(
    command: str, outcome: str
) -> None:
    """The run still appears to be executing, so the operator starts no other process."""
    session = SimCluster().session()

    class LateOperator(Progress):
        def event(self, event: AnyEvent) -> None:
            if isinstance(event, StopObserved) and not sent:
                sent.append(getattr(operator_commands, command)(session, by="ana"))

    sent, upgrade_plan = list[str](), await plan(session, ETCD)
    approve(session, upgrade_plan, by="ana")
    hook = PauseAtFirstStop(session)
    result = await run(session, upgrade_plan, hook=hook, progress=LateOperator())
    assert result.ended
    assert (sent, result.ended.outcome) == ([result.run], outcome)


@virtual
async def test_abort_stops_the_prober_of_a_paused_run() -> None:
    session, prober = SimCluster().session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    await run_until_paused(session)
    assert prober.calls == ["start"]
    result = (await abort(session, by="ana")).ended
    assert result
    assert (result.outcome, prober.calls) == ("aborted", ["start", "stop"])


@virtual
async def test_baseline_is_measured_before_a_new_run_but_not_before_a_resume() -> None:
    session = SimCluster().session()
    session.prober = FakeProber()  # type: ignore[assignment]
    began = session.clock.now()
    await run_until_paused(session)
    first, *_ = (e for e in session.journal.events(session.journal.runs()[0]))
    assert 10.0 <= first.at - began < 15.0
    session.prober = FakeProber()  # type: ignore[assignment]  # as on another machine
    began = session.clock.now()
    await resume(session, by="ana")
    events = [e for e in session.journal.events(session.journal.runs()[0]) if e.at >= began]
    assert events[1].at - began < 5.0


@virtual
async def test_prober_is_stopped_when_the_run_is_canceled_before_it_starts() -> None:
    session, prober = SimCluster().session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    with anyio.move_on_after(5.0):
        await run_until_paused(session)
    assert prober.calls == ["start", "stop"]
    assert session.journal.runs() == ()


@virtual
async def test_no_prober_or_lock_is_used_until_the_plan_is_approved() -> None:
    session, prober, recorder = (
        SimCluster(policy=PolicyConfig()).session(),
        FakeProber(),
        ProgressRecorder(),
    )
    session.prober = prober  # type: ignore[assignment]
    upgrade_plan = await plan(session, ETCD)
    refused = await run(session, upgrade_plan, wait=False, progress=recorder)
    assert refused.ended
    assert refused.ended.outcome == "paused"
    async with anyio.create_task_group() as group:
        group.start_soon(run, session, upgrade_plan)
        await anyio.sleep(3600.0)
        assert (prober.calls, session.journal.runs()) == ([], ())
        session.lock.acquire()  # waiting for an approval must not hold the lock
        session.lock.release()
        approve(session, upgrade_plan, "plan", "etcd-last-member", by="ana")
    assert prober.calls == ["start", "stop"]
    assert recorder.messages == [
        f"waiting: The plan needs an approval: pawl approve {upgrade_plan.digest[:12]}"
    ]


@virtual
async def test_wait_for_approval_survives_a_journal_outage(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    session, recorder = SimCluster(policy=PolicyConfig()).session(), ProgressRecorder()
    upgrade_plan = await plan(session, ETCD)

    def fail(run: str) -> tuple[AnyEvent, ...]:
        raise JournalLost("It is away.")

    async with anyio.create_task_group() as group:
        group.start_soon(partial(run, session, upgrade_plan, progress=recorder))
        await anyio.sleep(60.0)
        with monkeypatch.context() as outage:
            outage.setattr(session.journal, "events", fail)
            await anyio.sleep(600.0)
        await anyio.sleep(60.0)
        approve(session, upgrade_plan, "plan", "etcd-last-member", by="ana")
    assert recorder.results[-1]
    assert recorder.results[-1].done
    prompt, lost, again = recorder.messages
    assert lost.startswith("waiting: It is away.\nPress Ctrl-C to stop waiting")
    assert prompt == again


@virtual
async def test_rollback_that_fails_to_start_stops_the_prober() -> None:
    session, prober = SimCluster().session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    stopped = await run_until_paused(session)
    found = await find_rollback(session)
    assert found.plan

    async def refuse(_: StopRequest, __: anyio.CancelScope) -> None:
        raise Refused(["another pawl holds the Lease"])

    with pytest.raises(Refused):
        await run_rollback(session, stopped.run, found.plan, by="ana", stop_listener=refuse)
    assert not prober.runs()


@virtual
async def test_no_prober_starts_for_a_locked_cluster() -> None:
    session, prober = SimCluster().session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    session.lock.acquire()
    with pytest.raises(Locked):
        await run_until_paused(session)
    assert prober.calls == []


@virtual
async def test_no_prober_starts_when_probing_is_disabled() -> None:
    session, prober = SimCluster().session(), FakeProber()
    session.prober = prober  # type: ignore[assignment]
    await run_until_paused(session, probe=False)
    assert (await resume(session, by="ana", probe=False)).done
    assert prober.calls == []


@virtual
async def test_nearest_rollback_is_found_and_executed() -> None:
    cluster = SimCluster()
    session = cluster.session()
    forward = await run_until_paused(session)
    found = await find_rollback(session)
    assert found.run == forward.run
    assert found.plan
    back = await run_rollback(session, found.run, found.plan, by="ana")
    assert back.done
    assert {m.version for m in cluster.state().members} == {"3.5.33"}


@virtual
async def test_plan_for_a_hundred_nodes_stays_short() -> None:
    """The text format collapses repeated steps, while the table lists every step."""
    upgrade_plan = await plan(SimCluster(workers=100).session(), Goal(kubernetes="1.37.0"))
    lines = render.text(upgrade_plan).splitlines()
    assert len(upgrade_plan.steps) > 400
    assert len(lines) < 120
    assert sum("more like these" in line for line in lines) == 3
    assert len(render.table(upgrade_plan).splitlines()) == len(upgrade_plan.steps) + 1
