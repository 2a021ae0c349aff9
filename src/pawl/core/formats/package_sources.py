"""Read and change the minor version of the Kubernetes repository in apt, dnf and zypper sources.

Each minor version has its own repository, such as https://pkgs.k8s.io/core:/stable:/v1.34/deb/.
Mirrors change the host and the path, but keep the version as a path segment.
"""

import re

from pawl.core.model.facts.cluster import Host
from pawl.core.model.version import Minor

PATH = re.compile(
    r"/etc/(apt/sources\.list|(apt/sources\.list|yum\.repos|zypp/repos)\.d/[\w.+@ -]{1,200})",
    re.ASCII,
)
"""The files that facts.sh searches."""
_URL = re.compile(r"[a-z]{1,9}:/\S{1,2000}")
_KUBERNETES = re.compile(r"k8s|kubernetes|core(:|%3a)?/stable", re.IGNORECASE)
_CRI_O = re.compile(r"cri-?o", re.IGNORECASE)
"""CRI-O's repositories have the same layout and versions, but pawl does not upgrade CRI-O."""
_MINOR = re.compile(r"(/v?)(1\.[1-9][0-9])(?=/|$)")


def minors_in(line: str) -> list[str]:
    """Return the minor versions of the Kubernetes repositories in one line of a source file."""
    urls = (url for url in _URL.findall(line.partition("#")[0]) if _is_kubernetes(url))
    return [minor for url in urls for _, minor in _MINOR.findall(url)]


def with_minor(text: str, old: str, new: str) -> str:
    """Return a source file whose Kubernetes repositories for the minor version `old` are those for
    `new`. Comments and all other text stay unchanged."""

    def in_url(url: re.Match[str]) -> str:
        if not _is_kubernetes(url[0]):
            return url[0]
        return _MINOR.sub(lambda found: found[1] + new if found[2] == old else found[0], url[0])

    lines = (line.partition("#") for line in text.splitlines(keepends=True))
    return "".join(_URL.sub(in_url, active) + mark + comment for active, mark, comment in lines)


def outdated(host: Host, minor: str) -> dict[str, str]:
    """Return the files to change so that a host uses the repository of `minor`, each with the
    version to replace. Of several repositories, only the newest changes."""
    listed = {version for versions in host.package_sources.values() for version in versions}
    if not listed or minor in listed:
        return {}
    newest = max(listed, key=Minor.parse)
    return {path: newest for path, versions in host.package_sources.items() if newest in versions}


def _is_kubernetes(url: str) -> bool:
    return bool(_KUBERNETES.search(url)) and not _CRI_O.search(url)
