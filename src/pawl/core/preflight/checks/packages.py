"""Checks for the Debian and RPM packages that a plan installs or may roll back to."""

from collections.abc import Iterable, Iterator

from pawl.core.model.binaries import Binaries
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.packages import package_files
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.preflight.checks.facts import Exempt, Facts, check


def unverified_packages(binaries: Iterable[Binaries]) -> Iterator[Finding]:
    """Yield a finding for each release whose packages have no trusted signature."""
    rows = (row for row in binaries if row.released and package_files(row.files))
    for subject in sorted({f"{r.component} {r.version}" for r in rows if not r.verified_by}):
        yield finding(
            Code.PACKAGE_UNVERIFIED,
            subject,
            "has packages without a signature that the hosts' package manager trusts, and their "
            "scripts would run as root.",
        )


@check(Exempt.IN_PLANNER)
def package_signatures(facts: Facts) -> Iterator[Finding]:
    return unverified_packages(facts.binaries)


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
