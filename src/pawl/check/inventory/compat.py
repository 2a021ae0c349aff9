"""Evaluate add-ons against the compatibility matrix, and recommend their upgrades."""

import functools
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Literal

import msgspec

from pawl.check.inventory.images import Image
from pawl.core.model.errors import ConfigError
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.add_on_matrix import (
    Addon,
    UpgradeRules,
    cloud_controller_minor,
    first_release,
    shipped,
)
from pawl.core.release_data.add_on_path import find_path, release_lines

Verdict = Literal["supported", "unsupported", "untested", "breaks", "independent", "unknown"]

MAX_LISTED_RELEASES = 5
MAX_KUBE_PROXY_SKEW = 3
"""Maximum number of minor versions by which kube-proxy may be older than the API server. It must
never be newer.

Source: kubernetes.io/releases/version-skew-policy, since 1.28.
"""


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """The compatibility of an add-on with one minor-version upgrade, from `start` to `minor`.

    Attributes:
        version: The add-on version at that point, assuming that earlier recommendations are
            followed.
        before: The add-on releases to install before the Kubernetes upgrade, in order.
        after: The releases to install immediately after it.
    """

    start: str
    minor: str
    version: str
    verdict: Verdict
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    why: str
    source: str = ""
    as_of: str = ""

    @property
    def when(self) -> str:
        """When the first recommended release is due: "before", "after" or ""."""
        return "before" if self.before else "after" if self.after else ""

    @property
    def upgrade_to(self) -> str:
        """The releases that are due first, as in "1.17, then 1.18"."""
        releases = self.before or self.after
        if len(releases) > MAX_LISTED_RELEASES:
            return f"{releases[0]}, then each minor version up to {releases[-1]}"
        return ", then ".join(releases)

    @property
    def advice(self) -> str:
        """All recommended releases, as in "1.17, then 1.18 before and 1.19 after"."""
        rest = f" and {', then '.join(self.after)} after" if self.before and self.after else ""
        return f"{self.upgrade_to} {self.when}{rest}"


def merged(data: object, where: str, base: Sequence[Addon] = ()) -> tuple[Addon, ...]:
    """Merge user-defined add-ons into the built-in compatibility matrix. Raises `ConfigError` if a
    definition is invalid."""
    try:
        user_addons = msgspec.convert(data or [], type=tuple[Addon, ...])
        for addon in user_addons:
            addon.upgrades.skipped(Version(0, 0, 0), Version(0, 0, 0))  # parses `stops`
            for row in addon.rows:
                _ = (row.parts, Minor.parse(row.oldest), row.newest and Minor.parse(row.newest))
    except (msgspec.ValidationError, ValueError) as error:
        raise ConfigError(
            where, [f"{error}; see docs/how-to/inventory.md, Add compatibility data"]
        ) from error
    found = {a.name: a for a in (base or shipped())}
    for addon in user_addons:
        existing = found.get(addon.name)
        rows = {r.line: r for r in (*(existing.rows if existing else ()), *addon.rows)}
        # Additional rows must not lift the vendor's limits.
        rules = (
            existing.upgrades if existing and addon.upgrades == UpgradeRules() else addon.upgrades
        )
        charts = addon.charts or (existing.charts if existing else ())
        found[addon.name] = msgspec.structs.replace(
            addon, charts=charts, upgrades=rules, rows=tuple(rows.values())
        )
    return tuple(found.values())


def find(addons: Iterable[Addon], images: Sequence[Image], chart: str = "") -> Addon | None:
    """Identify the add-on that a workload runs, or return None.

    Images take precedence over the chart name, because a chart can also install other software.
    """
    addons = tuple(addons)
    for image in images:
        for addon in addons:
            if any(image.has_suffix(end) for end in addon.images):
                return addon
    return next((a for a in addons if chart and not images and chart in a.charts), None)


def evaluate_hops(addon: Addon, version: str, path: Sequence[str]) -> tuple[Hop, ...]:
    """Return an add-on's compatibility with each minor-version upgrade in `path`.

    Each verdict assumes that the add-on upgrades recommended for earlier hops have been applied.

    Args:
        path: Kubernetes minor versions, starting with the current one.
    """
    minors = [Minor.parse(m) for m in path]
    try:
        installed: Version | None = Version.parse(version)
    except ValueError:
        installed = None
    hops: list[Hop] = []
    for start, minor in pairwise(minors):
        hop = functools.partial(
            Hop,
            start=str(start),
            minor=str(minor),
            version=str(installed or ""),
            source=addon.source,
            as_of=addon.as_of,
        )
        if addon.rule == "independent":
            hops.append(hop(version=version, verdict="independent", why=addon.note))
        elif installed is None:
            hops.append(hop(verdict="unknown", why="its version is not known"))
        elif addon.rule == "kube-proxy":
            hops.append(_kube_proxy(hop, installed, start, minor))
        elif addon.rule == "same-minor":
            hops.append(_same_minor(hop, installed, minor))
        elif addon.rule == "cloud-controller":
            hops.append(_cloud_controller(hop, installed, minor))
        else:
            return _recommend_releases(addon, installed, minors)
        if releases := hops[-1].before + hops[-1].after:
            installed = first_release(releases[-1])
    return tuple(hops)


