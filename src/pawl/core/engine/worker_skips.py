"""Skip the remaining steps of workers that are deleted or stay unavailable during a run."""

from __future__ import annotations

from pawl.core.decision import dead_workers
from pawl.core.engine.run_scope import RunScope
from pawl.core.model.actions.maintenance import BOOT_ID
from pawl.core.model.events import Paused, Quarantined
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.run_state import RunState
from pawl.core.preflight.excluded_workers import workers_of


class WorkerSkips:
    """Gives each unavailable worker `policy.recovery_timeout` seconds to return, for example from
    a reboot, and then records in the journal that the run skips it."""

    def __init__(self, run: RunScope) -> None:
        self._run = run
        self._down_since: dict[str, float] = {}

    def record(self, view: RunState, state: ClusterState) -> bool:
        """Skip one worker whose next step is due, and return whether there was such a worker."""
        plan, journal, config = self._run.plan, self._run.record, self._run.tools.config
        now = self._run.tools.clock.now()
        down = (
            [w.node for w in workers_of(state) if w.problem]
            if dead_workers.has_outage(state)
            else []
        )
        self._down_since = {name: self._down_since.get(name, now) for name in down}
        recovering = {
            name
            for name, since in self._down_since.items()
            if now - since < config.policy.recovery_timeout
        }
        for worker in dead_workers.lost_workers(plan, view, state, config):
            step = dead_workers.due_step(plan, view, worker)
            if step is None or worker.node in recovering:
                continue
            is_rebooting = BOOT_ID in view.step(step.id).milestones and worker.node in down
            if is_rebooting and now - self._down_since[worker.node] < config.policy.timeouts.reboot:
                continue
            if dead_workers.is_canary(plan, view, worker):
                # The pause comes first, so that a crash between the two events cannot lose it.
                why = (
                    f"The canary node {worker.node} {worker.problem}, so its soak cannot test the "
                    "new version. To choose another canary, run `pawl abort` and create a new "
                    "plan. To continue without one, run `pawl resume`."
                )
                journal.append(Paused(why=why, by="pawl", **journal.stamp()))
            why, stamp = f"It {worker.problem}.", journal.stamp()
            journal.append(
                Quarantined(step=step.id, node=worker.node, host=worker.host, why=why, **stamp)
            )
            return True
        return False
