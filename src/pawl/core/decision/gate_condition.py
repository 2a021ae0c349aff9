"""Evaluates the condition that a soak or approval step places on the running versions, such as
"every etcd member except etcd-1 has been upgraded".

The planner writes the condition into the plan, where the approver can read it. The step asserts it
at its start and at its end. Once a component that the step held back has been upgraded, the step is
obsolete, so a run that has lost its journal does not repeat the soak.
"""

from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.version import Minor, has_reached


def describe_condition(guarded: CheckpointCondition) -> str:
    """Describe the condition of a soak or approval step as text, such as "etcd 3.6.14 runs on
    etcd-2 and not yet on etcd-1"."""
    release, held = f"{guarded.component} {guarded.version}", ", ".join(guarded.held_back)
    if not guarded.new:
        return f"{release} does not run on {held} yet"
    verb = f"emulates {guarded.emulated_version}" if guarded.emulated_version else "runs"
    text = f"{release} {verb} on {', '.join(guarded.new)}"
    return f"{text} and not yet on {held}" if held else text


def unknown_version_message(guarded: CheckpointCondition, state: ClusterState) -> str | None:
    """Return a message that names the upgraded hosts on which the component does not report its
    version, or None if it reports a version on all of them."""
    hosts = ", ".join(h for h, version in _new(guarded, state) if version is None)
    return f"{guarded.component} on {hosts} does not report its version." if hosts else None


def unmet_reason(guarded: CheckpointCondition, state: ClusterState) -> str | None:
    """Return a message if a host runs an older version than a soak or approval step requires,
    otherwise None."""
    for host, version in _new(guarded, state):
        if has_reached(version, "", guarded.version) is False:
            return f"{guarded.component} on {host} runs {version}, not {guarded.version}."
    return None


def is_obsolete(guarded: CheckpointCondition, state: ClusterState) -> bool:
    """Return whether a soak or approval step is obsolete, because a component whose upgrade had to
    wait for that step has already been upgraded."""
    if guarded.emulated_version:
        old = Minor.parse(guarded.emulated_version)
        served = [
            effective_api_server_minor(a, state) for a in state.api_servers if a.host in guarded.new
        ]
        return any(minor is not None and minor > old for minor in served)
    held = _versions(guarded.component, state)
    return any(has_reached(held.get(h), "", guarded.version) for h in guarded.held_back)


def _new(guarded: CheckpointCondition, state: ClusterState) -> list[tuple[str, str | None]]:
    """Return (host, running version) for each upgraded host that is still in the cluster."""
    found = _versions(guarded.component, state)
    return [(host, found[host]) for host in guarded.new if host in found]


def _versions(component: str, state: ClusterState) -> dict[str, str | None]:
    """Return the running versions by host, and by node for kubelets."""
    match component:
        case "etcd":
            return {m.host: m.version for m in state.members}
        case "kube-apiserver":
            return {a.host: a.version for a in state.api_servers}
        case "kubelet":
            return {n.name: n.kubelet for n in state.nodes}
    raise ValueError(f"no gate guards {component}")
