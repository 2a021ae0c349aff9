"""Look up the urgent release notes for an upgrade in pawl's data about Kubernetes releases, and
report the releases that this data does not cover.

Patch releases rarely contain urgent notes, so a missing patch release is a smaller gap than a
missing minor release. Until a minor version's final notes are in the data, those of its
pre-releases stand in for them, and the changes after the last pre-release count like a patch.
"""

import msgspec

from pawl.core.model.release_notes import ReleaseNote
from pawl.core.model.version import Version
from pawl.core.release_data.store import ReleaseData


class UrgentNotes(msgspec.Struct, frozen=True, kw_only=True):
    """The urgent release notes for an upgrade, and the releases that the data does not cover.

    Attributes:
        missing: Minor versions on the upgrade path for which the release data has no notes.
        newer: Patch releases that are newer than the release data, such as "1.37.1 to 1.37.2".
    """

    items: tuple[ReleaseNote, ...] = ()
    missing: tuple[str, ...] = ()
    newer: tuple[str, ...] = ()


def urgent(release_data: ReleaseData, since: Version, to: Version) -> UrgentNotes:
    """Return the urgent release notes after version `since`, up to and including version `to`. The
    result is empty for a downgrade."""
    if not since < to:
        return UrgentNotes()
    items = tuple(
        note
        for note in release_data.notes
        if any(_reached(Version.parse(v), since, to) for v in (note.version, *note.also))
    )
    missing: list[str] = []
    newer: list[str] = []
    minor = since.minor_line
    while minor <= to.minor_line:
        until = release_data.notes_until.get(str(minor))
        first = max(Version.parse(until), since) if until else since
        if minor > since.minor_line and (until is None or (first.pre and minor < to.minor_line)):
            missing.append(str(minor))
        elif minor == to.minor_line and first < to:
            newer.append(_releases_after(first, to))
        minor = minor + 1
    return UrgentNotes(items=items, missing=tuple(missing), newer=tuple(newer))


def _reached(release: Version, since: Version, to: Version) -> bool:
    """Return whether an upgrade includes the changes that were made in `release`.

    A minor upgrade skips later patches of the running minor version, which can be newer than the
    target. If the target contains the same change, the notes of its own minor version list it.
    """
    skipped = release.minor_line == since.minor_line != to.minor_line
    return since < release <= to and not skipped


def _releases_after(last_read: Version, to: Version) -> str:
    if last_read.pre:
        return f"the releases after {last_read}"
    first = Version(last_read.major, last_read.minor, last_read.patch + 1)
    return f"{first} to {to}" if first < to else str(to)
