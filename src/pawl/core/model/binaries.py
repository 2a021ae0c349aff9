"""The SHA-256 checksums of every file that a plan installs or may roll back to.

The checksums are part of the plan, so the approval covers them. They are verified on the host when
the files are staged, when the version is selected, and when the binary runs. A directory name is
never accepted as proof of a version.
"""

from collections.abc import Collection, Iterable

import msgspec

from pawl.core.model.facts.cluster import FileChecksums
from pawl.core.model.names import Name
from pawl.core.model.version import Minor

WITHOUT_ETCDUTL = Minor(3, 4)
"""The only supported etcd minor version that does not include etcdutl (CHANGELOG-3.5)."""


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
    """The CPU architecture of these binaries. It is set only if the hosts have different
    architectures or need different dependencies. The plan then installs the files on `hosts`."""
    verified_by: str = ""
    """A description of how the release's binaries were verified when the plan was created. It is
    empty for packages without a trusted signature."""
    missing_dependencies: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The package dependencies that neither the hosts nor the repository provide."""
    withdrawn: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether the packages are unavailable, so that a rollback uses the hosts' own binaries."""
    package_bytes: int | msgspec.UnsetType = msgspec.UNSET
    """The total size of the release's deb or rpm packages, which is used only for estimates."""

    @property
    def released(self) -> bool:
        """Return whether these checksums describe binaries that the plan installs, rather than
        binaries that were already on the hosts."""
        return not self.hosts or bool(self.architecture)

    def is_for(self, install: HostComponent) -> bool:
        """Return whether these checksums apply to the given host, component and version."""
        matches_host = not self.hosts or install.host in self.hosts
        return matches_host and (self.component, self.version) == (
            install.component,
            install.version,
        )


class HostComponent(msgspec.Struct, frozen=True, kw_only=True):
    """One version of a component on one host."""

    host: str
    component: str
    version: str


def installed_checksums(binaries: Iterable[Binaries], install: HostComponent) -> FileChecksums:
    """Return the checksums of the binaries that the plan installs for one host, component and
    version, or {} if the plan does not install them."""
    return next((b.files for b in binaries if b.released and b.is_for(install)), {})


def approved_checksums(binaries: Collection[Binaries], install: HostComponent) -> FileChecksums:
    """Return the checksums of the binaries that the plan allows for one host, component and
    version, or {} if the plan does not include that version.

    A host that never had an old release, such as a new machine during a rollback, uses the
    checksums from the other hosts.
    """
    rows = [b for b in binaries if (b.component, b.version) == (install.component, install.version)]
    own = next((b.files for b in rows if b.is_for(install)), None)
    others = next((b.files for b in rows), {})
    return installed_checksums(rows, install) or own or others


def contains_files(actual: FileChecksums, expected: FileChecksums) -> bool:
    """Return whether all expected files are present with their checksums. Extra files are
    allowed."""
    return bool(expected) and expected.items() <= actual.items()
