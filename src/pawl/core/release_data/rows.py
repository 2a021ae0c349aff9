"""Row types of the release data tables.

Minor versions are strings such as "1.25", and "" means "not yet" or "unknown".
docs/how-to/release-data.md describes the contents, derivation and limits of each table.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec

from pawl.core.model.version import Minor, Version


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """Base class for release data rows. `source` cites the origin of the row and is never empty."""

    source: str


class ReplacementApi(msgspec.Struct, frozen=True, kw_only=True):
    """An API that replaces a removed API. It is served by default from Kubernetes version `from_`
    up to, but not including, version `until`.

    `compatible` is true if both schemas have the same fields. `Conversion` describes any other
    differences.
    """

    api: str
    from_: str = msgspec.field(name="from")
    until: str = ""
    compatible: bool | None = None


class Api(Row, frozen=True, kw_only=True):
    """The lifecycle of one API group, version and kind, from introduction to removal.

    Attributes:
        what: "object", "review" (created but never stored) or "subresource".
        removed: The first minor version that does not serve the API. For an API that was enabled by
            default, the first minor version that does not serve it by default.
        announced: A future minor version in which the API's source tags schedule its removal.
        unreadable: The first minor version that cannot read objects stored in etcd in this version,
            because its scheme lacks the version. It is "" if all known minor versions can.
        behavior: Describes behavior changes in the replacement API.
        needs_manual_migration: Whether the replacement rejects objects that this API accepted,
            which `Conversion` does not capture.
    """

    group: str
    version: str
    kind: str
    resource: str = ""
    what: Literal["object", "review", "subresource"] = "object"
    stage: Literal["alpha", "beta", "GA"] = "GA"
    default_served: bool = True
    introduced: str = ""
    served_from: str = ""
    deprecated: str = ""
    removed: str = ""
    announced: str = ""
    unreadable: str = ""
    replacement: str = ""
    field_compatible: bool | None = None
    candidates: tuple[ReplacementApi, ...] = ()
    behavior: str = ""
    needs_manual_migration: bool = False

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def name(self) -> str:
        return f"{self.api_version} {self.kind}"


class Difference(msgspec.Struct, frozen=True, kw_only=True):
    """A field that behaves differently in two versions of an API.

    Attributes:
        when: The condition under which the versions differ: the field is "given", "absent", "empty"
            or "zero" (0 or false). "new" means that the field is set but only exists in the new
            version. "value" means that the field equals `value` or has it as a key.
        was: The resulting value in the old version, as JSON.
        is_: The resulting value in the new version, as JSON.
        to: The field that holds the value in the new version. If it equals `path`, only the format
            of the value changes.
        fields: The known subfields. The field counts as empty if none of them is set, because the
            API server drops unknown keys.
        why: The consequence of a "value" difference.
    """

    path: str
    when: Literal["given", "absent", "empty", "zero", "new", "value"]
    was: str = ""
    is_: str = msgspec.field(name="is", default="")
    to: str = ""
    fields: tuple[str, ...] = ()
    value: str = ""
    why: str = ""


class Conversion(Row, frozen=True, kw_only=True):
    """The differences in how the API server interprets an object after its apiVersion is changed.

    `api` is the old API ("policy/v1beta1/PodDisruptionBudget") and `to` is the new apiVersion
    ("policy/v1").
    """

    api: str
    to: str
    differences: tuple[Difference, ...] = ()


class AddonApi(Row, frozen=True, kw_only=True):
    """An API version of an add-on that no longer serves the resource kinds in `kinds`, starting
    with the add-on version `release`."""

    addon: str
    release: str
    api: str
    kinds: tuple[str, ...]
    to: str


class FieldChange(Row, frozen=True, kw_only=True):
    """An API field that was removed or became required, in a resource kind that Kubernetes still
    serves.

    `where` maps "group/version/Kind", or "*" for all kinds, to field paths such as
    "spec.volumes[].ephemeral.readOnly".
    """

    minor: str
    change: Literal["removed", "required"]
    definition: str
    field: str
    type: str
    where: dict[str, tuple[str, ...]]


class NewField(Row, frozen=True, kw_only=True):
    """An API field that needs a version or a feature gate, or that contains such a field.

    Attributes:
        definition: The type that has the field, or "group/version/Kind" for a whole object.
        type: The `definition` of the field's value, list items or map values.
        added: The first minor version with the field, or "" if every supported one has it.
        gates: The feature gates without which the API server drops the field. The gates of the
            field `kind` apply to the whole API.
        values: A regular expression. If it is set, the gates only allow the JSON values in which
            it finds a match.
        default: A regular expression for the JSON values that mean the same as an absent field.
            Without one, only `false` does.
        derived_from: The start of a key from which the API server itself fills in the field.
    """

    definition: str
    field: str
    type: str = ""
    is_map: bool = False
    added: str = ""
    gates: tuple[str, ...] = ()
    values: str = ""
    default: str = ""
    derived_from: str = ""


class Stage(msgspec.Struct, frozen=True, kw_only=True):
    """The maturity stage and default value of a feature gate, starting with version `minor`."""

    minor: str
    stage: str
    default: bool


class FeatureGate(Row, frozen=True, kw_only=True):
    """The lifecycle of a Kubernetes feature gate.

    Attributes:
        locked: The first minor version in which setting a non-default value is an error.
        removed: The first minor version in which a component fails to start if the gate is
            specified.
    """

    name: str
    components: tuple[str, ...]
    stages: tuple[Stage, ...]
    locked: str = ""
    removed: str = ""

    def at(self, minor_key: tuple[int, int]) -> Stage | None:
        """Return the feature gate's stage at a minor version such as (1, 30), or None if it did not
        exist yet."""
        current = None
        for stage in self.stages:
            if minor_sort_key(stage.minor) <= minor_key:
                current = stage
        return current


class Flag(Row, frozen=True, kw_only=True):
    """The lifecycle of a command-line flag of a Kubernetes component or etcd.

    etcd flags use etcd's minor versions. `added` is "" if the flag predates the release data.
    """

    component: str
    flag: str
    type: str
    added: str = ""
    deprecated: str = ""
    note: str = ""
    removed: str = ""


class Plugin(Row, frozen=True, kw_only=True):
    """An admission plugin, with the minor versions that added and removed it."""

    plugin: str
    added: str = ""
    removed: str = ""


class Configuration(Row, frozen=True, kw_only=True):
    """A group, version and kind of component configuration file, such as KubeletConfiguration."""

    group: str
    version: str
    kind: str
    added: str = ""
    removed: str = ""


class InTree(Row, frozen=True, kw_only=True):
    """An in-tree volume plugin or cloud provider, compiled into the Kubernetes binaries."""

    what: Literal["volume plugin", "cloud provider"]
    name: str
    added: str = ""
    removed: str = ""


class VersionRequirement(Row, frozen=True, kw_only=True):
    """A requirement that a Kubernetes minor version has for etcd, the kernel, cgroups or the
    container runtime."""

    on: str
    minor: str
    requirement: str
    value: str


class Release(Row, frozen=True, kw_only=True):
    """A minor version of Kubernetes or etcd, with its release and support dates (YYYY-MM-DD).

    `end_of_life_from` explains how the end-of-life date was derived from the support policy.
    """

    project: str
    minor: str
    released: str = ""
    maintenance: str = ""
    end_of_life: str = ""
    end_of_life_from: str = ""
    latest: str = ""
    latest_released: str = ""


def minor_sort_key(minor: str) -> tuple[int, int]:
    """Convert a minor version such as "1.25" to the sortable tuple (1, 25).

    An empty string means "never" and sorts after every version.
    """
    if not minor:
        return (9999, 0)
    major, _, number = minor.partition(".")
    return (int(major), int(number.partition(".")[0]))


def latest_patches_by_minor(rows: Iterable[Release]) -> dict[Minor, Version]:
    """Return the latest patch release of each minor version of Kubernetes (1.x) and etcd (3.x)."""
    return {Minor.parse(r.minor): Version.parse(r.latest) for r in rows if r.latest}
