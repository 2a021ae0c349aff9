"""Group findings that differ only in the affected object, so that the same problem on 100 nodes is
reported on one line."""

import re
from collections import Counter
from collections.abc import Iterable

from pawl.core.model.findings import Code
lazy from pawl.core.model.facts.cluster import Unread

MAX_NAMES = 3
"""The maximum number of additional objects that a merged finding lists by name. The rest are only
counted."""
_FIGURE = re.compile(
    r"[+-]?(?<![\d.,])[.,]*+\d[\d.,]*(?= ?(?:(?:ms|s|min|h|days?|[kMG]i?B|pods?|entries)\b|%))"
    r"|(?<=:)\d+(?=\)?$)",
    re.MULTILINE,
)
"""Matches measured values and line numbers, which are ignored when the messages of findings are
compared."""
_SUBJECT = re.compile(r"(?:(.*?) )?(\S+)( \([^()]*\))?")
"""Splits the subject of a finding into its kind, name and location, such as "kubelet on",
"worker-1" and " (worker-1:/x.env:2)"."""
_SOURCE = re.compile(r"(?:(.*?PAWL-\S+ ?(?: \w+ of)?) )?(.+?)( \([^()]*\))?")
"""Splits the subject of a finding about an unreadable data source into its kind, name and location.
The kind consists of any severity, the code and the name of the check, such as "scan of"."""
_PER_OBJECT = (Code.ROLLBACK_LOSES_DATA, Code.API_NEEDS_NEW, Code.FIELD_NEEDS_NEW)
"""The findings that are never merged, because the operator must review each object."""


def merge_unread(unread: Iterable[Unread]) -> list[tuple[str, str]]:
    """Return (source, reason) pairs for the data sources that could not be read. Sources that
    failed for the same reason are merged into one pair."""
    return merge_similar(((u.source, u.why) for u in unread), unread=True)


def describe_unread(unread: Iterable[Unread]) -> str:
    """Describe the data sources that could not be read on one line, such as "nodes and 1 more
    (pods): timeout; host a: …"."""
    return "; ".join(f"{source}: {why}" for source, why in merge_unread(unread))


def merge_similar(
    pairs: Iterable[tuple[str, str]], *, unread: bool = False
) -> list[tuple[str, str]]:
    """Merge findings, given as (subject, message) pairs, that report the same problem for different
    objects. Their order is preserved.

    A subject ends with the object's name ("node worker-1"), optionally followed by a location in
    parentheses. Texts are merged if they differ only in that name or in measured values, and the
    first text is kept: ("node worker-1 and 99 more (worker-2, worker-3, worker-4 …)", "is not
    Ready.").
    """
    pairs = list(pairs)
    causes = Counter(why for _, why in pairs if unread or why.startswith("could not be read: "))
    groups: dict[tuple[str, str, int], list[tuple[str, str, str]]] = {}
    seen: Counter[tuple[str, str]] = Counter()
    for subject, text in pairs:
        found = (_SOURCE if causes[text] > 1 else _SUBJECT).fullmatch(subject)
        kind, name, location = found.groups("") if found else ("", "", subject)
        same = _FIGURE.sub("#", _without(name, f"{location}\n{text}"))
        same += name if any(code in subject for code in _PER_OBJECT) else ""
        seen[subject, same] += 1  # Findings about the same object are never merged.
        groups.setdefault((kind, same, seen[subject, same]), []).append((name, location, text))
    joined = []
    for (kind, *_), members in groups.items():
        (first, location, text), *others = members
        subject = f"{kind} {first}{location}".strip()
        if others:
            names = ", ".join(name for name, *_ in others[:MAX_NAMES]) + (
                " …" if others[MAX_NAMES:] else ""
            )
            subject += f" and {len(others)} more ({names})"
        joined.append((subject, text))
    return joined


def _without(name: str, text: str) -> str:
    return re.sub(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", "\0", text) if name else text


def merge_reasons(messages: Iterable[str]) -> list[str]:
    """Return the reasons why pawl refused an operation, merging those that report the same problem
    for different objects."""
    pairs = []
    for reason in messages:
        subject, _, text = reason.partition(": ")
        pairs.append((subject, text) if text and subject.startswith("PAWL-") else ("", reason))
    return [f"{subject}: {text}" if subject else text for subject, text in merge_similar(pairs)]
