"""Parse the index files of a Debian repository, which list its packages and their checksums.

See https://wiki.debian.org/DebianRepository/Format for the formats and deb-version(7) for versions.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

from pawl.core.model.packages import upstream_version, version_key
from pawl.core.model.version import Version

_SUM = re.compile(r" ([0-9a-fA-F]{64}) +\d+ +(\S+)")
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_PATH = re.compile(r"(?:[A-Za-z0-9][A-Za-z0-9._+~:-]*/)*[A-Za-z0-9][A-Za-z0-9._+~:-]*\.deb")
"""Matches a relative path in the repository. No path segment may begin with a dot."""
_VERSION = re.compile(r"[A-Za-z0-9.+~:-]{1,80}")
_FILE = re.compile(r"([a-z0-9][a-z0-9.+-]*)_([A-Za-z0-9.+~:%-]{1,80})_([a-z0-9]+)\.deb")


@dataclass(frozen=True, slots=True)
class Package:
    """A package in a repository. `path` is relative to its root; `sha256` is "" if unknown."""

    name: str
    version: str
    architecture: str
    path: str
    sha256: str


def release_checksums(release: str) -> dict[str, str]:
    """Return the SHA-256 digests that a Debian `Release` file lists, by file name."""
    _, _, rest = f"\n{release}".partition("\nSHA256:")
    found: dict[str, str] = {}
    for line in rest.split("\n")[1:]:
        if not (match := _SUM.match(line)):
            break
        found[match[2].removeprefix("./")] = match[1].lower()
    return found


def valid_until(release: str) -> datetime | None:
    """Return the expiry time of a `Release` file, or None if it has none.

    Raises ValueError if the date is invalid.
    """
    found = re.search(r"^Valid-Until:(.*)$", release, re.MULTILINE | re.IGNORECASE)
    if found is None:
        return None
    expiry = parsedate_to_datetime(found[1].strip())
    return expiry if expiry.tzinfo else expiry.replace(tzinfo=UTC)


def fields_of(paragraph: str) -> dict[str, str]:
    """Return the fields of a control file or an index entry, including continuation lines."""
    pairs = re.findall(r"^([A-Za-z0-9-]+):(.*(?:\n[ \t].*)*)", paragraph, re.MULTILINE)
    return {name: value.strip() for name, value in pairs}


def packages_of(index: str) -> Iterator[Package]:
    """Yield the packages of a `Packages` file whose version, path and SHA-256 are valid."""
    for paragraph in re.split(r"\n[ \t]*\n", index):
        fields = fields_of(paragraph)
        path, sha256 = fields.get("Filename", "").removeprefix("./"), fields.get("SHA256", "")
        usable = _VERSION.fullmatch(fields.get("Version", "")) and _PATH.fullmatch(path)
        if usable and _SHA256.fullmatch(sha256):
            yield Package(
                name=fields.get("Package", ""),
                version=fields["Version"],
                architecture=fields.get("Architecture", ""),
                path=path,
                sha256=sha256.lower(),
            )


def packages_from_file_names(files: Iterable[str], checksums: dict[str, str]) -> Iterator[Package]:
    """Yield a package for each file name of the form "kubelet_1.37.0-1.1_amd64.deb"."""
    for file in files:
        if match := _FILE.fullmatch(file):
            version = match[2].replace("%3a", ":")  # apt escapes the epoch's colon
            yield Package(match[1], version, match[3], file, checksums.get(file, ""))


def newest(packages: Iterable[Package], release: Version) -> Package | None:
    """Return the newest package revision of a release, or None if no package matches."""
    revisions = (package for package in packages if "-" in package.version)
    matching = [p for p in revisions if upstream_version(p.version) == str(release)]
    return max(matching, key=lambda p: version_key(p.version), default=None)
