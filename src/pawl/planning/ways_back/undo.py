"""How each kind of step goes back, told from the step and the cluster as it is now.

What closes a way:
  etcd            the old binary refuses to start once the cluster version has gone past its minor;
                  then the online downgrade is the way, where etcd offers one
  API servers     once one of them serves the new minor itself, objects may be stored that the old
                  binary does not know; until then (the two-step upgrade) the old binary is the way
  a canary        without emulation, the first API server rolls back as a best effort until a second
                  component is upgraded
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from pawl.model.actions import (
    AddControlPlane,
    AddNode,
    CloseNodes,
    EnableEtcdDowngrade,
    FinishEmulation,
    InstallAddOn,
    RetireControlPlane,
    RetireNode,
    SwapApiServer,
    SwapController,
    SwapControlPlaneNode,
    SwapNode,
    UpgradeAddOns,
)
from pawl.model.actions.action import Action, Swap
from pawl.model.actions.etcd_member import SwapMember
from pawl.model.facts import marks
from pawl.model.facts.add_ons import name_of, release_of
from pawl.model.facts.cluster import ApiServer, ClusterState
from pawl.model.facts.effective_version import effective
from pawl.model.plan import Exit
from pawl.model.version import Minor, Version, minor_of
from pawl.planning.etcd import coming_minor
from pawl.rules import etcd, skew
from pawl.rules.canary import canary_host
from pawl.rules.versions import version_of

AddedOrRetired = AddNode | RetireNode | AddControlPlane | RetireControlPlane
BEST_EFFORT = "best-effort"
"""The name of the rollback path of a canary API server."""


class Undo(NamedTuple):
    """How a step goes back. `closed`: not without a loss, and `exit.how` says why. `stays`: why a
    part of it cannot, and stays as it is; "" where all of it goes back."""

    exit: Exit
    closed: bool = False
    stays: str = ""

    @property
    def best_effort(self) -> bool:
        return self.exit.name == BEST_EFFORT


def _way(name: str, how: str) -> Undo:
    return Undo(Exit(name=name, how=how))


def _closed(why: str) -> Undo:
    return Undo(Exit(name="none", how=why), closed=True)


def undo(action: Action, state: ClusterState) -> Undo | None:
    """Return how the step goes back; None where it has changed nothing that still stands."""
    match action:
        case FinishEmulation():
            return _serves(action.host, Minor.parse(action.target), state)
        case SwapControlPlaneNode():
            return _control_plane_node(action, state)
        case Swap() if not _stands(action, state):
            return None
        case SwapMember():
            return _etcd(action, state)
        case SwapApiServer():
            return _api_server(action, state)
        case SwapController():
            return _controller(action, state)
        case SwapNode():
            return _way("old-binary", f"Nodes go back to kubelet {action.source}, drained again.")
        case Swap():
            how = f"{action.component} goes back to {action.source}, node by node."
            return _way("old-binary", how)
        case EnableEtcdDowngrade():
            return _CANCEL if _lowering(state) else None
        case AddControlPlane() | RetireControlPlane():
            return _control_plane_machine(action, state)
        case AddNode() | RetireNode():
            return _node_machine(action, state)
        case CloseNodes():
            closed = any(marks.closed(n) for n in state.nodes if n.name in action.nodes)
            return _OLD_NODES if closed else None
        case UpgradeAddOns() if changed := action.changed(state):
            names = " and ".join(map(name_of, changed))
            return _way("old-add-on", f"The old images of {names} are put back.")
        case InstallAddOn() if release_of(state.add_on(action.workload)) == action.new:
            how = f"{name_of(action.workload)} goes back to {action.old}, by the same command."
            return _way("old-add-on", how)
    return None


def _stands(action: Swap, state: ClusterState) -> bool:
    """Return whether the swap left anything to undo, even if only half of it."""
    if action.source in ("", action.target):
        return False
    own = {"emulate": ""} if action.emulate else {}
    exchanged = replace(action, source=action.target, target=action.source, **own)
    return exchanged.reached(state) is not True


# -- etcd ------------------------------------------------------------------------------------------


def _etcd(action: SwapMember, state: ClusterState) -> Undo:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source > target:  # it was a way down
        if _lowering(state):
            return _CANCEL
        return _way("upgrade", f"etcd goes forward to {source} again.")
    cluster = coming_minor(state) or source.minor_line
    if cluster <= source.minor_line:
        return _way(
            "old-binary", f"etcd members go back to {source} on their present data, one by one."
        )
    rule = etcd.downgrade_rule(cluster, source.minor_line)
    if rule is not None and source >= rule.at_least:
        return _way("downgrade", f"etcd goes back to {source} by its online downgrade.")
    return _closed(
        f"etcd's cluster version is {cluster}: etcd {source} refuses to start, and there is no "
        "online downgrade to it."
    )


def _lowering(state: ClusterState) -> bool:
    """Return whether a downgrade is enabled and a member still runs the newer binary."""
    pinned = [m for x in state.members if (m := minor_of(x.downgrade_target or ""))]
    run = [m for x in state.members if (m := minor_of(x.version or ""))]
    return bool(pinned) and (len(run) < len(state.members) or max(run) > min(pinned))


_CANCEL = _way(
    "downgrade-cancel",
    "The downgrade is cancelled; members that were lowered get the newer binary.",
)


# -- the control plane -----------------------------------------------------------------------------


def _server(host: str, state: ClusterState) -> ApiServer | None:
    """Return the API server of this host, or of the machine that has taken its place since."""
    same = (a for a in state.api_servers if marks.base(a.host) == marks.base(host))
    return state.api_server(host) or next(same, None)


def _serves(host: str, minor: Minor, state: ClusterState) -> Undo | None:
    """Return the closed way back if this API server serves `minor` or newer without emulation."""
    server = _server(host, state)
    if server is not None and server.version is None:  # stopped: what it was started as, last
        last = version_of("kube-apiserver", server, state)
        server = replace(server, version=str(last) if last else None)
    acts_as = effective(server, state) if server else None
    if acts_as is None or acts_as < minor:
        return None
    return _closed(
        f"API servers serve {acts_as} without emulation, and may have stored what older binaries "
        "do not know."
    )


def _api_server(action: SwapApiServer, state: ClusterState) -> Undo:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source.minor_line > target.minor_line:
        return _closed(f"It goes back already; forward again is a new plan to {source}.")
    server = state.api_server(action.host)
    if action.emulate and server is not None and server.version is None:
        return _control_plane(source)  # it was stopped, and is never started but as the old minor
    crosses = source.minor_line < target.minor_line and not action.emulate
    if crosses and canary_host(state, target.minor_line) == action.host:
        return _way(
            BEST_EFFORT,
            f"The canary API server on {action.host} returns to {source} on the current data. "
            "This is best effort: Kubernetes does not support downgrades, and fields that only "
            f"{target.minor_line} knows may be lost.",
        )
    return _serves(action.host, source.minor_line + 1, state) or _control_plane(source)


def _controller(action: SwapController, state: ClusterState) -> Undo:
    source, target = Version.parse(action.source), Version.parse(action.target)
    if source.minor_line > target.minor_line:
        return _closed(f"It goes back already; forward again is a new plan to {source}.")
    span = skew.api_range(state)
    if span is not None and span[1] > source.minor_line:
        return _way("old-binary", f"Controllers go back to {source}; API servers stay.")
    return _control_plane(source)


def _control_plane_node(action: SwapControlPlaneNode, state: ClusterState) -> Undo | None:
    closed = _serves(action.host, Minor.parse(action.target), state)
    if not any(_stands(part, state) for part in action.apart):
        return closed
    how = f"Kubelets and controllers of control planes go back to {action.source}, drained again"
    if etcd := next((c.source for c in action.changes if isinstance(c, SwapMember)), ""):
        how = f"{how}, and etcd to {etcd}"
    if closed is None:
        return _way("old-binary", f"{how}.")
    return Undo(Exit(name="old-binary", how=f"{how}; API servers stay."), stays=closed.exit.how)


def _control_plane(source: Version) -> Undo:
    how = f"API servers and controllers go back to {source}, which knows all that was stored."
    return _way("old-binary", how)


def _control_plane_machine(
    action: AddControlPlane | RetireControlPlane, state: ClusterState
) -> Undo | None:
    old, new = pair(action)
    if not action.source:
        return None
    source = Version.parse(action.source)
    if closed := _serves(new, source.minor_line + 1, state):
        return closed
    server = state.api_server(new)
    if server is None:
        return None
    if server.version == action.source and state.machine(old) is None:
        return None  # it went back already
    return _way(
        "old-binary",
        f"The control plane goes back to {source}: new machines are retired where the old one "
        "still stands, and run the old binary where it does not.",
    )


# -- nodes -----------------------------------------------------------------------------------------


def _node_machine(action: AddNode | RetireNode, state: ClusterState) -> Undo | None:
    old, new = pair(action)
    still = state.node(old)
    there = state.node(new) is not None or state.machine(new) is not None
    if not there and not (still is not None and marks.touched(still)):
        return None
    return _OLD_NODES


_OLD_NODES = _way(
    "old-nodes",
    "Old nodes that still stand take pods again, the others are made anew at the old version; the "
    "new ones are retired.",
)


def pair(action: AddedOrRetired) -> tuple[str, str]:
    """Return the names of the old machine and of the new one that takes its place."""
    match action:
        case AddNode() | AddControlPlane():
            return action.replaces, action.machine
        case RetireNode():
            return action.node, action.successor
        case RetireControlPlane():
            return action.host, action.successor
