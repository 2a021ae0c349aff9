"""Parse CHANGELOG files into the urgent, breaking, removal and deprecation notes of an upgrade.

A file lists releases from the newest down to the alphas. The `# v1.N.0` section covers the whole
minor version, so the sections of its pre-releases only add the urgent notes that it lacks. Patch
releases between the two versions are included. The `category` module classifies each note.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from pawl.check.changelog.category import category as category_of
from pawl.check.changelog.category import is_prose
from pawl.core.model.release_notes import URGENT, Category, ReleaseNote, note_id
from pawl.core.model.version import Minor, Version

NEWEST_PATCH = 9999
"""A placeholder patch number that means the latest patch release of a minor version."""

_VERSION = re.compile(
    r"^# (?:Kubernetes )?v(\d+\.\d+\.\d+(?:-[\w.]+)?)(?: Release Notes)?\s*$", re.M
)
_HEADING = re.compile(r"^(#{2,6})\s+(.*?)\s*$")
_ITEM = re.compile(r"^ {0,3}[-*] +")
_PR = re.compile(
    r"\[#(\d{1,6})\]\(|kubernetes/(?:kubernetes/)?(?:pull|issues)/(\d{1,6})|\(#(\d{3,6})\b"
)
_SIG = re.compile(r"\[SIGs? ([^\]]+)\]\s*$")
_CREDIT = re.compile(r"\s*\(\[#\d+\].*$|\s*\(#\d+, .*$", re.S)
_ENDS_WITH_CREDIT = re.compile(r"\[@[^\]]+\]\([^)]*\)\)(?: \[SIGs? [^\]]+\])?\s*\Z")

_SKIPPED = re.compile(
    r"^(Downloads|Source Code|(Client|Server|Node) [Bb]inaries|Container Images|Dependencies"
    r"|Added|Changed|Changelog since|Known [Ii]ssues|Contributors)",
    re.I,
)


def releases(text: str) -> Iterator[tuple[Version, str]]:
    """Yield the version and notes of each release in a CHANGELOG file, in file order."""
    starts = list(_VERSION.finditer(text))
    ends = [*(after.start() for after in starts[1:]), len(text)]
    for here, end in zip(starts, ends, strict=False):  # ends is longer if the file has no releases
        yield Version.parse(here[1]), text[here.end() : end]


def between(texts: Iterable[str], since: Version, to: Version) -> tuple[ReleaseNote, ...]:
    """Return the release notes after version `since`, up to and including version `to`, oldest
    first and without duplicates."""
    found: dict[str, ReleaseNote] = {}
    all_releases = [release for text in texts for release in releases(text)]
    sections = [(v, notes) for v, notes in all_releases if not v.pre and since < v <= to]
    for version, notes in sorted(sections, key=lambda s: s[0]):
        for item in items(version, notes):
            duplicate = next((k for k, v in found.items() if _is_duplicate(v, item)), None)
            if duplicate is None:
                found[item.id] = item
            elif item.version != found[duplicate].version:
                old = found[duplicate]
                found[duplicate] = msgspec.structs.replace(old, also=(*old.also, item.version))
    for version, notes in all_releases:
        if version.pre and since < version <= to:
            for item in items(version, notes):
                is_listed = item.id in found and found[item.id].category in URGENT
                if item.category in URGENT and not is_listed:
                    found[item.id] = item
    # some minor releases list SIGs only in their alphas
    if any(not item.sigs for item in found.values()):
        pr_sigs = _sigs_by_pr(notes for _, notes in all_releases)
        found = {
            key: item if item.sigs else msgspec.structs.replace(item, sigs=_sigs_of(item, pr_sigs))
            for key, item in found.items()
        }
    order: dict[Category, int] = {
        "urgent": 0, "action required": 1, "security": 2, "breaking": 3, "removal": 4,
        "deprecation": 5,
    }  # fmt: skip
    return without_superseded(
        sorted(found.values(), key=lambda i: (Version.parse(i.version), order[i.category]))
    )


def without_superseded(notes: Sequence[ReleaseNote]) -> tuple[ReleaseNote, ...]:
    """Omit each note of a pre-release that an urgent final note repeats, often in other words.

    The others stay, because the final notes can lack an urgent one, such as #126620 in 1.32.
    """
    early = {note.id for note in notes if Version.parse(note.version).pre}
    final = {pr for n in notes if n.category in URGENT and n.id not in early for pr in n.prs}
    return tuple(note for note in notes if note.id not in early or final.isdisjoint(note.prs))


def missing_release(text: str, since: Version, to: Version, minor: Minor) -> str:
    """Return a release, such as "v1.37.0", that the upgrade needs but the CHANGELOG lacks, or "".

    This detects a file that is older than the release. If the target's patch number is
    `NEWEST_PATCH`, no specific patch release is required.

    Args:
        minor: The minor version that the file covers.
    """
    present = {version for version, _ in releases(text) if not version.pre}
    required = [Version(minor.major, minor.minor, 0)]
    if minor == to.minor_line and to.patch != NEWEST_PATCH:
        required.append(to)
    return next((f"v{w}" for w in required if since < w and w not in present), "")


def _is_duplicate(a: ReleaseNote, b: ReleaseNote) -> bool:
    """Return whether two release notes are duplicates: they have the same text, or they start alike
    and cite the same pull requests, as happens when a change is cherry-picked."""
    return a.id == b.id or (bool(a.prs) and a.prs == b.prs and a.text[:60] == b.text[:60])


def items(version: Version, notes: str) -> Iterator[ReleaseNote]:
    """Yield the notes of one release that are relevant to an upgrade."""
    for section, heads, body in _entries(notes):
        prs = _prs(body)
        text = _text(body)
        if category := category_of(section, heads, text):
            yield ReleaseNote(
                id=note_id(prs, text),
                version=str(version),
                section=section,
                category=category,
                text=text,
                prs=prs,
                sigs=_sigs(body),
            )


def all_notes(notes: str) -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yield the text and the pull requests of every note of one release."""
    for _, _, body in _entries(notes):
        yield _text(body), _prs(body)


