"""The safety invariants that must hold throughout an upgrade.

The planner checks them for every step that it adds (`broken_by`), and `decide` checks them again
before it starts the step. Both use a projected state, so a violation is found before it happens.

1. etcd keeps quorum. With one or two members it cannot, and the plan announces the downtime.
2. At most one etcd member and at most one API server are down at the same time.
3. No component violates the version skew policy against any live component. An API server counts
   as the version that it emulates.
4. At least one API server is serving, unless the cluster has only one.

The planner also checks that an approval precedes each irreversible step (`committed_minors`).
"""

from msgspec.structs import replace

from pawl.core.model.actions import EmulateApiServer
from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.version_table import EMULATION_FLOOR
from pawl.core.rules import quorum, skew
from pawl.core.rules.canary import canary_host


def violations(state: ClusterState, *, is_projected: bool = False) -> tuple[str, ...]:
    """Return a message for each safety invariant that this cluster state violates. The messages
    about a projected state are conditional, so that they do not read like an outage."""
    has, are = ("would have only", "would be") if is_projected else ("has", "are")
    found = list(skew.skew_violations(state))
    voters = state.voters
    down = [m.name for m in voters if not m.healthy]
    if not quorum.restart_causes_outage(state) and not quorum.has_quorum(state):
        found.append(
            f"etcd {has} {len(voters) - len(down)} of {len(voters)} voters healthy and needs "
            f"{quorum.size(len(voters))} for quorum."
        )
    elif len(down) > 1:
        found.append(f"etcd members {', '.join(down)} {are} down at the same time.")
    servers = state.api_servers
    not_serving = [a.host for a in servers if not state.is_serving(a.host)]
    if len(servers) > 1 and len(not_serving) == len(servers):
        serves = "would serve" if is_projected else "serves"
        found.append(f"no API server {serves} through the load balancer.")
    elif len(not_serving) > 1:
        found.append(f"API servers {', '.join(not_serving)} {are} out of service at the same time.")
    return tuple(found)


def broken_by(action: Action, state: ClusterState) -> tuple[str, ...]:
    """Return the safety rules that an action would newly violate, either while it runs or after it
    completes."""
    if isinstance(action, EmulateApiServer) and action.before_nodes:
        state = replace(state, nodes=())
    moments = (m for m in (action.during(state), action.after(state)) if m is not state)
    found = [v for moment in moments for v in violations(moment, is_projected=True)]
    before = set(violations(state, is_projected=True) if found else ())
    return tuple(v for v in dict.fromkeys(found) if v not in before)


def committed_minors(before: ClusterState, after: ClusterState, target: Target) -> list[Minor]:
    """Return the etcd and Kubernetes minor versions whose point of no return a change passes."""
    parts = ("members", "api_servers", "controllers")
    if all(getattr(before, part) is getattr(after, part) for part in parts):
        return []  # Most steps of a large plan change only a worker.
    changes = (
        (_etcd_minor(before), _etcd_minor(after)),
        (_kubernetes_minor(before, target), _kubernetes_minor(after, target)),
    )
    return [new for old, new in changes if old and new and new > old]


def _etcd_minor(state: ClusterState) -> Minor | None:
    """Return etcd's cluster version, which rises as soon as all members run a newer binary."""
    minors = [minor_of(m.cluster_version or "") for m in state.members]
    running = [minor for m in state.members if (minor := minor_of(m.version or ""))]
    if running and len(running) == len(state.members):
        minors.append(min(running))
    return max(filter(None, minors), default=None)


def _kubernetes_minor(state: ClusterState, target: Target) -> Minor | None:
    """Return the newest minor version that an API server serves. If the plan cannot use emulation,
    a canary does not count, because it can still return to its old binary."""
    if (span := skew.api_range(state)) is None:
        return None
    newest = span[1]
    uses_emulation = target.two_step and newest > EMULATION_FLOOR
    return newest + -1 if not uses_emulation and canary_host(state, newest) else newest
