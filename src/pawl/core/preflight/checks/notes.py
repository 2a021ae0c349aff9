"""Reports the results of the release note review, `pawl check scan` and `pawl check inventory`,
which run before a plan is made."""

from collections.abc import Iterable, Iterator

from pawl.core.model.commands import command, suggestion
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.release_notes import EvaluatedNote
from pawl.core.model.version import Minor
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.rules import skew


@check(Exempt.NEW_VERSION)
def release_notes(facts: Facts) -> Iterator[Finding]:
    """Report the urgent release notes that an operator must acknowledge, and those that are only
    advisory."""
    yield from note_findings(facts.evidence.notes if facts.evidence else ())


@check(Exempt.NEW_VERSION)
def notes_read(facts: Facts) -> Iterator[Finding]:
    """Report releases in the upgrade path whose release notes are unavailable.

    A missing minor release is a blocker. A patch release that is newer than the release data is
    only a warning, because patch releases rarely contain urgent notes.
    """
    known = facts.evidence or PlanEvidence()
    if not known.notes_unread and not known.notes_newer:
        return
    target = Minor.parse(facts.target.kubernetes)
    since = min([target + -1, *(skew.api_range(facts.state) or ())])
    files = ", ".join(f"CHANGELOG-{since + n}.md" for n in range(1, target - since + 1))
    remedy = suggestion(
        t"Download them with `pawl check changelog {since} {facts.target.kubernetes} "
        t"--refresh`, then plan again. Without internet access, copy {files} from the "
        t"Kubernetes repository to a directory, and set PAWL_CHANGELOGS to that directory."
    )
    for message in known.notes_unread:
        yield finding(Code.NOTES_UNREAD, "release notes", message, remedy)
    for message in known.notes_newer:
        yield finding(Code.NOTES_UNREAD, "release notes", message, remedy, warn=True)


def _unreadable_source(code: Code, command: str, unread: Unread) -> Finding:
    """Return the finding for a data source that `pawl check scan` or `pawl check inventory` could
    not read.

    `command` is "scan" or "inventory", which is also the name of its docs page and its --no-
    option.
    """
    return finding(
        code,
        f"{command} of {unread.source}",
        f"could not be read: {unread.why}",
        f"Fix that error (docs/how-to/{command}.md), waive this finding, or plan with "
        f"--no-{command}, which is recorded in the plan.",
        where=unread.source,
    )


@check(Exempt.NEW_VERSION)
def scan_read(facts: Facts) -> Iterator[Finding]:
    """Report the data sources that `pawl check scan` could not read."""
    for unread in facts.evidence.scan_unread if facts.evidence else ():
        yield _unreadable_source(Code.SCAN_UNREAD, "scan", unread)


@check(Exempt.NEW_VERSION)
def scanned(facts: Facts) -> Iterator[Finding]:
    """Yield the findings of `pawl check scan`."""
    yield from facts.evidence.scan if facts.evidence else ()


@check(Exempt.NEW_VERSION)
def inventory_read(facts: Facts) -> Iterator[Finding]:
    """Report the data sources that `pawl check inventory` could not read, because an installed
    add-on may have been missed as a result."""
    for unread in facts.evidence.inventory_unread if facts.evidence else ():
        yield _unreadable_source(Code.INVENTORY_UNREAD, "inventory", unread)


@check(Exempt.NEW_VERSION)
def inventoried(facts: Facts) -> Iterator[Finding]:
    """Yield the findings of `pawl check inventory`."""
    yield from facts.evidence.inventory if facts.evidence else ()


@check(Exempt.NEW_VERSION)
def untested_binaries(facts: Facts) -> Iterator[Finding]:
    for binary in facts.evidence.not_validated if facts.evidence else ():
        yield finding(
            Code.BINARY_UNTESTED,
            binary.source,
            f"was not tested against the current flags and configuration: {binary.why}. Only the "
            "release data was checked.",
            suggestion(
                t"Run `pawl artifact fetch kubernetes {binary.source.split()[-1]}`, then plan "
                t"again on a Linux system that supports Landlock."
            ),
        )


def note_findings(notes: Iterable[EvaluatedNote]) -> Iterator[Finding]:
    """Yield a blocking finding for each release note that an operator must acknowledge, and a
    warning for each release note that is only advisory.

    A note is skipped if a preflight check reports the same cause with a more precise remedy.
    """
    for note in notes:
        item, minor = note.item, Minor.parse(note.item.version)
        suggested = command(t"pawl check changelog {minor.major}.{minor.minor - 1} {minor}")
        if note.warns:
            remedy = f"This note concerns {note.advisory}. `{suggested}` prints the full text."
            yield finding(Code.ADVISORY_NOTE, item.subject, item.title, remedy, minor=str(minor))
        elif note.blocks and not note.enforced_by:
            yield finding(
                Code.URGENT_NOTE,
                Subject(name=item.subject, part=item.id),
                f"{item.title} [{note.verdict}: {'; '.join(note.evidence)}]",
                f"Read the note with `{suggested}`, act on it, and then run "
                f"`{suggested} --ack {item.id} --by NAME --note TEXT`.",
                minor=str(minor),
            )
