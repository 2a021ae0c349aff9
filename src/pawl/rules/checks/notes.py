"""Report what was looked up before planning: release notes, scan, inventory, and gaps in them."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.compat.changelog.judge import findings as note_findings
from pawl.model.facts.cluster import Unread
from pawl.model.findings import Finding, finding
from pawl.rules.checks.facts import Facts, check
from pawl.rules.plan_evidence import PlanEvidence


@check(K001="an urgent release note needs an acknowledgement", K006="a release note is an advisory")
def release_notes(facts: Facts) -> Iterator[Finding]:
    """Report the urgent release notes that need an acknowledgement, and the advisories."""
    yield from note_findings(facts.evidence.notes if facts.evidence else ())


@check(K002="release notes on the way were not read")
def notes_read(facts: Facts) -> Iterator[Finding]:
    """Find releases on the way whose release notes are not known.

    A missing minor refuses the plan. A patch release newer than the table only warns, because
    patch releases rarely contain urgent notes.
    """
    known = facts.evidence or PlanEvidence()
    remedy = (
        "Read them into the cache with `pawl changelog FROM TO` (--source FILE where there is no "
        "network), then plan again."
    )
    for what in known.notes_unread:
        yield finding("K002", "release notes", what, remedy)
    for what in known.notes_newer:
        yield finding("K002", "release notes", what, remedy, warn=True)


def _not_read(code: str, look: str, unread: Unread) -> Finding:
    """Return the finding about a source that a look could not read.

    `look` names the command, its page in docs/ and the flag that leaves it out.
    """
    return finding(
        code,
        f"{look} of {unread.source}",
        f"could not be read: {unread.why}",
        f"Give pawl the right to read it (docs/{look}.md), waive it by name, or plan with "
        f"--no-{look}, which the plan will say.",
        where=unread.source,
    )


@check(S000="the scan could not read something")
def scan_read(facts: Facts) -> Iterator[Finding]:
    """Find sources that the scan could not read."""
    for unread in facts.evidence.scan_unread if facts.evidence else ():
        yield _not_read("S000", "scan", unread)


@check()
def scanned(facts: Facts) -> Iterator[Finding]:
    """Yield what `pawl scan` found; `pawl.compat.scan.rules` declares its codes."""
    yield from facts.evidence.scan if facts.evidence else ()


@check(A000="the inventory could not read something")
def inventory_read(facts: Facts) -> Iterator[Finding]:
    """Find sources that the inventory could not read: they may hide an add-on."""
    for unread in facts.evidence.inventory_unread if facts.evidence else ():
        yield _not_read("A000", "inventory", unread)


@check()
def inventoried(facts: Facts) -> Iterator[Finding]:
    """Yield what `pawl inventory` found; `pawl.compat.inventory.judge` declares its codes."""
    yield from facts.evidence.inventory if facts.evidence else ()


@check(U013="a binary of the target could not be asked")
def asked(facts: Facts) -> Iterator[Finding]:
    for what in facts.evidence.not_asked if facts.evidence else ():
        yield finding(
            "U013",
            what.source,
            f"was not asked whether it takes the flags and configuration in use: {what.why}. The "
            "tables alone were judged.",
            "pawl artifact fetch COMPONENT VERSION, then plan again on a Linux with Landlock.",
            warn=True,
        )
