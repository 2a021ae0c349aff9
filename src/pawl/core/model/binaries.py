"""The SHA-256 checksums of every file that a plan installs or may roll back to.

The checksums are part of the plan, so the approval covers them. They are verified on the host when
the files are staged, when the version is selected, and when the binary runs. A directory name is
never accepted as proof of a version.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from pawl.core.model.facts.cluster import FileChecksums
from pawl.core.model.names import Name


class Binaries(msgspec.Struct, frozen=True, kw_only=True):
    """The checksums of one release of a component.

    If `hosts` is set, the files were found on those hosts at planning time and are their rollback
    target. Otherwise, they come from the artifact source and are installed by the plan.
    """

    component: Name
    version: Name
    files: dict[Name, Name]
    hosts: tuple[Name, ...] = ()
    architecture: str | msgspec.UnsetType = msgspec.UNSET
    """The CPU architecture, set only if the hosts have several. The plan then installs these files
    on `hosts`."""
    verified_by: str = ""
    """How the machine that created the plan verified a release that the plan installs. This text is
    only displayed."""

    @property
    def released(self) -> bool:
        """Return whether the plan installs these files, as opposed to finding them on hosts."""
        return not self.hosts or bool(self.architecture)

    def is_for(self, place: HostComponent) -> bool:
        """Return whether these checksums apply to the given host, component and version."""
        matches_host = not self.hosts or place.host in self.hosts
        return matches_host and (self.component, self.version) == (place.component, place.version)


class HostComponent(msgspec.Struct, frozen=True, kw_only=True):
    """One version of a component on one host."""

    host: str
    component: str
    version: str


def installed_checksums(binaries: Iterable[Binaries], place: HostComponent) -> FileChecksums:
    """Return the checksums of a release that the plan installs at `place`; {} if it does not."""
    return next((b.files for b in binaries if b.released and b.is_for(place)), {})


def approved_checksums(binaries: Collection[Binaries], place: HostComponent) -> FileChecksums:
    """Return the checksums of the files that may run at `place`, or {} for an unknown release.

    A host that never had an old release, such as a new machine during a rollback, uses the
    checksums from the other hosts.
    """
    rows = [b for b in binaries if (b.component, b.version) == (place.component, place.version)]
    own = next((b.files for b in rows if b.is_for(place)), None)
    others = next((b.files for b in rows), {})
    return installed_checksums(rows, place) or own or others


def checksums_for(
    binaries: Collection[Binaries], host: str, version: str, components: Iterable[str]
) -> dict[str, FileChecksums]:
    """Return the approved checksums of a host's release, for each component that has any."""
    found = {
        c: approved_checksums(binaries, HostComponent(host=host, component=c, version=version))
        for c in components
    }
    return {component: files for component, files in found.items() if files}


def contains_files(actual: FileChecksums, expected: FileChecksums) -> bool:
    """Return whether all expected files are present with their checksums. Extra files are
    allowed."""
    return bool(expected) and expected.items() <= actual.items()
