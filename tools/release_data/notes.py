"""Extract urgent release notes from the CHANGELOG files of the newest releases.

Only notes that can block a plan are included: "urgent", "action required", and breaking changes
that have a rule in `pawl.check.changelog.decisions`. `pawl check changelog` reads the complete
files.
"""

from typing import Any

import msgspec

from pawl.check.changelog.decisions import RULES
from pawl.check.changelog.parse import NEWEST_PATCH, between, releases
from pawl.core.model.release_notes import URGENT
from pawl.core.model.version import Version

from . import sources
from .releases import FIRST


def table() -> dict[str, Any]:
    """Return the release notes ("notes") and the newest release read for each minor ("until")."""
    files = {minor: file for minor, file in sources.changelogs().items() if minor >= FIRST}
    origins = {minor: f"CHANGELOG-1.{minor}.md" for minor in files}
    texts = {minor: text for minor, (_, text) in files.items()}
    until = {}
    for minor, text in texts.items():
        # The source of a minor's first release has only the notes of its pre-releases.
        read = [version for version, _ in releases(text) if version.minor == minor]
        until[f"1.{minor}"] = str(max([version for version in read if not version.pre] or read))
    items = between(texts.values(), Version(1, FIRST - 1, NEWEST_PATCH), Version(2, 0, 0))
    rows = [
        {**msgspec.to_builtins(item), "source": origins[Version.parse(item.version).minor]}
        for item in items
        if item.category in URGENT or (item.category == "breaking" and RULES.keys() & {*item.prs})
    ]
    return {"until": until, "notes": rows}
