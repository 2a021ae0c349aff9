"""Determines which steps of a plan are complete, and which of the others are ready to start.

A step is complete if its result is in effect and all the steps that it depends on are complete. A
result that appears early, such as a leader election or a manual member upgrade, does not count
until the step's dependencies are done. Otherwise the following steps would start too early.
"""

from collections import defaultdict
from collections.abc import Iterable
from heapq import heappop, heappush

from pawl.core.decision import gate_condition
from pawl.core.model.actions import (
    ConvergeEtcd,
    Finalization,
    MigrateKubeletConfig,
    SetEtcdTag,
    SyncKubeadmConfig,
    UpdateInventory,
)
from pawl.core.model.actions.action import is_unread
from pawl.core.model.actions.checkpoints import Gate
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.indexed import differences
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import NODE_BOUND, RunState, StepState
from pawl.core.rules import drift

SNAPSHOT_MAX_AGE_SECONDS = 600.0
"""The maximum age in seconds of the etcd snapshot that is taken before a point of no return. If a
run resumes with an older snapshot and no later step has started, it repeats the point of no
return."""
_INSTALLER_ACTIONS = (SyncKubeadmConfig, MigrateKubeletConfig, SetEtcdTag, UpdateInventory)


class Completion:
    """The completion status of a plan's steps, for the inputs of the last call of `update`.

    The result depends only on those inputs. Earlier calls only save work: a step on a worker is
    evaluated again only if its history, node, host or machine has changed. If a completed step has
    been reverted, all steps are evaluated again.

    Attributes:
        done: The IDs of the completed steps.
        pending: The other steps by ID, in plan order.
        ready: The IDs of the pending steps whose dependencies are complete.
        attempted: The IDs of the pending steps that have been started.
        unrecorded: The IDs of the completed steps that the journal does not record as done.
        last_in_slot: For each rollout and node, the history of its last completed step.
    """

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._positions = {step.id: i for i, step in enumerate(plan.steps)}
        self._dependents: dict[str, list[str]] = defaultdict(list)
        self._by_location: dict[str, list[str]] = defaultdict(list)
        """The step IDs by host or node name. The key "" has the steps that may read any fact."""
        for step in plan.steps:
            for earlier in set(step.after):
                self._dependents[earlier].append(step.id)
            locations = () if step.action.on_control_plane else step.action.affected_hosts
            for location in locations or ("",):
                self._by_location[location].append(step.id)
        self._inputs: tuple[RunState, ClusterState] | None = None
        self._reset()

    def _reset(self) -> None:
        self.done: set[str] = set()
        self.pending = {step.id: step for step in self._plan.steps}
        self.ready = {step.id for step in self._plan.steps if not step.after}
        self.attempted: set[str] = set()
        self.unrecorded: list[str] = []
        self.last_in_slot: dict[str, dict[str, StepState]] = defaultdict(dict)
        self._unmet = {step.id: len(set(step.after)) for step in self._plan.steps}
        self._last_change: dict[str, int] = {}
        """For each step, the `StepState.number` of the latest lasting change that precedes it."""
        self._may_have_drifted: set[str] = set()

    def update(self, view: RunState, state: ClusterState) -> Completion:
        """Evaluate the steps for this run state and cluster state, and return this object."""
        stale = self._stale_steps(view, state)
        self._inputs = view, state
        if stale is None or not all(self._holds(s, view, state) for s in stale & self.done):
            self._reset()
            stale = set(self.pending)
        self._may_have_drifted |= stale
        self.attempted -= stale
        self.attempted.update(s for s in stale - self.done if view.step(s).attempts)
        queue = sorted(self._positions[s] for s in stale & self.ready)
        while queue:
            step = self._plan.steps[heappop(queue)]
            if self._holds(step.id, view, state):
                for unblocked in self._complete(step, view):
                    heappush(queue, self._positions[unblocked])
        return self

    def in_order(self, step_ids: Iterable[str]) -> list[Step]:
        """Return the steps with these IDs in plan order."""
        return [self._plan.steps[i] for i in sorted(map(self._positions.__getitem__, step_ids))]

    def drift_reason(self, state: ClusterState) -> str | None:
        """Return the result of `drift.detect_drift` for the pending steps. `state` must be the
        cluster state of the last update."""
        locations = {
            p for s in self.in_order(self._may_have_drifted) for p in ("", s.action.location)
        }
        steps = self.in_order({s for p in locations for s in self._by_location[p]} - self.done)
        reason = drift.detect_drift(self._plan, steps, state)
        if not reason:
            self._may_have_drifted.clear()
        return reason

    def _stale_steps(self, view: RunState, state: ClusterState) -> set[str] | None:
        """Return the IDs of the steps that must be evaluated again, or None if all must be."""
        if self._inputs is None or _shared_inputs(*self._inputs) != _shared_inputs(view, state):
            return None
        old_view, old = self._inputs
        if old_view is view and old is state:
            return set()
        histories = {h.id for h in differences(old_view.steps.values(), view.steps.values())}
        if not histories.isdisjoint(self.done):
            return None
        hosts = {h.name for h in differences(old.hosts, state.hosts)}
        for before, group in zip(old.groups, state.groups, strict=False):
            hosts.update(m.name for m in differences(before.machines, group.machines))
        hosts.update(machines.in_replacement(old) ^ machines.in_replacement(state))
        for each in (old, state):
            hosts.update(x.host for x in each.members)
            hosts.update(x.host for x in each.api_servers)
        nodes = (*differences(old.nodes, state.nodes), *filter(None, map(state.node_on, hosts)))
        locations = {"", *hosts, *(name for node in nodes for name in (node.name, node.host))}
        return {s for p in locations for s in self._by_location[p]} | (
            self._positions.keys() & histories
        )

    def _holds(self, step_id: str, view: RunState, state: ClusterState) -> bool:
        step = self._plan.steps[self._positions[step_id]]
        if isinstance(step.action, Finalization) and _has_stale_snapshot(step, view, state):
            later = map(view.step, self._guarded_steps(step_id))
            if not any(history.attempts or history.done for history in later):
                return False
        return _is_satisfied(step, view, state, self._last_change.get(step_id, 0))

    def _guarded_steps(self, step_id: str) -> list[str]:
        """Return the IDs of the first steps after a point of no return, not counting the updates of
        the installer's configuration, which are reversible."""
        guarded, queue = [], list(self._dependents[step_id])
        while queue:
            step = self._plan.steps[self._positions[queue.pop()]]
            if isinstance(step.action, _INSTALLER_ACTIONS):
                queue += self._dependents[step.id]
            else:
                guarded.append(step.id)
        return guarded

    def _complete(self, step: Step, view: RunState) -> list[str]:
        """Mark a step as complete, and return the IDs of the steps that become ready."""
        history = view.step(step.id)
        self.done.add(step.id)
        del self.pending[step.id]
        self.ready.remove(step.id)
        self.attempted.discard(step.id)
        self._may_have_drifted.add(step.id)  # The component's next step now has a current source.
        if not history.done:
            self.unrecorded.append(step.id)
        if step.slot:
            self.last_in_slot[step.slot.rollout][step.slot.node] = history
        own_change = history.number if step.action.MUST_PERSIST else 0
        change = max(self._last_change.get(step.id, 0), own_change)
        for later in self._dependents[step.id]:
            self._last_change[later] = max(self._last_change.get(later, 0), change)
            self._unmet[later] -= 1
        unblocked = [later for later in self._dependents[step.id] if not self._unmet[later]]
        self.ready.update(unblocked)
        return unblocked


