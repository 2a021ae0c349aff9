"""Checks for the Debian and RPM packages that a plan installs or may roll back to."""

from collections.abc import Iterator

from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.preflight.checks.facts import Exempt, Facts, check


@check(Exempt.LATER_ROLLBACK)
def package_availability(facts: Facts) -> Iterator[Finding]:
    """Report the dependencies and rollback packages that the repository does not provide."""
    for row in facts.binaries:
        subject = f"{row.component} {row.version}"
        hosts = abbreviate(list(row.hosts)) if row.hosts else "every node in the plan"
        setting = "containerd_packages" if row.component == CONTAINERD else "packages"
        if row.missing_dependencies:
            yield finding(
                Code.TOOL_MISSING,
                subject,
                f"has package dependencies that are missing on {hosts}, and that pawl cannot "
                f"install from artifacts.{setting}: {', '.join(row.missing_dependencies)}.",
                "Install them with apt or dnf, then plan again.",
            )
        if row.withdrawn:
            yield finding(
                Code.PACKAGE_WITHDRAWN,
                subject,
                f"is not available from artifacts.{setting}, so pawl saves the installed binaries "
                f"on {hosts}. A rollback restores them, but the package database keeps the new "
                "version.",
            )
