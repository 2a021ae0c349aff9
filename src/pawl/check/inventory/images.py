"""Parse container image references into a repository and a version.

The grammar follows github.com/distribution/reference: [host[:port]/]path[:tag][@digest].
"""

import re

import msgspec

_TAG = re.compile(r"^v?(\d+)\.(\d+)(?:\.(\d+))?(?:[-+._](.*))?$")
_PRE = re.compile(r"^(?:rc|alpha|beta|pre)\d*(?:[.\-].*)?$")


class Image(msgspec.Struct, frozen=True, kw_only=True):
    """The repository and version of a container image.

    `version` has the form "1.15.1" or "1.15.0-rc.1". It is "" if the tag is not a version, such as
    `latest`, or if the reference has only a digest.
    """

    repository: str
    version: str = ""

    def has_suffix(self, ending: str) -> bool:
        """Return whether the repository ends with these path segments, which mirrors preserve."""
        return self.repository == ending or self.repository.endswith(f"/{ending}")


def parse(reference: str) -> Image:
    bare = reference.strip().partition("@")[0]
    head, slash, last = bare.rpartition("/")
    name, _, tag = last.partition(":")
    return Image(repository=f"{head}{slash}{name}", version=version_of(tag))


def version_of(tag: str) -> str:
    """Return the version in an image tag, or "" if the tag is not a version.

    Both "v1.15.1" and "1.15.1-alpine" become "1.15.1". A pre-release such as "1.15.0-rc.1" keeps
    its suffix.
    """
    found = _TAG.match(tag.strip())
    if not found:
        return ""
    version = f"{found[1]}.{found[2]}.{found[3] or '0'}"
    rest = (found[4] or "").lower()
    return f"{version}-{rest}" if rest and _PRE.match(rest) else version