def _shared_inputs(view: RunState, state: ClusterState) -> object:
    """Return the inputs of `_is_satisfied` that can affect the steps of any worker."""
    skipped = view.quarantined, view.skipped_hosts
    return skipped, is_unread(state, "nodes"), is_unread(state, "machines")


def _has_stale_snapshot(step: Step, view: RunState, state: ClusterState) -> bool:
    """Return whether an earlier runner process passed this point of no return, and the etcd
    snapshot that it took is too old."""
    history, now = view.step(step.id), state.taken_at
    # A timestamp at or after this process's start came from a clock that was ahead.
    latest = min(now, view.resumed_at or 0.0)
    fresh = (
        history.ended_at is not None and now - SNAPSHOT_MAX_AGE_SECONDS <= history.ended_at < latest
    )
    return history.done and history.number <= view.resumed and not fresh


def _is_satisfied(step: Step, view: RunState, state: ClusterState, changed: int) -> bool:
    """Return whether a step has achieved its result. The cluster state decides this, and the
    journal is used for results that the cluster state cannot show.

    A soak or approval step must be repeated if it completed before the last change that it guards.
    """
    action, history = step.action, view.step(step.id)
    if view.skips(action):
        return True
    if isinstance(action, Gate):
        obsolete = action.condition is not None and gate_condition.is_obsolete(
            action.condition, state
        )
        return obsolete or (history.done and history.number > changed)
    if not history.done:
        # The cluster state does not show whether a check or the last hooks have run.
        ends_with_checks = (
            action.maintenance
            or action.ENDS_WITH_CHECKS
            or any(name.startswith(NODE_BOUND) for name in history.milestones)
        )
        must_run = isinstance(action, ConvergeEtcd) or (history.attempts and ends_with_checks)
        return not must_run and not history.running and action.is_complete(state) is True
    if isinstance(action, ConvergeEtcd):
        return action.is_complete(state) is not False
    return not action.MUST_PERSIST or drift.is_still_applied(action, state)
