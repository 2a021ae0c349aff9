"""The compatibility matrix of known add-on releases and Kubernetes minor versions.

The matrix is in `core/release_data/data/addon_compatibility.json`. Each row records its source and
the date on which that source was current or was read. A combination without a row is reported as
unknown, for the add-on's owner to confirm. A user-provided file can add add-ons and rows, and
overrides those with the same name and version.

Vendor matrices differ in meaning, so each row keeps the vendor's term in `basis`. Outside a
`supported` or `required` range, the add-on is *unsupported*. Outside a `tested` or `client-go`
range, it is only *untested*.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Literal

import msgspec

from pawl.check.inventory.images import Image
from pawl.core.model.errors import ConfigError
from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.release_data.table import table_json

Basis = Literal["supported", "required", "tested", "client-go"]
Rule = Literal["", "same-minor", "cloud-controller", "kube-proxy", "independent"]
Verdict = Literal["supported", "unsupported", "untested", "breaks", "independent", "unknown"]
When = Literal["", "before", "with", "after"]

OLDEST_CLOUD_CONTROLLER_MINOR = 18
"""Lower numbers are a provider's own, such as cloud-provider-azure 1.1 for Kubernetes 1.22."""
MAX_KUBE_PROXY_SKEW = 3
"""Maximum number of minor versions by which kube-proxy may be older than the API server. It must
never be newer.

Source: kubernetes.io/releases/version-skew-policy, since 1.28.
"""


