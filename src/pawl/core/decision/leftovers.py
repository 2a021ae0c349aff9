"""Determines what the unfinished steps of a stopped run have left out of service."""

from collections.abc import Iterator

from pawl.core.model.actions import NodeAction, RepairComponent, UpgradeNode
from pawl.core.model.actions.action import Action, ComponentAction, is_unread
from pawl.core.model.facts import machines, markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import RunState


def unfinished_steps(plan: Plan, view: RunState) -> list[Step]:
    """Return the steps that have started and then failed or were interrupted."""
    return [s for s in plan.steps if view.step(s.id).attempts and not view.step(s.id).done]


def actions_to_inspect(plan: Plan, view: RunState) -> list[Action]:
    """Return the actions of the unfinished steps, and of the failed steps that count as done
    because their component runs the new version."""
    failed = (s for s in plan.steps if view.step(s.id).done and view.step(s.id).last_failure)
    return [step.action for step in (*unfinished_steps(plan, view), *failed)]


def has_unstarted_kubelet(action: UpgradeNode, state: ClusterState) -> bool:
    """Return whether the new kubelet is installed while the old one is still running.

    A host reports no running version once the binary has been replaced, but the Node object does.
    """
    kubelet = state.installed(action.on(state), "kubelet")
    return (
        kubelet.state == "up"
        and kubelet.selected_version == action.target != action.source
        and (kubelet.running_version or action.runs(state)) == action.source
    )


def is_unchanged(action: NodeAction, state: ClusterState) -> bool:
    """Return whether the node has its old kubelet, and runs all components that the step stops."""
    kubelet = state.installed(action.on(state), "kubelet")
    versions = (kubelet.running_version, kubelet.selected_version)
    is_upgraded = isinstance(action, UpgradeNode) and action.target in versions
    return kubelet.state == "up" and not is_upgraded and not _stopped_components(action, state)


def _stopped_components(action: ComponentAction | NodeAction, state: ClusterState) -> list[str]:
    """Return the components that are down or in a crash loop, of those that the step may stop."""
    host = state.host(action.on(state))
    names = {install.component for install in action.installs(state)} | {
        *action.maintenance.components
    }
    if isinstance(action, RepairComponent):
        names.clear()  # Its component was already down.
    names.update(action.restarts if isinstance(action, UpgradeNode) else ())
    return [
        it.component
        for it in (host.installed if host else ())
        if it.state not in ("", "up") and (it.component in names or it.stopped_by_pawl)
    ]


def describe_leftovers(plan: Plan, view: RunState, state: ClusterState) -> list[str]:
    """Return a phrase for each object that the run has left out of service or partly changed, and
    for each source that could not be read to find out."""
    actions = actions_to_inspect(plan, view)
    found = [phrase for action in actions for phrase in _host_leftovers(action, state)]
    backends = {*view.drained, *machines.in_replacement(state)}
    found += [
        f"API server {backend.host} is drained from the load balancer"
        for backend in state.balancer
        if backend.admin != "ready" and backend.host in backends and state.host(backend.host)
    ]
    if view.drained and is_unread(state, "load balancer"):
        found.append(f"API server {abbreviate(view.drained)} may be drained from the load balancer")
    if is_unread(state, "nodes"):
        found += [f"node {action.node} may be cordoned" for action in actions if action.node]
    found += [f"node {n.name} is cordoned" for n in state.nodes if markers.is_cordoned_by_pawl(n)]
    if excluded := [n.name for n in state.nodes if n.load_balancer_exclusion == "pawl"]:
        found.append(f"the label {markers.LOAD_BALANCER_EXCLUSION} is on {abbreviate(excluded)}")
    if tainted := [node.name for node in state.nodes if markers.has_pawl_taint(node)]:
        found.append(f"pawl's taint is on {abbreviate(tainted)}")
    found += [
        f"the replacement of machine {replacement.machine.name} is unfinished"
        for progress in state.progress
        for replacement in progress.replacements
    ]
    return list(dict.fromkeys(found))


def _host_leftovers(action: Action, state: ClusterState) -> Iterator[str]:
    if not isinstance(action, ComponentAction | NodeAction):
        return
    name = action.on(state)
    if (host := state.host(name)) and not host.reachable:
        yield f"host {name} is unreachable, so its components may be stopped"
        return
    for component in _stopped_components(action, state):
        yield f"{component} on {name} is not running"
    if isinstance(action, UpgradeNode) and has_unstarted_kubelet(action, state):
        yield f"kubelet on {name} runs {action.source}, but {action.target} is installed"
