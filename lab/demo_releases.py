"""Chooses the two Kubernetes releases that the demo upgrades between."""

from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import NamedTuple

from lab.versions import KUBERNETES, resolve
from pawl.core.model.errors import Refused
from pawl.core.model.version import Minor, Version


class Choice(NamedTuple):
    """Two exact releases, and a sentence that explains why they were chosen."""

    source: str
    target: str
    reason: str


def choose(source: str, target: str, prebuilt: Callable[[], Iterable[Version]]) -> Choice:
    """Return the releases for a demo.

    Args:
        source: The requested initial version, or "".
        target: The requested target version, or "". If only one version is given, the other is
            the adjacent minor version.
        prebuilt: Returns the releases that need no build. Called only if no version is given.

    Raises:
        Refused: A version is invalid, or the target is not newer than the source.
    """
    if source or target:
        given = Minor.parse(resolve("kubernetes", source or target))
        source = resolve("kubernetes", source or str(given + -1))
        target = resolve("kubernetes", target or str(given + 1))
        if Version.parse(target) <= Version.parse(source):
            raise Refused([f"the demo's target {target} must be newer than its source {source}"])
        return Choice(source, target, "You requested these versions.")
    available = sorted(release for release in prebuilt() if not release.pre)
    releases = {str(release.minor_line): str(release) for release in available}
    # Prefer the lab's default patch releases, which its tests use.
    releases |= {m: r for m, r in KUBERNETES.items() if Version.parse(r) in available}
    minors = list(KUBERNETES)
    for older, newer in reversed(list(pairwise(minors))):
        if older in releases and newer in releases:
            reason = "This is the newest pair of minor versions that needs no Kubernetes build."
            if newer != minors[-1]:
                reason += (
                    " The official downloads are unreachable, and neither the cache nor conda-forge"
                    f" has a newer pair. To build the newest pair, run `make demo TO={minors[-1]}`."
                )
            return Choice(releases[older], releases[newer], reason)
    return Choice(
        KUBERNETES[minors[-2]],
        KUBERNETES[minors[-1]],
        "No prebuilt pair is available from the cache, the official downloads or conda-forge, so "
        "pawl builds Kubernetes from source, which takes about 30 minutes on two cores. To use "
        "conda-forge's binaries instead, install micromamba.",
    )
