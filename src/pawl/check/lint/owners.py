"""Look up file owners in CODEOWNERS. As on GitHub and GitLab, the last matching pattern wins.

Unlike in .gitignore, `docs/*` matches only the files directly in docs, not those in subdirectories.
GitLab adds sections, each of which contributes owners, and exclusions such as `!/docs/`.

The `codeowners` package does not fit: it reads a section with default owners as a path pattern.
"""

import re
from dataclasses import dataclass
from itertools import takewhile
from typing import NamedTuple

_SECTION = re.compile(r"\^?\[(?P<name>[^\]]+)\](?:\[\d+\])?(?P<owners>\s.*)?")
"""Matches a header such as `^[Shop][2] @team`, which is optional and needs two approvals."""
_WORD = re.compile(r"(?:\\.|\S)+")


class Rule(NamedTuple):
    pattern: re.Pattern[str]
    owners: tuple[str, ...]
    is_exclusion: bool


@dataclass(frozen=True)
class Owners:
    sections: tuple[tuple[Rule, ...], ...] = ()

    def of(self, path: str) -> str:
        """Return the owners of a path relative to the repository root, or "" if it has none."""
        owners: list[str] = []
        for rules in self.sections:
            matching = [rule for rule in rules if rule.pattern.search(path)]
            if matching and not any(rule.is_exclusion for rule in matching):
                owners += matching[-1].owners
        return " ".join(dict.fromkeys(owners))


def parse(text: str) -> Owners:
    sections: dict[str, list[Rule]] = {}
    section, default_owners = "", list[str]()
    for line in map(str.strip, text.splitlines()):
        if header := _SECTION.fullmatch(line):
            section, default_owners = header["name"].lower(), _words(header["owners"] or "")
        elif words := _words(line):
            pattern, *owners = words
            rule = Rule(
                _regex(pattern.removeprefix("!")),
                tuple(owners or default_owners),
                is_exclusion=pattern.startswith("!"),
            )
            sections.setdefault(section, []).append(rule)
    return Owners(tuple(map(tuple, sections.values())))


def _words(line: str) -> list[str]:
    """Return the words before a comment. A backslash escapes a space or a `#`."""
    words = takewhile(lambda word: not word.startswith("#"), _WORD.findall(line))
    return [word.replace("\\ ", " ").replace("\\#", "#") for word in words]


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
