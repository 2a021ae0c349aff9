"""Which bytes may run: the SHA-256 of every file that a plan installs or may go back to.

The plan holds them, so its approval covers them. A host compares them when the files are laid
there, when `current` is pointed at them, and again when their program runs. That a directory has
the name of a version says nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from pawl.model.facts.cluster import Sums
from pawl.model.names import Name


class Binaries(msgspec.Struct, frozen=True, kw_only=True):
    """The files of one release of a component. Where `hosts` names some, they were found there
    when the plan was made, and are what those hosts go back to; else they are the release as the
    artefact source has it, and are installed."""

    component: Name
    version: Name
    files: dict[Name, Name]
    hosts: tuple[Name, ...] = ()
    processor: str | msgspec.UnsetType = msgspec.UNSET
    """Where the plan's hosts have several: then these files are installed on `hosts`, which have
    this one."""
    verified_by: str = ""
    """How the planning machine verified a release that is installed. It is only displayed."""

    @property
    def released(self) -> bool:
        """Return whether they are a release that is installed."""
        return not self.hosts or bool(self.processor)

    def is_for(self, place: Place) -> bool:
        """Return whether they are this release as it is on that host."""
        here = not self.hosts or place.host in self.hosts
        return here and (self.component, self.version) == (place.component, place.version)


class Place(msgspec.Struct, frozen=True, kw_only=True):
    """A release of a component on one host."""

    host: str
    component: str
    version: str


def installed(binaries: Iterable[Binaries], place: Place) -> Sums:
    """Return the checksums of a release that the plan installs at `place`; {} if it does not."""
    return next((b.files for b in binaries if b.released and b.is_for(place)), {})


def approved(binaries: Collection[Binaries], place: Place) -> Sums:
    """Return the checksums of the files that may run at `place`; {} for an unknown release.

    A host that had no copy of an old release (a new machine, on the way back) gets what the other
    hosts had.
    """
    rows = [b for b in binaries if (b.component, b.version) == (place.component, place.version)]
    own = next((b.files for b in rows if b.is_for(place)), None)
    others = next((b.files for b in rows), {})
    return installed(rows, place) or own or others


def checksums_for(
    binaries: Collection[Binaries], host: str, version: str, components: Iterable[str]
) -> dict[str, Sums]:
    """Return the approved checksums of a host's release, for each component that has any."""
    found = {
        c: approved(binaries, Place(host=host, component=c, version=version)) for c in components
    }
    return {component: files for component, files in found.items() if files}


def holds(found: Sums, wanted: Sums) -> bool:
    """Return whether all wanted files were found; further files do no harm."""
    return bool(wanted) and wanted.items() <= found.items()
