"""The safety invariants that must hold throughout an upgrade.

The planner checks them for every step that it adds (`broken_by`), and `decide` checks them again
before it starts the step. Both use a projected state, so a violation is found before it happens.

1. etcd keeps quorum. With one or two members it cannot, and the plan announces the downtime.
2. At most one etcd member and at most one API server are down at the same time.
3. No component violates the version skew policy against any live component. An API server counts
   as the version that it emulates.
4. At least one API server is serving, unless the cluster has only one.
"""

from __future__ import annotations

from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.preflight import quorum, skew


def violations(state: ClusterState) -> tuple[str, ...]:
    """Return a message for each safety invariant that this cluster state violates."""
    found = list(skew.skew_violations(state))
    voters = state.voters
    down = [m.name for m in voters if not m.healthy]
    if not quorum.restart_causes_outage(state) and not quorum.has_quorum(state):
        found.append(
            f"etcd has {len(voters) - len(down)} of {len(voters)} voters healthy and needs "
            f"{quorum.size(len(voters))} for quorum."
        )
    elif len(down) > 1:
        found.append(f"etcd members {', '.join(down)} are down at the same time.")
    servers = state.api_servers
    not_serving = [a.host for a in servers if not state.is_serving(a.host)]
    if len(servers) > 1 and len(not_serving) == len(servers):
        found.append("no API server serves through the load balancer.")
    elif len(not_serving) > 1:
        found.append(f"API servers {', '.join(not_serving)} are out of service at the same time.")
    return tuple(found)


def broken_by(action: Action, state: ClusterState) -> tuple[str, ...]:
    """Return the safety rules that an action would newly violate, either while it runs or after it
    completes."""
    moments = (action.during(state), action.after(state))
    found = [v for moment in moments if moment is not state for v in violations(moment)]
    before = set(violations(state) if found else ())
    return tuple(v for v in dict.fromkeys(found) if v not in before)
