"""Replace apiVersion values for `--fix`, preserving comments, quotes and line endings."""

import re
from collections import defaultdict
from collections.abc import Iterable

from pawl.check.lint.finding import LintFinding

Place = tuple[int, str]
"""The line number and value of an apiVersion."""


def rewrite(data: bytes, findings: Iterable[LintFinding]) -> tuple[bytes, frozenset[Place]]:
    """Apply the automatic fixes for lint findings to the manifest text `data`. Return the new text
    and the locations that were fixed.

    A line is changed only if the number of matching apiVersions equals the number of findings, and
    all of those findings have the same fix. This protects a file that has changed since it was
    linted, and a line with two objects of which only one is fixable. An object that YAML aliases
    repeat has one finding per occurrence.
    """
    lines = data.split(b"\n")
    findings_by_place: dict[Place, list[LintFinding]] = defaultdict(list)
    for finding in findings:
        if finding.code.startswith("api-"):
            findings_by_place[finding.line, finding.api_version].append(finding)
    fixed = set()
    for (number, api), found in findings_by_place.items():
        replacements = {f.replacement for f in found}
        if number > len(lines) or len(replacements) != 1 or not all(f.fixable for f in found):
            continue
        pattern, line = _api_version_pattern(api), lines[number - 1]
        if len(pattern.findall(line)) in (len(found), len(set(found))):
            new = replacements.pop().encode().replace(b"\\", b"\\\\")
            lines[number - 1] = pattern.sub(rb"\g<1>" + new, line)
            fixed.add((number, api))
    return b"\n".join(lines), frozenset(fixed)


def _api_version_pattern(api_version: str) -> re.Pattern[bytes]:
    """Return a pattern that matches this apiVersion, quoted or not, in block or flow style."""
    return re.compile(
        rb"((?<![\w.-])apiVersion[\"']?\s*:\s*[\"']?)"
        + re.escape(api_version.encode())
        + rb"(?=[\"'\s,#}\]]|$)"
    )
