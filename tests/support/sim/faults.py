"""Injects crashes, pauses and operator actions into simulated runs."""

from collections.abc import Callable

from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import RunListener
from pawl.core.model.errors import PawlError
from pawl.core.model.events import Aborted, AnyEvent, StepStarted
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster, SimLock, SimSession
from support.sim.clusters import ETCD
from support.sim.harness import RUN, Crash, EffectRecorder, resume, run_plan


async def resume_and_complete(cluster: SimCluster, target: Target = ETCD) -> None:
    """Resume the first plan after a fault was fixed, and assert that the run completes."""
    resume(cluster)
    plan = cluster.journal.plan(cluster.journal.plans()[0])
    result = await run_plan(cluster, plan, holder="after fixing")
    assert result.outcome == "done", result.why
    assert [v for v in cluster.world.violations if "at once" not in v] == []


class SuspendBefore:
    """Simulates SIGSTOP between the safety check of an effect and the effect itself."""

    def __init__(self, session: SimSession, name: str, target: str) -> None:
        self._process = session.process
        self._instant = (name, target)

    async def before(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._instant:
            self._process.freeze()

    async def after(self, effect: Effect) -> None:
        return


class CrashAfterEffect(EffectRecorder):
    """Simulates SIGKILL immediately after the given effect."""

    def __init__(self, name: str, target: str) -> None:
        super().__init__()
        self._instant = (name, target)

    async def after(self, effect: Effect) -> None:
        if (effect.name, effect.target) == self._instant:
            raise Crash


async def run_from_second_machine(
    cluster: SimCluster, plan: Plan, session: SimSession | None = None
) -> str:
    """Run the plan from a second machine and return the outcome or the error as text."""
    try:
        result = await run_plan(
            cluster, plan, session=session, holder="other", lock=SimLock(), run="run-2"
        )
    except PawlError as error:
        return str(error)
    return f"{result.outcome}: {result.why}"


class OnStepStart(RunListener):
    """Calls a function once, when the first step whose ID contains `step` starts."""

    def __init__(self, step: str, what: Callable[[], None]) -> None:
        self._step, self._what = step, what

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepStarted) and self._step in event.step and self._step:
            self._step = ""
            self._what()


def request_abort(cluster: SimCluster) -> None:
    cluster.journal.append(Aborted(at=0.0, run=RUN, why="wrong window.", by="test"))
