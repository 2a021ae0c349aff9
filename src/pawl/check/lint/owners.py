"""Look up file owners in CODEOWNERS. As on GitHub and GitLab, the last matching pattern wins.

Unlike in .gitignore, `docs/*` matches only the files directly in docs, not those in subdirectories.
"""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Owners:
    rules: tuple[tuple[re.Pattern[str], str], ...] = ()

    def of(self, path: str) -> str:
        """Return the owners of a path relative to the repository root, or "" if it has none."""
        for pattern, owners in reversed(self.rules):
            if pattern.search(path):
                return owners
        return ""


def parse(text: str) -> Owners:
    rules = []
    for raw in text.splitlines():
        line = raw.split(" #")[0].strip()
        if not line or line.startswith(("#", "[")):
            continue
        pattern, *owners = line.split()
        rules.append((_regex(pattern), " ".join(owners)))
    return Owners(tuple(rules))


def _regex(pattern: str) -> re.Pattern[str]:
    anchored = pattern.startswith("/") or "/" in pattern.rstrip("/")
    body = pattern.strip("/")
    out = ""
    i = 0
    while i < len(body):
        if body.startswith("**/", i):
            out, i = out + "(?:.*/)?", i + 3
        elif body.startswith("**", i):
            out, i = out + ".*", i + 2
        elif body[i] == "*":
            out, i = out + "[^/]*", i + 1
        elif body[i] == "?":
            out, i = out + "[^/]", i + 1
        else:
            out, i = out + re.escape(body[i]), i + 1
    end = "$" if pattern.endswith("/*") else "(?:/|$)"
    return re.compile(("^" if anchored else "(?:^|/)") + out + end)
