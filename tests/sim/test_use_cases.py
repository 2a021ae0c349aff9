"""Tests of the use cases as the web UI and Python callers invoke them, on a simulated cluster."""

from __future__ import annotations

from functools import partial

import anyio
import pytest

from pawl.app.operator_commands import approve, pause
from pawl.app.plan import Goal, plan
from pawl.app.progress import Progress, RunResult
from pawl.app.rollback import find_rollback, run_rollback
from pawl.app.run import abort, resume, run
from pawl.core.engine.effects import Effect
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import JournalLost, Refused
from pawl.core.model.events import AnyEvent, StepDone
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.planning import render
from pawl.core.ports.lock import Locked
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.harness import virtual
from support.sim.prober import Prober

ETCD = Goal(etcd="3.6.14", only=("etcd",))


class ProgressRecorder(Progress):
    """Records the progress callbacks that it receives."""

    def __init__(self) -> None:
        self.steps: list[str] = []
        self.results: list[RunResult | None] = []
        self.said: list[str] = []

    def on_start(self, plan: Plan, done: frozenset[str]) -> None:
        self.steps.append(f"{len(done)} done")

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepDone):
            self.steps.append(event.step)

    def on_end(self, result: RunResult | None) -> None:
        self.results.append(result)

    def on_message(self, line: str) -> None:
        self.said.append(line)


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
    made = await plan(session, ETCD)
    approve(session, made, by="ana")
    return await run(session, made, hook=PauseAtFirstStop(session), probe=probe)


@virtual
async def test_paused_run_resumes_and_reports_its_progress() -> None:
    session, heard = SimCluster().session(), ProgressRecorder()
    stopped = await run_until_paused(session)
    assert stopped.ended
    assert stopped.ended.outcome == "paused"
    assert stopped.ended.why.startswith("Paused by ana: lunch.")
    result = await resume(session, by="ana", progress=heard)
    assert result.done
    assert heard.results == [result]
    first, *steps = heard.steps
    assert first != "0 done"
    assert steps[-1] == "verify"


@virtual
async def test_abort_stops_the_prober_of_a_paused_run() -> None:
    session, prober = SimCluster().session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    await run_until_paused(session)
    assert prober.orders == ["start"]
    ended = (await abort(session, by="ana")).ended
    assert ended
    assert (ended.outcome, prober.orders) == ("aborted", ["start", "stop"])


@virtual
async def test_baseline_is_measured_before_a_new_run_but_not_before_a_resume() -> None:
    session = SimCluster().session()
    session.prober = Prober()  # type: ignore[assignment]
    began = session.clock.now()
    await run_until_paused(session)
    first, *_ = (e for e in session.journal.events(session.journal.runs()[0]))
    assert 10.0 <= first.at - began < 15.0
    session.prober = Prober()  # type: ignore[assignment]  # as on another machine
    began = session.clock.now()
    await resume(session, by="ana")
    events = [e for e in session.journal.events(session.journal.runs()[0]) if e.at >= began]
    assert events[1].at - began < 5.0


@virtual
async def test_prober_is_stopped_when_the_run_is_canceled_before_it_starts() -> None:
    session, prober = SimCluster().session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    with anyio.move_on_after(5.0):
        await run_until_paused(session)
    assert prober.orders == ["start", "stop"]
    assert session.journal.runs() == ()


@virtual
async def test_no_prober_or_lock_is_used_until_the_plan_is_approved() -> None:
    session, prober, heard = (
        SimCluster(policy=PolicyConfig()).session(),
        Prober(),
        ProgressRecorder(),
    )
    session.prober = prober  # type: ignore[assignment]
    made = await plan(session, ETCD)
    refused = await run(session, made, wait=False, progress=heard)
    assert refused.ended
    assert refused.ended.outcome == "paused"
    async with anyio.create_task_group() as group:
        group.start_soon(run, session, made)
        await anyio.sleep(3600.0)
        assert (prober.orders, session.journal.runs()) == ([], ())
        session.lock.acquire()  # waiting for an approval must not hold the lock
        session.lock.release()
        approve(session, made, "plan", "etcd-last-member", by="ana")
    assert prober.orders == ["start", "stop"]
    assert heard.said == [f"waiting: The plan needs an approval: pawl approve {made.digest[:12]}."]


@virtual
async def test_wait_for_approval_survives_a_journal_outage(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    session, heard = SimCluster(policy=PolicyConfig()).session(), ProgressRecorder()
    made = await plan(session, ETCD)

    def away(run: str) -> tuple[AnyEvent, ...]:
        raise JournalLost("It is away.")

    async with anyio.create_task_group() as group:
        group.start_soon(partial(run, session, made, progress=heard))
        await anyio.sleep(60.0)
        with monkeypatch.context() as outage:
            outage.setattr(session.journal, "events", away)
            await anyio.sleep(600.0)
        await anyio.sleep(60.0)
        approve(session, made, "plan", "etcd-last-member", by="ana")
    assert heard.results[-1]
    assert heard.results[-1].done
    asks, lost, again = heard.said
    assert lost.startswith("waiting: It is away. Press Ctrl-C to stop waiting")
    assert asks == again


@virtual
async def test_rollback_that_fails_to_start_stops_the_prober() -> None:
    session, prober = SimCluster().session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    stopped = await run_until_paused(session)
    found = await find_rollback(session)
    assert found.taken.plan

    async def somebody_else_has_it(_: StopRequest, __: anyio.CancelScope) -> None:
        raise Refused(["another pawl holds the Lease"])

    with pytest.raises(Refused):
        await run_rollback(
            session, stopped.run, found.taken.plan, by="ana", stop_listener=somebody_else_has_it
        )
    assert not prober.runs()


@virtual
async def test_no_prober_starts_for_a_locked_cluster() -> None:
    session, prober = SimCluster().session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    session.lock.acquire()
    with pytest.raises(Locked):
        await run_until_paused(session)
    assert prober.orders == []


@virtual
async def test_no_prober_starts_when_probing_is_disabled() -> None:
    session, prober = SimCluster().session(), Prober()
    session.prober = prober  # type: ignore[assignment]
    await run_until_paused(session, probe=False)
    assert (await resume(session, by="ana", probe=False)).done
    assert prober.orders == []


@virtual
async def test_nearest_rollback_is_found_and_executed() -> None:
    cluster = SimCluster()
    session = cluster.session()
    forward = await run_until_paused(session)
    found = await find_rollback(session)
    assert found.run == forward.run
    assert found.taken.plan
    back = await run_rollback(session, found.run, found.taken.plan, by="ana")
    assert back.done
    assert {m.version for m in cluster.state().members} == {"3.5.33"}


@virtual
async def test_plan_for_a_hundred_nodes_stays_short() -> None:
    """The text format collapses repeated steps, while the table lists every step."""
    made = await plan(SimCluster(workers=100).session(), Goal(kubernetes="1.37.0"))
    read = render.text(made).splitlines()
    assert len(made.steps) > 400
    assert len(read) < 120
    assert sum("more like these" in line for line in read) == 3
    assert len(render.table(made).splitlines()) == len(made.steps) + 1
