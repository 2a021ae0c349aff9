"""Skip the remaining steps of workers that are deleted or stay unavailable during a run."""

from pawl.core.decision import dead_workers
from pawl.core.engine.run_scope import RunScope
from pawl.core.model.actions.maintenance import BOOT_ID
from pawl.core.model.events import NodesDeleted, Paused, Quarantined
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import RunState
from pawl.core.rules.excluded_workers import workers_of


class WorkerSkips:
    """Gives each unavailable worker `policy.recovery_timeout` seconds to return, for example from
    a reboot, and then records in the journal that the run skips it."""

    def __init__(self, run: RunScope) -> None:
        self._run = run
        self._down_since: dict[str, float] = {}

    def record(self, view: RunState, state: ClusterState) -> bool:
        """Skip one worker whose next step is due, or pause the run if too many were deleted.
        Return whether an event was recorded."""
        if self._pause_for_deletions(view, state):
            return True
        plan, journal, config = self._run.plan, self._run.record, self._run.ports.config
        now = self._run.ports.clock.now()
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
                    "new version. To choose another canary, run `pawl runs abort` and create a new "
                    "plan. To continue without one, run `pawl run`."
                )
                journal.append(Paused(why=why, by="pawl", **journal.stamp()))
            why, stamp = f"It {worker.problem}.", journal.stamp()
            journal.append(
                Quarantined(step=step.id, node=worker.node, host=worker.host, why=why, **stamp)
            )
            return True
        return False

    def _pause_for_deletions(self, view: RunState, state: ClusterState) -> bool:
        """Pause the run if too many workers were deleted after it changed them, and return whether
        it paused. A cloud controller deletes the Node object of a machine that has failed."""
        plan, journal, config = self._run.plan, self._run.record, self._run.ports.config
        limit = max(1, config.policy.limits.max_quarantined)
        deleted = dead_workers.deleted_workers(plan, state, config) - {*view.deleted_nodes}
        if len(deleted) <= limit:
            return False
        suspects = sorted(deleted & dead_workers.changed_nodes(plan, view))
        if len(suspects) <= limit:
            return False
        why = (
            f"Nodes {abbreviate(suspects)} were deleted after this run changed them, so the change "
            "may have broken them. If the deletions were intended, for example by an autoscaler, "
            "run `pawl run`. Otherwise, run `pawl runs abort`."
        )
        # The pause comes first, so that a crash between the two events cannot lose it.
        journal.append(Paused(why=why, by="pawl", **journal.stamp()))
        journal.append(NodesDeleted(nodes=tuple(suspects), **journal.stamp()))
        return True
