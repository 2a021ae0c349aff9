"""Detects changes made to the cluster outside pawl while a plan is waiting or running.

If an external change reaches a step's planned end state, the step simply counts as done. If a
component runs a version that is neither the plan's source nor its target, the step order may no
longer be safe, so the run halts and a new plan is required.
"""

import re
from collections.abc import Sequence
from itertools import takewhile

from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.actions.api_server import ApiServerAction, FinalizeApiServer
from pawl.core.model.actions.control_plane_node import UpgradeControlPlaneNode
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.plan import Plan, Source, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.version import Minor, Version


def is_still_applied(action: Action, state: ClusterState) -> bool:
    """Return whether the version that a completed step installed is still in place.

    An unhealthy component is not drift, because the next step waits for it to recover. The result
    is always True for steps that change no version.
    """
    return not reverted(action, state)


def reverted(action: Action, state: ClusterState) -> list[ComponentAction]:
    """Return the action's changes whose component runs or emulates an earlier version."""
    return [change for change in _changes(action) if _is_reverted(change, state)]


def reverted_outside(
    plan: Plan, view: RunState, step: Step, state: ClusterState
) -> list[ComponentAction]:
    """Return the changes of a completed step that something other than this run has reverted."""
    history = view.step(step.id)
    if not (history.done and step.action.MUST_PERSIST):
        return []
    rewritten = {  # The repetition of an earlier step installs that step's version.
        (change.component, change.on(state))
        for earlier in takewhile(lambda each: each.id != step.id, plan.steps)
        if view.step(earlier.id).number > history.number
        for change in _changes(earlier.action)
    }
    return [c for c in reverted(step.action, state) if (c.component, c.on(state)) not in rewritten]


def _changes(action: Action) -> tuple[ComponentAction, ...]:
    """Return the action's own change of a version, and the changes that share its restart."""
    if isinstance(action, ApiServerAction | UpgradeControlPlaneNode):
        return (action, *action.changes)
    return (action,) if isinstance(action, ComponentAction) else ()


def _is_reverted(change: ComponentAction, state: ClusterState) -> bool:
    if isinstance(change, FinalizeApiServer) and (server := state.api_server(change.host)):
        # An API server that emulates the previous version again still has the target's binary.
        served = effective_api_server_minor(server, state)
        if served and served < Minor.parse(change.target):
            return True
    return change.is_at_target(state) is False


def same_cluster(source: Source, state: ClusterState, *, may_be_restored: bool) -> Verdict:
    """Check that the observed cluster is the one that a plan was made for.

    The UID of the kube-system namespace identifies a cluster. While the API is down, an etcd member
    ID or data disk does. A snapshot restore changes both of those, and keeps the UID.
    """
    if source.uid and state.uid and source.uid != state.uid:
        return Violated(
            f"the plan was made for another cluster: its kube-system UID is {source.uid}, but this "
            f"cluster's is {state.uid}. Check the kubeconfig in pawl.yaml, or create a new plan."
        )
    planned, found = set(source.members.values()), {m.member_id for m in state.members}
    if source.etcd_cluster and any(m.cluster_id == source.etcd_cluster for m in state.members):
        planned = found  # The members are replaced together with their machines.
    elif source.etcd_cluster and not any(m.cluster_id for m in state.members):
        found = set()
    if planned and found and planned.isdisjoint(found) and not may_be_restored:
        return Violated(
            "etcd has none of the plan's member IDs, so it was restored or belongs to another "
            "cluster. Check `pawl status`, then create a new plan."
        )
    is_identified = state.uid if source.uid else found or not planned
    disks = ((h := state.host(name)) and h.etcd_data == d for name, d in source.disks.items())
    if is_identified or planned & found or any(disks):
        return HOLDS
    return Unknown(
        "cannot identify the cluster, because neither the kube-system namespace nor etcd's member "
        "list could be read. Check `pawl status`."
    )


def detect_drift(plan: Plan, pending: Sequence[Step], state: ClusterState) -> str | None:
    """Describe an external change that invalidates the pending steps, or return None if none
    does."""
    ids = {m.host: m.member_id for m in state.members}
    rebuilt = machines.in_replacement(state)
    # With stacked etcd in groups, a removal checks the ID of its own member.
    for host, member_id in () if plan.source.etcd_cluster else plan.source.members.items():
        if ids and host not in ids and host not in rebuilt:
            return (
                f"etcd member {host} was removed from the member list after the plan was made. "
                "Check the etcd membership, then make a new plan."
            )
        if host in ids and member_id and ids[host] != member_id and host not in rebuilt:
            return (
                f"etcd member {host} has the ID {ids[host]} instead of {member_id}, so it was "
                "removed and added again. Check the etcd membership, then make a new plan."
            )
    checked: set[tuple[str, str]] = set()
    for action in (change for step in pending for change in _changes(step.action)):
        if (action.component, action.location) in checked:
            continue  # Only a component's first pending hop has a current source.
        if action.is_at_target(state):
            continue  # Reached early, or by a later hop.
        checked.add((action.component, action.location))
        source, version = action.source, action.runs(state)
        if not source or version is None or Version.parse(version) == Version.parse(source):
            continue
        # A killed upgrade may have selected the source without starting it. pawl or the watchdog
        # then restarts the release that ran before, which is closer to the rollback's target.
        is_closer = Version.parse(action.target) < Version.parse(version) < Version.parse(source)
        if not (plan.is_rollback and is_closer):
            return (
                f"{action.component} on {action.location} runs {version}, but the plan moves it "
                f"from {source} to {action.target}. It was changed outside pawl. Revert that "
                "change, or run `pawl runs abort` and make a new plan."
            )
    return None


def unread_elsewhere(actions: Sequence[Action], state: ClusterState) -> tuple[Unread, ...]:
    """Return the data sources that could not be read, except those on the hosts that these actions
    are currently changing."""
    hosts = [action.location for action in actions if action.location]
    return tuple(u for u in state.unread if not any(is_about_host(u, name) for name in hosts))


def is_about_host(unread: Unread, name: str) -> bool:
    """Return whether a data source that could not be read belongs to the host `name`. Only whole
    names match, so cp-1 does not match cp-10."""
    return bool(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", unread.source))


def read_error_suffix(component: str, host: str, state: ClusterState) -> str:
    """Return the reason why a component's state could not be read, as a message suffix such as "
    (timed out)", or "" if the reason is unknown."""
    errors = (
        u.why for u in state.unread if u.source.startswith(component) and is_about_host(u, host)
    )
    return next((f" ({why.rstrip('.')})" for why in errors), "")
