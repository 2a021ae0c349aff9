"""Find the dependencies of a release, such as cri-tools, in the release's own repository."""

import re
from collections.abc import Mapping, Sequence

from pawl.core.adapters.artifacts.packages.aptindex import Package
from pawl.core.model.packages import Capability, PackageInfo, is_satisfied, version_key
from pawl.core.ports.artifacts import ArtifactFile

_INSTALLABLE = re.compile(r"(?!lib|glibc|systemd|selinux-policy)[a-z0-9][a-z0-9.+-]{0,100}")
"""Matches the packages that pawl may install as dependencies. A distribution's repository also has
the base system, whose upgrade would affect every service on a host."""


def next_dependency(
    fetched: Mapping[str, PackageInfo], available: Sequence[Package]
) -> Package | None:
    """Return the newest available package for a dependency that `fetched` does not satisfy, or
    None if there is no such package. `fetched` is keyed by file name, such as "kubeadm.deb"."""
    provided = [c for info in fetched.values() for c in info.provides]
    names = {file.rpartition(".")[0] for file in fetched}
    unmet = (r for info in fetched.values() for r in info.requires if not is_satisfied(r, provided))
    for wanted in (c for alternatives in unmet for c in alternatives):
        if wanted.name in names or not _INSTALLABLE.fullmatch(wanted.name):
            continue
        if found := [p for p in available if wanted.accepts(_capability(p))]:
            return max(found, key=lambda p: version_key(p.version))
    return None


def has_changed(cached: Sequence[ArtifactFile], available: Sequence[Package]) -> bool:
    """Return whether the repository lists other content for the exact version of a cached package,
    or has a dependency that is not cached."""
    fetched = {file.name: file.package for file in cached if file.package}
    for file in (f for f in cached if f.name in fetched):
        same = (p for p in available if p.name == file.name.rpartition(".")[0] and p.sha256)
        listed = {p.sha256 for p in same if _capability(p) in fetched[file.name].provides}
        if listed and file.sha256 not in listed:
            return True
    return next_dependency(fetched, available) is not None


def _capability(package: Package) -> Capability:
    return Capability(package.name, "=", package.version)
