"""Derive versions and the progress of each phase and node from a plan and the state of its run."""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Version
from pawl.core.planning.render import PHASES
from pawl.core.report.tracks import versions_after

NodeState = Literal["failed", "stopped", "running", "partial", "pending", "done"]
API_SERVER = "kube-apiserver"
ROLES = {**dict.fromkeys(CONTROL_PLANE, "Control plane"), "etcd": "etcd", "kubelet": "Workers"}
"""Maps each component to the group, such as "Workers", in which the web UI shows its node. If a
plan changes several components on a node, the first in this order determines the group and the
version that is shown."""


class Node(NamedTuple):
    """A node or host, with the version that it runs according to the journal ("" if unknown)."""

    name: str
    state: NodeState
    version: str


class NodeGroup(NamedTuple):
    """The nodes with one role, in the order in which the plan changes them."""

    role: str
    nodes: tuple[Node, ...]


def kubernetes_versions(plan: Plan) -> tuple[str, str]:
    """Return the API server version before and after a plan."""
    source = target = plan.source.releases.get("kubernetes", "")
    for step in plan.steps:
        for component, _, version in versions_after(step.action):
            if component == API_SERVER and version:
                target = version
    return source, target


def releases_of(versions: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the Kubernetes versions of the control plane and the kubelets, oldest first."""
    found = {version for name in (*CONTROL_PLANE, "kubelet") for version in versions.get(name, ())}
    return sorted(found, key=Version.parse)


def phases(plan: Plan, run: RunState) -> list[tuple[str, int, int]]:
    """Return (name, completed steps, total steps) for each phase of a plan."""
    done: dict[str, list[bool]] = {}
    for step in plan.steps:
        done.setdefault(PHASES[step.phase], []).append(run.step(step.id).done)
    return [(name, sum(steps), len(steps)) for name, steps in done.items()]


def node_groups(plan: Plan, run: RunState, *, alive: bool) -> tuple[NodeGroup, ...]:
    """Return the progress of each node that a plan upgrades or replaces, grouped by role.

    `alive` is whether a process is executing the run.
    """
    changes: dict[str, dict[str, list[tuple[Step, str]]]] = {}
    for step in plan.steps:
        for component, node, version in versions_after(step.action):
            if component in ROLES:
                changes.setdefault(node, {}).setdefault(component, []).append((step, version or ""))
    groups: dict[str, list[Node]] = {}
    for node, by_component in changes.items():
        component = next(c for c in ROLES if c in by_component)
        version = by_component[component][0][0].action.source
        for step, new_version in by_component[component]:
            if run.step(step.id).done:
                version = new_version
        steps = [step for each in by_component.values() for step, _ in each]
        state = _node_state(steps, run, alive=alive)
        groups.setdefault(ROLES[component], []).append(Node(node, state, version))
    return tuple(NodeGroup(role, tuple(nodes)) for role, nodes in groups.items())


def _node_state(steps: Sequence[Step], run: RunState, *, alive: bool) -> NodeState:
    remaining = [state for step in steps if not (state := run.step(step.id)).done]
    if not remaining:
        return "done"
    if alive and any(state.running for state in remaining):
        return "running"
    if any(state.failures for state in remaining):
        return "failed"
    if any(state.attempts for state in remaining):
        return "stopped"
    return "partial" if len(remaining) < len(steps) else "pending"