def _text(body: str) -> str:
    return _SIG.sub("", _CREDIT.sub("", body)).strip()


def _prs(body: str) -> tuple[int, ...]:
    found = (int(next(g for g in m.groups() if g)) for m in _PR.finditer(body))
    return tuple(dict.fromkeys(found))


def _sigs(body: str) -> tuple[str, ...]:
    sig = _SIG.search(body)
    return tuple(re.split(r",? and |, ", sig[1])) if sig else ()


def _sigs_by_pr(release_notes: Iterable[str]) -> dict[int, tuple[str, ...]]:
    """Map each pull request to its Kubernetes special interest groups (SIGs), using any release
    whose release notes list them."""
    return {
        pr: sigs
        for notes in release_notes
        for _, _, body in _entries(notes)
        if (sigs := _sigs(body))
        for pr in _prs(body)
    }


def _sigs_of(item: ReleaseNote, pr_sigs: Mapping[int, tuple[str, ...]]) -> tuple[str, ...]:
    return next((pr_sigs[pr] for pr in item.prs if pr in pr_sigs), ())


def _entries(notes: str) -> Iterator[tuple[str, str, str]]:
    """Yield (nearest heading, all enclosing headings, text) for each top-level list item in a
    Markdown changelog."""
    headings: list[tuple[int, str]] = []
    current: list[str] = []

    def flush() -> Iterator[tuple[str, str, str]]:
        if current and headings and not any(_SKIPPED.match(h) for _, h in headings):
            body = "\n".join(current).strip()
            yield headings[-1][1], " / ".join(h for _, h in headings), _ITEM.sub("", body, count=1)
        current.clear()

    paragraph = False
    for line in notes.splitlines():
        if heading := _HEADING.match(line):
            yield from flush()
            level = len(heading[1])
            while headings and headings[-1][0] >= level:
                headings.pop()
            headings.append((level, heading[2]))
            paragraph = is_prose(heading[2])
        elif _starts_entry(line, current):
            yield from flush()
            current.append(line)
        elif (current and _continues(line, current[-1])) or (paragraph and line.strip()):
            current.append(line)
    yield from flush()


def _starts_entry(line: str, current: list[str]) -> bool:
    """Return whether a line starts a note. Kubernetes' generator indents each urgent note after the
    first like a nested list item, so only the credit of the previous note tells them apart."""
    if line.startswith(("- ", "* ", " - ", " * ")):
        return True
    return bool(_ITEM.match(line) and _ENDS_WITH_CREDIT.search("\n".join(current)))


def _continues(line: str, before: str) -> bool:
    """Return whether a line continues a Markdown list item: indented, blank or wrapped."""
    return line.startswith((" ", "\t")) or not line.strip() or bool(before.strip())
