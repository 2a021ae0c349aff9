"""Extract the regressions that the notes of Kubernetes' patch releases name.

A note such as "Fixes a 1.27.14 regression" in 1.27.15 gives the range of affected releases. If it
names no patch release of its own minor version, the range starts at that version's first release.
"""

import re
import textwrap
from collections.abc import Iterable

from pawl.check.changelog.parse import all_notes, releases
from pawl.core.model.version import Version
from pawl.core.release_data.known_problems import KUBERNETES

OLDEST = Version(1, 24, 0)
"""The oldest release that pawl installs."""
MAX_QUOTE_LENGTH = 240
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z])")
_FIX = re.compile(r"\b(?:fix|resolve|revert).*\bregressions?\b", re.I)
_NOT_INSTALLED = re.compile(r"^(?:k8s\.io/)?client-go:|\bon Windows\b", re.I)


def table(changelogs: Iterable[str]) -> list[dict[str, str]]:
    """Return the `KnownProblem` rows for the texts of CHANGELOG files, oldest fix first."""
    rows = {}
    for version, notes in sorted(each for text in changelogs for each in releases(text)):
        if version.pre or not version.patch or version < OLDEST:
            continue
        for text, prs in all_notes(notes):
            sentences = _SENTENCE_END.split(" ".join(text.split()))
            fix = next(filter(_FIX.search, sentences), None)
            if fix is None or _NOT_INSTALLED.search(text):
                continue
            quote = textwrap.shorten(fix.rstrip("."), MAX_QUOTE_LENGTH, placeholder=" ...")
            rows[version, quote] = {
                "component": KUBERNETES,
                "first": _first_affected(fix, version),
                "fixed": str(version),
                "fault": f'"{quote}"',
                "source": ", ".join(
                    [f"notes of {version}", *(f"kubernetes#{n}" for n in prs[-1:])]
                ),
            }
    return list(rows.values())


def _first_affected(sentence: str, fixed: Version) -> str:
    patches = map(int, re.findall(rf"(?<![\d.])1\.{fixed.minor}\.(\d+)", sentence))
    return f"{fixed.minor_line}.{min((n for n in patches if n < fixed.patch), default=0)}"
