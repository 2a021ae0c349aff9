"""pawl upgrades self-hosted Kubernetes clusters on VMs, one verified step at a time.

This module exports the public Python API (docs/reference/python.md). The imports are lazy, so that
`pawl --version` starts quickly.
"""

lazy from pawl.app.operator_commands import approve
lazy from pawl.app.planning.goal import Goal
lazy from pawl.app.planning.plan import plan
lazy from pawl.app.rehearsals.rehearse import rehearse
lazy from pawl.app.reporting.report import report_on
lazy from pawl.app.reporting.status import status
lazy from pawl.app.run import run
lazy from pawl.app.runs.progress import Progress
lazy from pawl.app.wiring import open_session
lazy from pawl.core.model.pawl_version import __version__

__all__ = [
    "Goal",
    "Progress",
    "__version__",
    "approve",
    "open_session",
    "plan",
    "rehearse",
    "report_on",
    "run",
    "status",
]
