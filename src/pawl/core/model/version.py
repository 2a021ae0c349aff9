"""Versions and minor versions as comparable values.

Kubernetes, etcd and containerd follow Semantic Versioning 2.0. pawl compares releases by major,
minor, patch and pre-release, and ignores build metadata (https://semver.org, item 10). `Minor`
represents a minor version such as 1.36 or 3.5, which the version skew rules use.
"""

import functools
import re
from dataclasses import dataclass

_N = r"([0-9]{1,9})"
_VERSION = re.compile(
    rf"v?{_N}\.{_N}\.{_N}(?:-([0-9A-Za-z.-]{{1,99}}))?(?:\+[0-9A-Za-z.-]{{1,99}})?"
)
_REPORTED = re.compile(rf"v?({_N}\.{_N}\.{_N})(?![0-9])")
_MINOR = re.compile(rf"v?{_N}\.{_N}")


@functools.total_ordering
@dataclass(frozen=True, slots=True)
class Minor:
    """A minor release line such as 1.36. `Minor(1, 36) + 1 == Minor(1, 37)`."""

    major: int
    minor: int

    @classmethod
    @functools.lru_cache(maxsize=1024)
    def parse(cls, text: str) -> Minor:
        """Parse "1.36" or "v1.36", or take the minor version of "1.36.4". Raises `ValueError`."""
        if m := _MINOR.fullmatch(text.strip()):
            return cls(int(m[1]), int(m[2]))
        return Version.parse(text).minor_line

    def __add__(self, minors: int) -> Minor:
        return Minor(self.major, self.minor + minors)

    def __sub__(self, other: Minor) -> int:
        """Return the difference in minor versions. Raises `ValueError` if the majors differ."""
        if self.major != other.major:
            raise ValueError(f"{self} and {other} are of different majors")
        return self.minor - other.minor

    def __lt__(self, other: Minor) -> bool:
        return (self.major, self.minor) < (other.major, other.minor)

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


@functools.total_ordering
@dataclass(frozen=True, slots=True)
class Version:
    """A release such as 1.36.0 or 1.37.0-rc.1. Prints without a leading "v"."""

    major: int
    minor: int
    patch: int
    pre: str = ""

    @classmethod
    @functools.lru_cache(maxsize=1024)
    def parse(cls, text: str) -> Version:
        """Parse a version such as "1.36.0" or "v1.36.0-rc.1+k3s1". Raises `ValueError`."""
        if not (m := _VERSION.fullmatch(text.strip())):
            raise ValueError(f"{text!r} is not a version such as 1.37.0")
        return cls(int(m[1]), int(m[2]), int(m[3]), m[4] or "")

    @property
    def minor_line(self) -> Minor:
        return Minor(self.major, self.minor)

    def _key(self) -> tuple[object, ...]:
        if not self.pre:
            return (self.major, self.minor, self.patch, True)
        # semver item 11: a pre-release sorts before its release; numeric parts before words.
        parts = tuple((0, int(p), "") if p.isdigit() else (1, 0, p) for p in self.pre.split("."))
        return (self.major, self.minor, self.patch, False, parts)

    def __lt__(self, other: Version) -> bool:
        return self._key() < other._key()

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}" + (f"-{self.pre}" if self.pre else "")


def parse_reported_version(text: str) -> str | None:
    """Return the version that a component reports, without the "v", or None if it is invalid.

    A suffix that is not valid in a semantic version is removed. For example, a virtual kubelet may
    report "v1.19.10-vk-N/A" (virtual-kubelet, cmd/virtual-kubelet/main.go).
    """
    if _VERSION.fullmatch(text):
        return text.removeprefix("v")
    found = _REPORTED.match(text)
    return found[1] if found else None


def printed_version(component: str, output: str) -> str:
    """Return the version in the first line of `COMPONENT --version`, or "" if there is none.

    containerd prints "containerd PACKAGE VERSION REVISION". Other components print it last.
    """
    if component != "containerd":
        return parse_reported_version(output.rpartition(" ")[2]) or ""
    return release_prefix("".join(output.split()[2:3]))


def release_prefix(text: str) -> str:
    """Return the "X.Y.Z" at the start of a version with a distribution's suffix, such as
    "1.6.20~ds1", or "" if there is none."""
    found = _REPORTED.match(text)
    return found[1] if found else ""


@functools.lru_cache(maxsize=1024)
def minor_of(version: str) -> Minor | None:
    """Return the minor version of a reported version, or None if the text is not a version."""
    try:
        return Minor.parse(version)
    except ValueError:
        return None


def has_reached(version: str | None, source: str, target: str) -> bool | None:
    """Return whether a component that is being upgraded or downgraded from `source` to `target` has
    reached or passed `target`. `version` is its current version.

    Returns None if the version is unknown or invalid.
    """
    if version is None:
        return None
    try:
        current, end = Version.parse(version), Version.parse(target)
        begin = Version.parse(source) if source else end
    except ValueError:
        return None
    return current >= end if begin <= end else current <= end
