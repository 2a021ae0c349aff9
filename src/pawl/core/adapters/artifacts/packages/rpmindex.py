"""Parse the index files of an RPM repository, which list its packages and their checksums.

`repodata/repomd.xml` points to the `primary` package list (createrepo_c, xml_dump_primary.c).
"""

import re
from collections.abc import Iterable, Iterator
from xml.etree import ElementTree

from pawl.core.adapters.artifacts.packages.aptindex import Package
from pawl.core.model.architectures import to_goarch

REPOMD = "repodata/repomd.xml"
SIGNATURE = f"{REPOMD}.asc"
_REPO = "{http://linux.duke.edu/metadata/repo}"
_COMMON = "{http://linux.duke.edu/metadata/common}"
_SHA256 = re.compile(r"[0-9a-fA-F]{64}")
_PATH = re.compile(r"(?:[A-Za-z0-9][A-Za-z0-9._+~^:-]*/)*[A-Za-z0-9][A-Za-z0-9._+~^:-]*")
"""Matches a relative path in the repository. No path segment may begin with a dot."""
_FILE = re.compile(
    r"(?:[0-9a-f]{64}-)?"  # the legacy Google-hosted repository prefixed each file with its hash
    r"([a-z0-9][a-z0-9.+-]*)-([A-Za-z0-9.+~^]+-[A-Za-z0-9._+~^]+)\.([a-z0-9_]+)\.rpm"
)


def primary(repomd: bytes) -> tuple[str, str] | None:
    """Return the path and SHA-256 of the package list from repomd.xml, or None if missing."""
    for data in _parsed(repomd).iter(f"{_REPO}data"):
        location, checksum = data.find(f"{_REPO}location"), data.find(f"{_REPO}checksum")
        if data.get("type") != "primary" or location is None or checksum is None:
            continue
        path, sha256 = location.get("href", ""), (checksum.text or "").strip()
        if _PATH.fullmatch(path) and checksum.get("type") == "sha256" and _SHA256.fullmatch(sha256):
            return path, sha256.lower()
    return None


def packages_of(listed: bytes) -> Iterator[Package]:
    """Yield the packages of a `primary` file whose path and SHA-256 are valid."""
    for package in _parsed(listed).iter(f"{_COMMON}package"):
        fields = {part.tag.removeprefix(_COMMON): part for part in package}
        if not {"name", "arch", "version", "checksum", "location"} <= fields.keys():
            continue
        path, sha256 = fields["location"].get("href", ""), (fields["checksum"].text or "").strip()
        arch, version = fields["arch"].text or "", fields["version"]
        epoch = f"{version.get('epoch') or 0}:".removeprefix("0:")
        if _PATH.fullmatch(path) and path.endswith(".rpm") and _SHA256.fullmatch(sha256):
            yield Package(
                name=fields["name"].text or "",
                version=f"{epoch}{version.get('ver', '')}-{version.get('rel', '')}"[:80],
                architecture=to_goarch(arch),
                path=path,
                sha256=sha256.lower(),
            )


def packages_from_file_names(files: Iterable[str], checksums: dict[str, str]) -> Iterator[Package]:
    """Yield a package for each file name of the form "kubelet-1.37.0-150500.1.1.x86_64.rpm"."""
    for file in files:
        if match := _FILE.fullmatch(file):
            arch = to_goarch(match[3])
            yield Package(match[1], match[2], arch, file, checksums.get(file, ""))


def _parsed(text: bytes) -> ElementTree.Element:
    """Parse an XML document and return its root, or an empty element if the XML is invalid."""
    try:
        return ElementTree.fromstring(text)
    except ElementTree.ParseError, LookupError, ValueError:  # the last two: bad encodings
        return ElementTree.Element("nothing")
