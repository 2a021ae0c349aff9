"""The known problems of the releases that pawl installs.

`data/known_problems.json` is model-labelled. `data/regressions.json` has the same format, and
is generated from the notes of Kubernetes' patch releases. Every row cites its source.
"""

import functools

from pawl.core.model.version import Version
from pawl.core.release_data.rows import Row
from pawl.core.release_data.table import table

KUBERNETES, COREDNS = "Kubernetes", "CoreDNS"


class KnownProblem(Row, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A problem in a range of releases.

    Attributes:
        component: "Kubernetes", "etcd", "containerd", or a name from the add-on matrix.
        first: The first affected release.
        fixed: The first release without the problem, or "" for a permanent change.
        fault: A description of the problem, or the quoted release note of its fix.
        workaround: The remedy for a permanent change.
        packages_only: Whether only containerd's deb and rpm packages are affected.
        never_target: Whether pawl refuses to upgrade etcd to an affected release.
        as_source: Advice for upgrading from an affected etcd release.
    """

    component: str
    first: str
    fixed: str = ""
    fault: str
    workaround: str = ""
    packages_only: bool = False
    never_target: bool = False
    as_source: str = ""

    def affects(self, version: Version) -> bool:
        is_fixed = bool(self.fixed) and version >= Version.parse(self.fixed)
        return version >= Version.parse(self.first) and not is_fixed


@functools.cache
def all_problems() -> tuple[KnownProblem, ...]:
    """Return the rows of both tables."""
    return table("known_problems", KnownProblem) + table("regressions", KnownProblem)


@functools.cache
def known_problems(component: str, version: Version) -> tuple[KnownProblem, ...]:
    """Return the problems of one release of a component."""
    return tuple(p for p in all_problems() if p.component == component and p.affects(version))


def fixed_release(component: str, version: Version) -> Version:
    """Return the oldest release from `version` onward that lacks no known fix."""
    while fixes := [p.fixed for p in known_problems(component, version) if p.fixed]:
        version = max(map(Version.parse, fixes))
    return version
