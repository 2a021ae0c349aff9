"""Evaluate a chart's `kubeVersion` constraint in the same way as Helm.

Helm uses github.com/Masterminds/semver/v3. "||" means OR, and a comma or space means AND. The
operators are =, !=, >, <, >=, <=, => and =<, ~ and ~> (patch updates), ^ (up to the next major
version) and "A - B". The wildcards are x, X and *.

An AND group accepts a pre-release only if one of its comparisons specifies a pre-release, which is
why charts use ">=1.25.0-0". Helm compares the cluster's version string unmodified, so a
distribution's "v1.34.1-eks-1" counts as a pre-release.
"""

import re
from dataclasses import dataclass

from pawl.core.model.version import Version

_NUMBER = r"(\d+|[xX*])"
_PRE = r"(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?"
_VERSION = rf"v?{_NUMBER}(?:\.{_NUMBER})?(?:\.{_NUMBER})?{_PRE}"
_OPERATOR = r"(=>|=<|>=|<=|!=|~>|=|>|<|~|\^)?"
_ONE = re.compile(rf"\s*{_OPERATOR}\s*{_VERSION}\s*(?:,|(?=\s)|$)")
_RANGE = re.compile(rf"\s*{_VERSION}\s+-\s+{_VERSION}\s*")


@dataclass(frozen=True)
class _Comparison:
    """One comparison in a Helm version constraint, such as ">=1.25". `parts` is the number of
    version components before a wildcard."""

    operator: str
    version: Version
    parts: int

    def admits(self, version: Version) -> bool:
        low, high = self.version, self._upper_bound()
        match self.operator:
            case ">":
                return version > low if self.parts == 3 else version >= high
            case "<":
                return version < low
            case ">=" | "=>":
                return version >= low
            case "<=" | "=<":
                return version <= low if self.parts == 3 else version < high
            case "!=":
                return not self._equal(version)
            case "~" | "~>":
                top = Version(low.major, low.minor + 1, 0) if self.parts >= 2 else high
                return self.parts == 0 or low <= version < top
            case "^":
                return self.parts == 0 or low <= version < self._caret()
            case _:
                return self._equal(version)

    def _equal(self, version: Version) -> bool:
        if self.parts == 3:
            return version == self.version
        return self.parts == 0 or self.version <= version < self._upper_bound()

    def _upper_bound(self) -> Version:
        """Return the lowest version above the range that a partial version such as 1.2.x covers."""
        v = self.version
        if self.parts == 1:
            return Version(v.major + 1, 0, 0)
        if self.parts == 2:
            return Version(v.major, v.minor + 1, 0)
        return Version(v.major, v.minor, v.patch + 1)

    def _caret(self) -> Version:
        """Return the exclusive upper bound of a caret (^) version constraint, by incrementing the
        leftmost nonzero component of its version."""
        v = self.version
        if v.major > 0 or self.parts == 1:
            return Version(v.major + 1, 0, 0)
        if v.minor > 0 or self.parts == 2:
            return Version(0, v.minor + 1, 0)
        return Version(0, 0, v.patch + 1)


class Constraint:
    """A Helm version constraint, such as ">=1.25.0-0 <1.36"."""

    def __init__(self, text: str) -> None:
        """Parse a Helm version constraint. Raises `ValueError` if it is invalid."""
        self.text = text
        self._alternatives = [self._parse_group(part) for part in text.split("||")]

    def admits(self, version: Version) -> bool:
        return any(
            (not version.pre or any(comparison.version.pre for comparison in group))
            and all(comparison.admits(version) for comparison in group)
            for group in self._alternatives
        )

    def _parse_group(self, text: str) -> list[_Comparison]:
        found: list[_Comparison] = []
        rest = text.strip()
        if not rest:
            raise ValueError(f"{self.text!r} is not a valid version constraint")
        while rest:
            if m := _RANGE.match(rest):
                found.append(_comparison(">=", m[1], m[2], m[3], m[4]))
                found.append(_comparison("<=", m[5], m[6], m[7], m[8]))
            elif m := _ONE.match(rest):
                found.append(_comparison(m[1] or "", m[2], m[3], m[4], m[5]))
            else:
                raise ValueError(f"{self.text!r} is not a valid version constraint: {rest!r}")
            rest = rest[m.end() :].strip(" ,")
        return found


def _comparison(
    operator: str, major: str | None, minor: str | None, patch: str | None, pre: str | None
) -> _Comparison:
    numbers: list[int] = []
    for part in (major, minor, patch):
        if part is None or part in "xX*":
            break
        numbers.append(int(part))
    padded = [*numbers, 0, 0, 0][:3]
    return _Comparison(operator, Version(padded[0], padded[1], padded[2], pre or ""), len(numbers))
