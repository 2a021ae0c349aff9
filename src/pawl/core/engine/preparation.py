"""Perform only the staging steps of a plan, ahead of its run (`pawl run --prepare`)."""

from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context, Interrupted
from pawl.core.engine.run_scope import RunScope
from pawl.core.engine.step_runner import StepRunner
from pawl.core.model import events
from pawl.core.model.actions import STAGING_ACTIONS, StageImages
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import ArtifactError, StepFailed, Unreachable
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.rollout import StagingLimit

Stage = Callable[[Context], Awaitable[str]]
"""Performs the staging of `Context.step`, and returns a note for the journal."""


def staging_steps(plan: Plan) -> tuple[Step, ...]:
    """Return the steps that copy binaries and images to hosts, without their dependencies."""
    staging = (s for s in plan.steps if isinstance(s.action, STAGING_ACTIONS))
    return tuple(replace(step, after=()) for step in staging)


async def prepare(run: RunScope, steps: StepRunner, stage: Stage) -> tuple[str, str]:
    """Perform the plan's staging steps, and return the outcome and a summary.

    A failure on one host does not stop the others. Hosts that do not exist and unreachable workers
    are skipped, because the run stages whatever is missing.
    """
    state, journal = run.cluster.state, run.record
    present = {h.name for h in state.hosts if h.reachable or h.roles != ("worker",)}
    staging = staging_steps(run.plan)
    skipped = sorted({step.action.host for step in staging} - present)
    by_limit: dict[StagingLimit, dict[str, list[Step]]] = {}
    for step in staging:
        if (limit := step.staging_limit) and step.action.host in present:
            by_limit.setdefault(limit, {}).setdefault(step.action.host, []).append(step)
    failures: list[str] = []

    async def perform(host_steps: list[Step]) -> None:
        for step in host_steps:
            steps.context(step, state).safe_point()
            journal.append(events.StepStarted(step=step.id, attempt=1, **journal.stamp()))
            try:
                note = await steps.with_retries(step, state, stage)
            except (StepFailed, Unreachable, ArtifactError) as error:
                # These errors are written for a run, but there is no run to resume yet.
                why = str(error).replace("`pawl run`", "`pawl run --prepare`")
                journal.append(events.StepFailed(step=step.id, why=why, **journal.stamp()))
                failures.append(f"{step.id}: {why}")
                return
            journal.append(events.StepDone(step=step.id, note=note, **journal.stamp()))

    async def perform_group(group: StagingLimit) -> None:
        await gather(perform, by_limit[group].values(), max(1, group.limit))

    try:
        await gather(perform_group, by_limit)
        # An image step works on many hosts, so it must not overlap with the steps of those hosts.
        await perform([step for step in staging if isinstance(step.action, StageImages)])
    except Interrupted as stop:
        return "interrupted", f"{stop} To continue, run `pawl run --prepare` again."
    note = f" Skipped as unreachable or missing: {abbreviate(skipped)}." if skipped else ""
    if failures:
        return "failed", (
            f"{counted(len(failures), 'staging step')} failed. {failures[0]}{note}\n"
            "Fix the cause, then run `pawl run --prepare` again. No run has started."
        )
    return "done", (
        suggestion(
            t"The binaries and images are staged, and nothing was restarted.{note} To upgrade, "
            t"run `pawl run {run.plan.digest[:12]}`."
        )
    )
