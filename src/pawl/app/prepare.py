"""Stage the binaries and images of a plan ahead of its run."""

from anyio.abc import TaskGroup
from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.planning.plan_verification import verified_plan
from pawl.app.runs.execution import StopListener, no_stop_listener, with_runner
from pawl.app.runs.monitoring import monitored
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.selection import require_same_cluster, select_run
from pawl.core.decision import approvals
from pawl.core.engine.effects import EffectHook
from pawl.core.engine.preparation import staging_steps
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import Runner
from pawl.core.model.events import RunEnded
from pawl.core.ports.journal import PREPARATION
from pawl.core.steps import stage_ahead, stage_files


async def prepare(
    cluster: Cluster,
    reference: str = "",
    *,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    hook: EffectHook | None = None,
) -> RunResult:
    """Copy a plan's binaries and images to the hosts, without starting a run.

    Maintenance windows and freezes do not apply, and the plan's approvals stay valid. The arguments
    are those of `pawl.app.run.run`. No staged file is executed unless the plan is approved.

    Raises:
        Refused: The plan cannot be verified.
    """
    stored, run = select_run(cluster.journal, reference, cluster.clock.now())
    require_same_cluster(stored, cluster.config.cluster)
    view = read_run_state(cluster.journal, run)
    unapproved = approvals.plan_blocker(stored, view, cluster.config.policy)

    async def execute(progress: Progress) -> RunResult:
        plan = await verified_plan(cluster, stored, progress)

        async def stage(runner: Runner, _: TaskGroup) -> RunEnded:
            progress.on_start(replace(plan, steps=staging_steps(plan)), frozenset())
            return await runner.prepare(stage_files if unapproved else stage_ahead)

        return await with_runner(
            cluster,
            plan,
            PREPARATION,
            stage,
            progress=progress,
            stop_listener=stop_listener,
            hook=hook,
        )

    return await monitored(cluster, PREPARATION, progress, execute)
