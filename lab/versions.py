"""Resolve minor versions to the exact releases that lab clusters use.

A lab accepts a minor version ("1.36") or any exact version ("1.36.0"). Minor versions are resolved
from a fixed table instead of a network lookup, so that the same command always creates the same
cluster, even offline.
"""

from itertools import pairwise

from pawl.core.model.errors import Refused
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import NEWEST_TESTED, OLDEST_SUPPORTED
from pawl.core.release_data.store import default_release_data

_CONDA_FORGE = ("1.24.3", "1.25.3", "1.29.4", "1.30.3", "1.31.4", "1.32.3", "1.33.4", "1.34.3")
_RELEASES = {
    str(Minor.parse(release)): release
    for release in (*default_release_data().source_releases.values(), *_CONDA_FORGE)
    if Minor.parse(release) >= OLDEST_SUPPORTED
}
"""The newest release of each minor on conda-forge, or else the source of its release data."""
KUBERNETES = {m: release for m, release in _RELEASES.items() if Minor.parse(m) <= NEWEST_TESTED}
"""The releases that labs use by default. An untested version must be requested."""
RECENT_UPGRADES = tuple(pairwise(m for m in _RELEASES if Minor.parse(m) >= Minor(1, 37)))
"""The pairs of minor versions that automatically get an upgrade shard and a rollback shard."""
ETCD = {"3.4": "3.4.16", "3.5": "3.5.33", "3.6": "3.6.14", "3.7": "3.7.0"}

MONITORING = {"kube-state-metrics": "2.15.0"}
"""Components in the monitoring image. Prometheus and Alertmanager come from the host's packages."""

CRI_O = {"cri-o": "1.34.0"}
"""The CRI-O release for machines that do not use containerd. It also works with newer kubelets."""

CONTAINERD = "2.1.9"
"""The containerd release that tests upgrade to. Lab machines start with the host's package."""


def intermediate_releases(source: str, target: str) -> list[str]:
    """Return the `pawl plan` options that route an upgrade through the lab's releases.

    `source` and `target` are both etcd versions or both Kubernetes versions.
    """
    first, last = Minor.parse(source), Minor.parse(target)
    # etcd may need a patch release of the running minor version first; Kubernetes does not.
    passed = [f"{m}={release}" for m, release in ETCD.items() if first <= Minor.parse(m) < last]
    passed += [f"{m}={r}" for m, r in _RELEASES.items() if first < Minor.parse(m) < last]
    return [word for release in passed for word in ("--release", release)]


def resolve(product: str, requested: str) -> str:
    """Return the exact version for `requested`. `product` is "kubernetes" or "etcd".

    Raises:
        Refused: `requested` is neither a known minor version nor an exact version.
    """
    table = {"kubernetes": _RELEASES, "etcd": ETCD}[product]
    text = requested.strip().removeprefix("v")
    if text in table:
        return table[text]
    try:
        return str(Version.parse(text))
    except ValueError:
        known = ", ".join(table)
        raise Refused(
            [
                f"{product} {requested!r} is neither a minor that the lab knows ({known}) "
                f"nor an exact version such as {next(iter(table.values()))}"
            ]
        ) from None
