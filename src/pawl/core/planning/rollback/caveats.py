"""The warnings about rollbacks that Kubernetes does not support."""

from __future__ import annotations

from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.findings import Finding, Severity, finding
from pawl.core.model.plan import Step
from pawl.core.model.version import Version
from pawl.core.planning.rollback.undo import StepRollback
from pawl.core.preflight import canary


def downgrade_warning(release: Version) -> Finding:
    """Return the warning for a finalized upgrade that returns to `release`."""
    return finding(
        "C029",
        "control plane",
        f"returns to {release.minor_line} with its current data. Kubernetes does not support "
        "downgrades in general, and version emulation is an alpha feature. On real clusters, pawl "
        "has been tested only from 1.34 to 1.33 and from 1.31 to 1.30.",
        "Review the readiness findings. If the old version fails, upgrade again.",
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