def _kube_proxy(hop: functools.partial[Hop], installed: Version, start: Minor, minor: Minor) -> Hop:
    behind = minor - installed.minor_line
    if behind > MAX_KUBE_PROXY_SKEW:
        why = (
            f"kube-proxy {installed} would be {behind} minor versions older than the API servers; "
            f"the limit is {MAX_KUBE_PROXY_SKEW}"
        )
        return hop(verdict="unsupported", why=why, before=(str(start),))
    if behind < 0:
        why = f"kube-proxy {installed} is newer than the API servers will be"
        return hop(verdict="unsupported", why=why)
    why = (
        f"kube-proxy would be {behind} minor versions behind the API servers; "
        f"up to {MAX_KUBE_PROXY_SKEW} are allowed"
    )
    if not behind:
        return hop(verdict="supported", why=why)
    return hop(verdict="supported", why=why, after=(str(minor),))


def _same_minor(hop: functools.partial[Hop], installed: Version, minor: Minor) -> Hop:
    if installed.minor_line == minor:
        return hop(verdict="supported", why=f"its minor version matches Kubernetes {minor}")
    why = f"its minor version must match Kubernetes: install {minor}.x after the control plane"
    return hop(verdict="untested", why=why, after=(str(minor),))


def _cloud_controller(hop: functools.partial[Hop], installed: Version, minor: Minor) -> Hop:
    built_for = cloud_controller_minor(str(installed))
    if built_for is None:
        return hop(verdict="unknown", why="its version does not follow the Kubernetes version")
    why = f"the cloud controller manager is built for Kubernetes {built_for}"
    if built_for >= minor:
        return hop(verdict="supported" if built_for == minor else "unsupported", why=why)
    line = str(minor if installed.major == 1 else minor.minor)
    return hop(verdict="untested", why=why, after=(line,))


def _by_rows(hop: functools.partial[Hop], addon: Addon, installed: Version, minor: Minor) -> Hop:
    row = addon.row(installed)
    if row is None:
        what = "no matching row" if addon.rows else "no rows"
        why = f"the compatibility matrix has {what} for {addon.name} {installed}"
        return hop(verdict="unknown", why=why)
    verdict: Verdict
    if row.supports(minor):
        verdict = "supported"
        word = {"supported": "supports", "required": "needs", "tested": "is tested with",
                "client-go": "is built for"}[row.basis]  # fmt: skip
    else:
        promised = row.basis in ("supported", "required")
        verdict = "breaks" if row.breaks else "unsupported" if promised else "untested"
        word = {"breaks": "works only with", "unsupported": "supports only",
                "untested": "is documented only for"}[verdict]  # fmt: skip
    why = f"{addon.name} {row.line} {word} {row.range}"
    return hop(verdict=verdict, why=why, source=row.source, as_of=row.as_of)


def _recommend_releases(addon: Addon, installed: Version, minors: list[Minor]) -> tuple[Hop, ...]:
    """Evaluate each hop by the add-on's rows, and recommend the releases of its upgrade path."""
    names = release_lines(addon, installed)
    path = find_path(addon, installed, minors, names) or []
    hops = []
    for start, minor in pairwise(minors):
        before, after = (
            [Version.parse(i.version) for i in path if (i.when, i.minor) == (when, minor)]
            for when in ("before", "after")
        )
        new_hop = functools.partial(
            Hop,
            start=str(start),
            minor=str(minor),
            version=str(installed),
            before=tuple(names[v] for v in before),
            after=tuple(names[v] for v in after),
        )
        hop, advice = _by_rows(new_hop, addon, installed, minor), ""
        installed = [installed, *before, *after][-1]
        if row := addon.row(installed):
            if not row.supports(minor):
                advice = (
                    "; no known release is compatible, so contact the vendor or replace the add-on"
                )
            elif before or after:
                advice = f"; {names[installed]} is compatible with {row.range}"
                if after or any((r := addon.row(v)) and not r.supports(start) for v in before):
                    advice += ", but no upgrade path stays within the vendor's ranges"
            hop = msgspec.structs.replace(
                hop,
                why=hop.why + advice,
                source=hop.source or row.source,
                as_of=hop.as_of or row.as_of,
            )
        hops.append(hop)
    return tuple(hops)
