"""The compatibility matrix of known add-on releases and Kubernetes minor versions.

The matrix is in `core/release_data/data/addon_compatibility.json`. Each row records its source and
the date on which that source was current or was read. A combination without a row is reported as
unknown, for the add-on's owner to confirm. A user-provided file can add add-ons and rows, and
overrides those with the same name and version.

Vendor matrices differ in meaning, so each row keeps the vendor's term in `basis`. Outside a
`supported` or `required` range, the add-on is *unsupported*. Outside a `tested` or `client-go`
range, it is only *untested*.
"""

import functools
from collections.abc import Iterable
from typing import Literal

import msgspec

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.facts.images import version_of
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.release_data.table import table_json

Basis = Literal["supported", "required", "tested", "client-go"]
Rule = Literal["", "same-minor", "cloud-controller", "kube-proxy", "independent"]
OLDEST_CLOUD_CONTROLLER_MINOR = 18
"""Lower numbers are a provider's own, such as cloud-provider-azure 1.1 for Kubernetes 1.22."""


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
        return first_release(self.line)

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


class UpgradeRules(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The vendor's limits on version changes.

    Attributes:
        max_step: The number of minor versions that one upgrade may advance, or 0 for any number.
            None means that the vendor documents no limit, and pawl advances one at a time.
        stops: The minor versions that no upgrade may skip.
        downgrade: False if the add-on refuses to run an earlier version after an upgrade.
    """

    max_step: int | None = None
    stops: tuple[str, ...] = ()
    downgrade: bool = True
    source: str = ""
    as_of: str = ""

    def skipped(
        self, old: Version, new: Version, lines: Iterable[Minor] | None = None
    ) -> list[Minor]:
        """Return the minor versions that must be installed between `old` and `new`, in order.

        `lines` are the minor versions that exist, if they are known. Only a limit that the vendor
        documents requires the others, because some projects have no chart for every version.
        """
        start, end = old.minor_line, new.minor_line
        required = set(map(Minor.parse, self.stops))
        if self.max_step is None and lines is not None:
            required.update(lines)
        elif self.max_step != 0:
            first = start.minor if start.major == end.major else 0
            required |= {Minor(end.major, n) for n in range(first, end.minor, self.max_step or 1)}
        return sorted(minor for minor in required if start < minor < end)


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
    upgrades: UpgradeRules = UpgradeRules()
    rows: tuple[Row, ...] = ()

    def has_image(self, reference: str) -> bool:
        """Return whether a tagged image belongs to the add-on, in any registry."""
        return any(f"/{suffix}:" in f"/{reference}" for suffix in self.images)

    def row(self, version: Version) -> Row | None:
        """Return the most specific row of the add-on's compatibility matrix that covers a release,
        preferring a row for the exact version."""
        if self.rule in ("same-minor", "cloud-controller"):
            minor = str(cloud_controller_minor(str(version)) or "")
            exact = Row(
                line=str(version), oldest=minor, newest=minor, source=self.source, as_of=self.as_of
            )
            return exact if minor else None
        found = [r for r in self.rows if r.covers(version)]
        return max(found, key=lambda r: (not r.line.endswith("+"), r.parts), default=None)


@functools.cache
def shipped() -> tuple[Addon, ...]:
    data = table_json("addon_compatibility")
    return decode_json(data, tuple[Addon, ...])


def first_release(line: str) -> Version:
    """Return the lowest version of a release line, such as 1.18.0 for "1.18"."""
    parts = [*(int(p) for p in line.rstrip("+").split(".")), 0, 0]
    return Version(parts[0], parts[1], parts[2])


def cloud_controller_minor(version: str) -> Minor | None:
    """Return the Kubernetes minor version of a cloud controller manager release, if it is known.

    Most providers release 1.33.x for Kubernetes 1.33, and cloud-provider-gcp releases 33.x.y.
    """
    line = minor_of(version)
    if line is None:
        return None
    number = line.minor if line.major == 1 else line.major
    return Minor(1, number) if number >= OLDEST_CLOUD_CONTROLLER_MINOR else None


def identify(matrix: Iterable[Addon], installed: AddOn) -> Addon | None:
    """Return the matrix entry of an installed add-on, by its chart or an image of its version."""
    images = [i for _, i in installed.images if version_of(i) == release_of(installed)]
    chart = installed.helm and installed.helm.chart
    return next((a for a in matrix if chart in a.charts or any(map(a.has_image, images))), None)
