"""What must hold all the while, asked of a state that was observed or projected.

The planner asks it of every step that it adds (`broken_by`), the decision of the step that it is
about to start: so the hard invariants are asserted twice, over states that nobody had to wait for.

The invariants:
  1. etcd keeps quorum, unless it has one or two members, in which case the plan announces downtime;
  2. at most one etcd member and at most one API server are down at once;
  3. no component breaches the version skew policy against any live one (an API server counts as
     what it emulates);
  4. at least one API server serves, unless there is a single one.
"""

from __future__ import annotations

from pawl.model.actions.action import Action
from pawl.model.facts.cluster import ClusterState
from pawl.rules import quorum, skew


def violations(state: ClusterState) -> tuple[str, ...]:
    """Return one sentence for each invariant that this state breaks."""
    found = list(skew.breaches(state))
    voters = state.voters
    down = [m.name for m in voters if not m.healthy]
    if not quorum.announced_outage(state) and not quorum.kept(state):
        found.append(
            f"etcd has {len(voters) - len(down)} of {len(voters)} voters healthy and needs "
            f"{quorum.size(len(voters))} for quorum."
        )
    elif len(down) > 1:
        found.append(f"etcd members {', '.join(down)} are down at once.")
    servers = state.api_servers
    silent = [a.host for a in servers if not state.serves(a.host)]
    if len(servers) > 1 and len(silent) == len(servers):
        found.append("no API server serves through the load balancer.")
    elif len(silent) > 1:
        found.append(f"API servers {', '.join(silent)} are out of service at once.")
    return tuple(found)


def broken_by(action: Action, state: ClusterState) -> tuple[str, ...]:
    """Return which invariants it would break that hold now, at its worst moment or at its end."""
    before = set(violations(state))
    moments = (action.during(state), action.after(state))
    found = (v for moment in moments for v in violations(moment) if v not in before)
    return tuple(dict.fromkeys(found))
