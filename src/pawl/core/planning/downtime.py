"""Predicts the application downtime that a plan announces."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.actions import MaintainNode, NodeAction, ReplaceMachine
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Code, Finding
from pawl.core.model.plan import Step

FINDING_CODES: dict[str, str] = {
    "eviction": Code.EVICTION_DOWNTIME,
    "switchover": Code.PRIMARY_SWITCHOVER,
    "node-bound": Code.NODE_BOUND_POD,
}


def announce_downtime(
    steps: Sequence[Step], moves: DrainForecast | None
) -> tuple[AnnouncedDowntime, ...]:
    """Return the expected outages. A pod that must wait for its own node is also down for the
    duration of the longest step that drains one of its nodes."""

    def complete(d: AnnouncedDowntime) -> AnnouncedDowntime:
        waits = (
            [s.seconds for s in steps if s.action.node in d.nodes]
            if d.cause == "node-bound"
            else []
        )
        return replace(d, seconds=round(d.seconds + max(waits, default=0.0), 1))

    if moves is None:
        return ()
    restarted = {
        s.action.node
        for s in steps
        if s.action.maintenance.reboot != "never" or s.action.maintenance.containerd
    }
    replaced = (s.action for s in steps if isinstance(s.action, ReplaceMachine))
    restarted.update(action.node for action in replaced if not action.surge)
    stopped = [d for d in (*moves.undrained, *moves.stationary) if restarted.intersection(d.nodes)]
    # Only a drained node leaves the load balancers (`steps.service_load_balancers`).
    drained = (s.action for s in steps if isinstance(s.action, NodeAction) and s.action.drain)
    maintained = {action.node for action in drained if action.maintenance}
    stopped += (d for d in moves.unbalanced if maintained.intersection(d.nodes))
    upgraded = {s.action.node for s in steps if not isinstance(s.action, MaintainNode)}
    possible = (replace(d, cause="kubelet") for d in moves.undrained if upgraded & set(d.nodes))
    worst = {d.workload: d for d in (*possible, *moves.downtime, *stopped)}
    changed = {add_on for s in steps for add_on in s.action.changed_add_ons}
    updated = (d for d in moves.add_on_downtime if d.add_on in changed)
    return tuple(map(complete, (*updated, *worst.values())))


def with_downtime(
    findings: Iterable[Finding], downtime: Iterable[AnnouncedDowntime]
) -> tuple[Finding, ...]:
    """Add the predicted duration to each finding that announces downtime."""
    durations = {
        (FINDING_CODES.get(d.cause), d.workload): format_duration(d.seconds) for d in downtime
    }
    return tuple(
        replace(f, message=f"{f.message} Predicted downtime: {duration} per drain.")
        if (duration := durations.get((f.code, f.subject)))
        else f
        for f in findings
    )
