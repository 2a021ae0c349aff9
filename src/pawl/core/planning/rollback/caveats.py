"""The warnings of a rollback plan."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.findings import Finding, Severity, finding
from pawl.core.model.plan import Plan, Step
from pawl.core.model.version import Version
from pawl.core.planning.downtime import announce_downtime, with_downtime
from pawl.core.planning.rollback.undo import StepRollback
from pawl.core.preflight import canary

TRANSIENT_CODES = ("PAWL-W000", "PAWL-W103", "PAWL-W117", "PAWL-W122", "PAWL-W127")
"""The findings about unreadable or unhealthy workloads, which a rollback does not inherit."""


def drain_warnings(
    upgrade: Plan, steps: Sequence[Step], moves: DrainForecast | None
) -> tuple[Finding, ...]:
    """Return the findings about the drains in a rollback's `steps`, with blockers as warnings.

    Without a new forecast in `moves`, the findings of the upgrade apply, like its downtime.
    """
    if moves is None:
        found = upgrade.findings if any(s.action.node for s in steps) else ()
        lasting = (f for f in found if not f.waived and f.code not in TRANSIENT_CODES)
        return tuple(f for f in lasting if f.code.startswith("PAWL-W"))
    stops_pods = any(
        isinstance(a, GroupAction) or a.maintenance.containerd or a.maintenance.reboot != "never"
        for a in (s.action for s in steps)
    )
    current = (o.without_details() for o in moves.obstacles if stops_pods or o.code != "PAWL-W125")
    return with_downtime(
        (replace(f, severity=Severity.WARNING) if f.is_blocking else f for f in current),
        announce_downtime(steps, moves),
    )


def downgrade_warning(release: Version) -> Finding:
    """Return the warning for a finalized upgrade that returns to `release`."""
    return finding(
        "C029",
        "control plane",
        f"returns to {release.minor_line} with its current data. Kubernetes does not support "
        "downgrades in general, and version emulation is an alpha feature. On real clusters, pawl "
        "has been tested only from 1.34 to 1.33 and from 1.31 to 1.30.",
        "If the old version fails, upgrade again.",
        warn=True,
    )


def best_effort_warning(step: Step, rollback: StepRollback) -> Finding:
    """Return the warning for the rollback of the step that upgraded a canary API server."""
    backup = f"{step.id.partition('/upgrade/')[0]}/{canary.BACKUP}"
    if isinstance(step.action, GroupAction):
        backup = f"control-plane/{step.action.target}/backup"
    return Finding(
        code="PAWL-C029",
        severity=Severity.WARNING,
        subject="control plane",
        message=rollback.path.description,
        remedy=f"If the old binary fails, restore the etcd snapshot of step {backup}.",
    )
