"""Injects crashes, pauses and operator actions into simulated runs."""

from __future__ import annotations

from collections.abc import Callable

from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import RunListener
from pawl.core.model.errors import PawlError
from pawl.core.model.events import Aborted, AnyEvent, StepStarted
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster, SimLock, SimSession
from support.sim.clusters import ETCD
from support.sim.harness import RUN, Crash, EffectRecorder, drive, resume


async def goes_on(cluster: SimCluster, target: Target = ETCD) -> None:
    """After the cause is fixed, the same plan ends as if nothing had been."""
    resume(cluster)
    plan = cluster.journal.plan(cluster.journal.plans()[0])
    ended = await drive(cluster, plan, holder="after fixing")
    assert ended.outcome == "done", ended.why
    assert [v for v in cluster.world.violations if "at once" not in v] == []


class SleepBefore:
    """SIGSTOP between the check and the act of one effect."""

    def __init__(self, session: SimSession, name: str, target: str) -> None:
        self._process = session.process
        self._instant = (name, target)

    async def before(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._instant:
            self._process.freeze()

    async def after(self, effect: Effect) -> None:
        return


class Dies(EffectRecorder):
    """SIGKILL right after one effect."""

    def __init__(self, name: str, target: str) -> None:
        super().__init__()
        self._instant = (name, target)

    async def after(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._instant:
            raise Crash


async def elsewhere(cluster: SimCluster, plan: Plan, session: SimSession | None = None) -> str:
    """What a pawl on another machine comes to, told by its outcome or its error."""
    try:
        ended = await drive(
            cluster, plan, session=session, holder="other", lock=SimLock(), run="run-2"
        )
    except PawlError as error:
        return str(error)
    return f"{ended.outcome}: {ended.why}"


class Begins(RunListener):
    """Makes something happen as the first step begins whose name has this in it."""

    def __init__(self, step: str, what: Callable[[], None]) -> None:
        self._step, self._what = step, what

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepStarted) and self._step in event.step and self._step:
            self._step = ""
            self._what()


def aborts(cluster: SimCluster) -> None:
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="wrong window.", by="test"))
