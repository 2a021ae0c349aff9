"""Decides how a run continues when workers join, are deleted or become unavailable."""

from pawl.core.model.actions import Soak
from pawl.core.model.commands import suggestion
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.rules.excluded_workers import Exclusion, Worker, exclude


def has_outage(state: ClusterState) -> bool:
    """Return whether any source is unreadable or any node is not Ready."""
    return not state.complete or False in state.node_index.counts("ready")


def exclusion(plan: Plan, view: RunState, state: ClusterState, policy: PolicyConfig) -> Exclusion:
    """Return the workers whose state must not block the run."""
    at_planning = plan.source.cordoned
    if not has_outage(state) and state.node_index.counts("name").keys() <= at_planning.keys():
        return Exclusion()
    planned, managed, busy = {*at_planning, *view.successors}, set[str](), set[str]()
    for step in plan.steps:
        action, history = step.action, view.step(step.id)
        planned.add(action.location)
        if action.REMOVES_MACHINE:
            managed.update(action.affected_hosts)
        if history.running:
            busy.update(view.successors if _is_group_soak(step) else ())
            busy.update(_canaries(step) if action.NON_DISRUPTIVE else action.affected_hosts)
    # A machine whose Node was deleted matters only if the plan removes that machine.
    planned = {name for name in planned if name in managed or state.node(name)}
    limits, changed = policy.limits, changed_nodes(plan, view)
    return exclude(state, plan.target, limits, planned=planned, busy=busy, changed=changed)


def changed_nodes(plan: Plan, view: RunState) -> set[str]:
    """Return the names of the nodes that the run has started to change or create."""
    actions = (s.action for s in plan.steps if view.step(s.id).attempts)
    return {a.node for a in actions if a.node} | view.successors


def deleted_workers(plan: Plan, state: ClusterState, config: Config) -> set[str]:
    """Return the worker nodes that were deleted after planning, except those that the plan
    removes."""
    deleted = plan.source.cordoned.keys() - state.node_index.counts("name").keys()
    if not deleted or any(u.source == "nodes" for u in state.unread):
        return set()
    if len(deleted) == len(plan.source.cordoned):
        # A list without any known node is no evidence against a kubelet that is still running.
        placement = plan.source.placement.items()
        deleted -= {n for n, (host, _, _) in placement if state.installed(host, "kubelet").up}
    deleted -= {
        s.action.node or s.action.location
        for s in plan.steps
        if s.action.REMOVES_MACHINE or s.action.on_control_plane or s.action.leaves_balancer(state)
    }
    return deleted - {n for h in config.hosts if h.roles != ("worker",) for n in (h.name, h.node)}


def lost_workers(plan: Plan, view: RunState, state: ClusterState, config: Config) -> list[Worker]:
    """Return the deleted and unavailable workers that the run may skip and has not skipped yet."""
    lost = list(exclusion(plan, view, state, config.policy).unavailable)
    if deleted := deleted_workers(plan, state, config):
        hosts = {h.node_name: h.name for h in config.hosts}
        problem = "was deleted from the cluster"
        lost[:0] = [Worker(node=n, host=hosts.get(n, n), problem=problem) for n in sorted(deleted)]
    return [w for w in lost if w.host not in view.skipped_hosts]


def verification_blocker(
    plan: Plan, view: RunState, state: ClusterState, policy: PolicyConfig
) -> str | None:
    """Return an error message if a worker that the run changed and did not skip is unavailable.

    Such a worker does not block the other nodes, but the run has not succeeded.
    """
    changed = changed_nodes(plan, view) - view.quarantined.keys()
    unavailable = exclusion(plan, view, state, policy).unavailable
    down = [w for w in unavailable if w.node in changed and state.node(w.node)]
    if not down:
        return None
    problems = " ".join(f"Node {w.node} {w.problem} after this run changed it." for w in down)
    return suggestion(
        t"{problems} The change may be the cause. Repair the node or run `kubectl delete node "
        t"{[w.node for w in down]}`, then run `pawl run`."
    )


def needs(step: Step, worker: Worker) -> bool:
    """Return whether the step changes the worker, or monitors it as a canary."""
    return worker.node in (step.action.node, *_canaries(step)) or worker.host == step.action.host


def due_step(plan: Plan, view: RunState, worker: Worker) -> Step | None:
    """Return the step of this worker that could start now, or None if there is none or one of the
    worker's steps is running."""
    steps = [s for s in plan.steps if needs(s, worker) and not view.step(s.id).done]
    if any(view.step(s.id).running for s in steps):
        return None
    return next((s for s in steps if all(view.step(a).done for a in s.after)), None)


def is_canary(plan: Plan, view: RunState, worker: Worker) -> bool:
    """Return whether a soak that has not completed depends on this worker alone."""
    return any(_canaries(s) == (worker.node,) and not view.step(s.id).done for s in plan.steps)


def _is_group_soak(step: Step) -> bool:
    """Return whether the step monitors a canary node whose name the plan does not know."""
    action = step.action
    return isinstance(action, Soak) and action.scope == "node" and action.condition is None


def _canaries(step: Step) -> tuple[str, ...]:
    condition = step.action.condition if isinstance(step.action, Soak) else None
    return condition.new if condition and condition.component == "kubelet" else ()


def dead_worker_advice(plan: Plan, view: RunState, state: ClusterState, config: Config) -> str:
    """Return instructions for continuing without the unavailable workers that block a run, or "" if
    there are none.

    A worker is dead if it is unreachable over SSH and its node is not Ready.
    """
    excluded = exclusion(plan, view, state, config.policy)
    state = excluded.apply(state)
    dead = {
        node.name: host.name
        for node in state.nodes
        if not node.ready
        and (host := state.host(node.host or node.name))
        and not host.reachable
        and host.roles == ("worker",)
    }
    if not dead:
        return excluded.refusal
    names, nodes = ", ".join(dead.values()), list(dead)
    return (
        suggestion(
            t"{excluded.refusal} To continue without the unreachable {names}: run `kubectl delete "
            t"node {nodes}`, then `pawl run`."
        )
    ).lstrip()
