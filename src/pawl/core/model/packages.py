"""Versions and dependencies of Debian and RPM packages.

The planner uses these rules to select dependencies. The host's package manager checks the selection
again when the packages are staged. See deb-version(7) and deb-control(5). RPM orders the versions
of ordinary releases in the same way.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

PACKAGE_SUFFIXES = (".deb", ".rpm")
_CAPABILITY = re.compile(
    r"([A-Za-z0-9][\w.+()-]{0,200})(?::\w+)?(?: \(?([<=>]{1,2}) ?([\w.+~^:-]{1,80})\)?)?", re.ASCII
)
_REVISION = re.compile(r"-(?!alpha|beta|rc)[^-]*$")
_REPACKED = re.compile(r"[~+](?:ds|dfsg)[0-9.]*$")
"""Matches the suffix of a release whose source Debian has repacked, as in "1.6.20~ds1"
(https://wiki.debian.org/DebianMentorsFaq)."""
_PRERELEASE = re.compile(r"~(?=alpha|beta|rc)")
"""Matches the separator in "1.38.0~rc.0" (Debian Policy, section 5.6.12)."""


class Capability(msgspec.Struct, frozen=True):
    """A name that a package provides or requires, with an optional operator (">=") and version."""

    name: str
    operator: str = ""
    version: str = ""

    def accepts(self, provided: Capability) -> bool:
        """Return whether a provided capability satisfies this required one."""
        if self.name != provided.name or not (self.version and provided.version):
            return self.name == provided.name
        parts = 3 if "-" in self.version else 2  # without a revision, every revision matches
        have, want = (version_key(c.version)[:parts] for c in (provided, self))
        return ("<" if have < want else ">" if have > want else "=") in self.operator

    def __str__(self) -> str:
        return f"{self.name} {self.operator} {self.version}".strip()


class PackageInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a package file.

    Attributes:
        provides: The package's own name and version, and its virtual packages.
        requires: The alternatives of each dependency.
        optional: Whether the package is installed only on hosts that need it as a dependency.
    """

    provides: tuple[Capability, ...] = ()
    requires: tuple[tuple[Capability, ...], ...] = ()
    optional: bool = False


def package_files(names: Iterable[str]) -> list[str]:
    """Return the sorted names of the files that are packages."""
    return sorted(name for name in names if name.endswith(PACKAGE_SUFFIXES))


def parse_capabilities(text: str) -> tuple[Capability, ...]:
    """Parse a list such as "a (>= 1) | b" or "a = 1, b". Entries in other formats are skipped,
    including RPM's file and boolean dependencies."""
    entries = (" ".join(entry.split()) for entry in re.split(r"[,|]", text))
    return tuple(Capability(*m.groups("")) for e in entries if (m := _CAPABILITY.fullmatch(e)))


def upstream_version(version: str) -> str:
    """Return the release that a package version contains: "1.38.0-rc.0" for "1.38.0~rc.0-1.1"."""
    without_epoch = version.rpartition(":")[2]
    upstream = _REPACKED.sub("", _REVISION.sub("", without_epoch))
    return _PRERELEASE.sub("-", upstream)


def version_key(version: str) -> list[list[tuple[list[int], int]]]:
    """Return the sort keys of a package version's epoch, upstream version and revision.

    Digits compare numerically, "~" sorts before the end of the string, and letters sort before
    other characters.
    """

    def weight(sign: str) -> int:
        return -1 if sign == "~" else ord(sign) + (0 if sign.isalpha() else 256)

    epoch, _, rest = version.rpartition(":")
    upstream, _, revision = (rest if "-" in rest else f"{rest}-").rpartition("-")
    parts = (re.findall(r"([^0-9]*)([0-9]*)", p or "0") for p in (epoch, upstream, revision))
    return [[([*map(weight, text), 0], int(n or 0)) for text, n in part] for part in parts]


def is_satisfied(alternatives: Sequence[Capability], provided: Iterable[Capability]) -> bool:
    """Return whether any provided capability satisfies one of a dependency's alternatives."""
    return any(wanted.accepts(found) for found in provided for wanted in alternatives)


def required_names(packages: Iterable[PackageInfo]) -> Iterator[str]:
    """Yield every name that the dependencies of these packages refer to."""
    return (c.name for package in packages for options in package.requires for c in options)


def resolve(
    packages: Mapping[str, PackageInfo], installed: Sequence[Capability]
) -> tuple[frozenset[str], tuple[str, ...]]:
    """Select the packages to install on a host.

    Args:
        packages: The packages of a release and their available dependencies, by file name.
        installed: The capabilities of the host's packages.

    Returns:
        The selected file names, and the dependencies that neither they nor the host satisfy.
    """
    selected = [name for name, package in packages.items() if not package.optional]
    missing = set()
    for name in selected:  # grows with each dependency
        for alternatives in packages[name].requires:
            providers = [n for n, p in packages.items() if is_satisfied(alternatives, p.provides)]
            is_installed = is_satisfied(alternatives, installed)
            # An upgrade can exceed an upper bound, so the rollback needs its own copy.
            is_bounded = all(c.operator.startswith(("<", "=")) for c in alternatives)
            if not providers and not is_installed:
                missing.add(" or ".join(map(str, alternatives)))
            elif (is_bounded or not is_installed) and set(providers).isdisjoint(selected):
                selected += providers[:1]
    return frozenset(selected), tuple(sorted(missing))
