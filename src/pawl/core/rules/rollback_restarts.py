"""Determines which workloads an older controller manager restarts when it takes over."""

from collections.abc import Iterator, Sequence

from pawl.core.model.actions.action import Action
from pawl.core.model.facts.workloads import ForcedRestart
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import counted
from pawl.core.model.version import minor_of
from pawl.core.model.version_table import REVISION_FORMAT_CHANGED


def restarts_workloads(action: Action) -> bool:
    """Return whether an action starts a controller manager that rejects newer revisions."""
    source, target = minor_of(action.source), minor_of(action.controller_manager_version)
    return bool(source and target and target < REVISION_FORMAT_CHANGED <= source)


def restart_findings(
    restarts: Sequence[ForcedRestart], advice: str = "", *, is_repaired_first: bool = False
) -> Iterator[Finding]:
    """Yield the findings for the restarts. `advice` is another remedy for a rejected pod, which
    does not block the plan if the plan may repair the cause first."""
    for each in restarts:
        subject = Subject.of_workload(each.workload)
        message = f"the old controller manager will restart {counted(each.pods, 'pod')}."
        yield finding(Code.CONTROLLERS_RESTART_PODS, subject, message)
        if each.denial:
            message = f"its pod would be deleted, but a new pod is rejected: {each.denial}"
            remedy = f"{advice} {Code.NEW_POD_REJECTED.remedy}".lstrip()
            yield finding(Code.NEW_POD_REJECTED, subject, message, remedy, warn=is_repaired_first)
