"""Adjust the prober's load to what a run is doing."""

from pawl.core.engine.run_scope import RunScope
from pawl.core.ports.prober import Load, Prober

UPDATE_SECONDS = 1.0
HOLD_SECONDS = 10.0
"""The seconds for which the load stays up after a step, because its effects can appear late."""


async def regulate_prober(prober: Prober, run: RunScope) -> None:
    """Set the prober's load every second, until canceled.

    The load is full during disruptive steps and while the cluster is unhealthy, and reduced during
    other steps, such as staging and soaks. A run that only waits, such as for an approval, is
    paused.
    """
    since_disruption = since_step = 0.0
    while True:
        steps = run.live.steps.values()
        is_unhealthy = not steps and run.record.last_view.waiting_since is not None
        if is_unhealthy or any(not step.action.NON_DISRUPTIVE for step in steps):
            since_disruption = 0.0
        if steps:
            since_step = 0.0
        if since_disruption < HOLD_SECONDS:
            prober.set_load(Load.FULL)
        else:
            prober.set_load(Load.IDLE if since_step < HOLD_SECONDS else Load.PAUSED)
        await run.ports.clock.sleep(UPDATE_SECONDS)
        since_disruption += UPDATE_SECONDS
        since_step += UPDATE_SECONDS