class Row(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The range of Kubernetes minor versions that a release line of an add-on is compatible with.

    Attributes:
        line: The add-on releases: "1.21" for every 1.21.x, "1.21.3" for one release, or "0.10+" for
            0.10 and later.
        oldest: The oldest compatible Kubernetes minor version.
        newest: The newest compatible Kubernetes minor version, or "" if there is no upper limit.
        breaks: Whether the add-on is known to fail outside this range.
    """

    line: str
    oldest: str
    newest: str = ""
    basis: Basis = "supported"
    breaks: bool = False
    chart: str = ""
    source: str
    as_of: str

    @property
    def parts(self) -> tuple[int, ...]:
        return tuple(int(p) for p in self.line.rstrip("+").split("."))

    @property
    def first(self) -> Version:
        """The lowest add-on release that this row of the compatibility matrix covers."""
        return _lowest(self.line)

    def covers(self, version: Version) -> bool:
        numbers = (version.major, version.minor, version.patch)[: len(self.parts)]
        return numbers >= self.parts if self.line.endswith("+") else numbers == self.parts

    def supports(self, minor: Minor) -> bool:
        return Minor.parse(self.oldest) <= minor and (
            not self.newest or minor <= Minor.parse(self.newest)
        )

    @property
    def range(self) -> str:
        if not self.newest:
            return f"{self.oldest} and newer"
        return self.oldest if self.oldest == self.newest else f"{self.oldest} to {self.newest}"


class Retired(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    since: str
    note: str
    source: str


class Addon(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A known add-on and its compatibility with Kubernetes versions.

    Attributes:
        images: Suffixes of the image repositories that identify the add-on.
        charts: The names of its Helm charts.
        rule: `same-minor` or `kube-proxy` if its version tracks the Kubernetes version, or
            `independent` if the project deliberately publishes no compatibility matrix.
            `cloud-controller` is like `same-minor`, and a plan also enforces the skew policy.
        source: The source of `rule`.
        as_of: The date on which `source` was current.
    """

    name: str
    description: str
    images: tuple[str, ...]
    charts: tuple[str, ...] = ()
    rule: Rule = ""
    source: str = ""
    as_of: str = ""
    note: str = ""
    retired: Retired | None = None
    rows: tuple[Row, ...] = ()

    def row(self, version: Version) -> Row | None:
        """Return the most specific row of the add-on's compatibility matrix that covers a release,
        preferring a row for the exact version."""
        found = [r for r in self.rows if r.covers(version)]
        return max(found, key=lambda r: (not r.line.endswith("+"), r.parts), default=None)


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """The compatibility of an add-on with one minor-version upgrade, from `start` to `minor`.

    Attributes:
        version: The add-on version at that point, assuming that earlier recommendations are
            followed.
        upgrade_to: The recommended add-on release, if the add-on should be upgraded.
        when: When to install that release, relative to the Kubernetes upgrade.
    """

    start: str
    minor: str
    version: str
    verdict: Verdict
    upgrade_to: str = ""
    when: When = ""
    why: str
    source: str = ""
    as_of: str = ""


@functools.cache
def shipped() -> tuple[Addon, ...]:
    data = table_json("addon_compatibility")
    return decode_json(data, tuple[Addon, ...])


def merged(data: object, where: str, base: Sequence[Addon] = ()) -> tuple[Addon, ...]:
    """Merge user-defined add-ons into the built-in compatibility matrix. Raises `ConfigError` if a
    definition is invalid."""
    try:
        user_addons = msgspec.convert(data or [], type=tuple[Addon, ...])
        for addon in user_addons:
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
        found[addon.name] = msgspec.structs.replace(addon, rows=tuple(rows.values()))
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
    for number, (start, minor) in enumerate(pairwise(minors)):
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
            evaluation = _by_rows(hop, addon, installed, minor)
            hops.append(
                _recommend_release(evaluation, addon, installed, start, minor, minors[number + 1 :])
            )
        if hops[-1].upgrade_to:
            installed = _lowest(hops[-1].upgrade_to)
    return tuple(hops)


def _lowest(line: str) -> Version:
    parts = [*(int(p) for p in line.rstrip("+").split(".")), 0, 0]
    return Version(parts[0], parts[1], parts[2])


def _kube_proxy(hop: functools.partial[Hop], installed: Version, start: Minor, minor: Minor) -> Hop:
    behind = minor - installed.minor_line
    if behind > MAX_KUBE_PROXY_SKEW:
        why = (
            f"kube-proxy {installed} would be {behind} minor versions older than the API servers; "
            f"the limit is {MAX_KUBE_PROXY_SKEW}"
        )
        return hop(verdict="unsupported", why=why, upgrade_to=str(start), when="before")
    if behind < 0:
        why = f"kube-proxy {installed} is newer than the API servers will be"
        return hop(verdict="unsupported", why=why)
    why = (
        f"kube-proxy would be {behind} minor versions behind the API servers; "
        f"up to {MAX_KUBE_PROXY_SKEW} are allowed"
    )
    if not behind:
        return hop(verdict="supported", why=why)
    return hop(verdict="supported", why=why, upgrade_to=str(minor), when="after")


def _same_minor(hop: functools.partial[Hop], installed: Version, minor: Minor) -> Hop:
    if installed.minor_line == minor:
        return hop(verdict="supported", why=f"its minor version matches Kubernetes {minor}")
    why = f"its minor version must match Kubernetes: install {minor}.x after the control plane"
    return hop(verdict="untested", why=why, upgrade_to=str(minor), when="after")


def cloud_controller_minor(version: str) -> Minor | None:
    """Return the Kubernetes minor version of a cloud controller manager release, if it is known.

    Most providers release 1.33.x for Kubernetes 1.33, and cloud-provider-gcp releases 33.x.y.
    """
    line = minor_of(version)
    if line is None:
        return None
    number = line.minor if line.major == 1 else line.major
    return Minor(1, number) if number >= OLDEST_CLOUD_CONTROLLER_MINOR else None


def _cloud_controller(hop: functools.partial[Hop], installed: Version, minor: Minor) -> Hop:
    built_for = cloud_controller_minor(str(installed))
    if built_for is None:
        return hop(verdict="unknown", why="its version does not follow the Kubernetes version")
    why = f"the cloud controller manager is built for Kubernetes {built_for}"
    if built_for >= minor:
        return hop(verdict="supported" if built_for == minor else "unsupported", why=why)
    line = str(minor if installed.major == 1 else minor.minor)
    return hop(verdict="untested", why=why, upgrade_to=line, when="after")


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


def _recommend_release(
    hop: Hop, addon: Addon, installed: Version, start: Minor, minor: Minor, ahead: Sequence[Minor]
) -> Hop:
    """Recommend an add-on release for a Kubernetes version that the installed one does not support.

    A release that supports both Kubernetes versions is installed before the hop. Among such
    releases, the one that supports the most later hops is preferred, and then the oldest. If no
    release supports both versions, the new release is installed after the hop.
    """
    if hop.verdict == "supported":
        return hop
    newer = [r for r in addon.rows if r.first > installed and r.supports(minor)]
    spanning = [r for r in newer if r.supports(start)]
    choice = spanning or newer
    if not choice:
        if addon.rows and hop.verdict != "unknown":
            advice = "; no known release is compatible, so contact the vendor or replace the add-on"
            return msgspec.structs.replace(hop, why=hop.why + advice)
        return hop

    def supported_hops(row: Row) -> int:
        return next((i for i, m in enumerate(ahead) if not row.supports(m)), len(ahead))

    best = max(choice, key=lambda r: (supported_hops(r), tuple(-p for p in r.parts)))
    when: When = "before" if spanning else "after"
    advice = f"; {best.line} is compatible with {best.range}"
    if not spanning:
        advice += f", but not with {start}, so install it immediately after the Kubernetes upgrade"
    return msgspec.structs.replace(
        hop, upgrade_to=best.line.rstrip("+"), when=when, why=hop.why + advice,
        source=hop.source or best.source, as_of=hop.as_of or best.as_of,
    )  # fmt: skip
