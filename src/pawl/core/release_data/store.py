"""Provides access to pawl's data about Kubernetes and etcd releases. Each table is decoded on first
use and merged with the user's corrections."""

import datetime
import functools
from typing import Any

from pawl.core.model.release_notes import ReleaseNote
from pawl.core.release_data.corrections import Corrections
from pawl.core.release_data.rows import (
    AddonApi,
    Api,
    Configuration,
    Conversion,
    Difference,
    FeatureGate,
    FieldChange,
    Flag,
    InTree,
    NewField,
    Plugin,
    Release,
    VersionRequirement,
    minor_sort_key,
)
from pawl.core.release_data.table import KEYS, table

MAX_AGE_DAYS = 60
"""Age at which release data is outdated. Kubernetes publishes patches monthly, so older data has
missed about two patch releases."""


def _lazy_table[T](name: str, kind: type[T]) -> functools.cached_property[tuple[T, ...]]:
    """Return a cached property that decodes a release data table on first access and applies the
    user's corrections to it."""

    def read(tables: ReleaseData) -> tuple[T, ...]:
        return tables.corrected_table(name, kind) if name in KEYS else table(name, kind)

    return functools.cached_property(read)


class ReleaseData:
    """All release data tables. Each table is decoded on first use, which takes 1–10 ms."""

    def __init__(self, corrections: Corrections | None = None) -> None:
        self._corrections = corrections or Corrections()

    apis = _lazy_table("apis", Api)
    gates = _lazy_table("gates", FeatureGate)
    flags = _lazy_table("flags", Flag)
    fields = _lazy_table("fields", FieldChange)
    new_fields = _lazy_table("new_fields", NewField)
    releases = _lazy_table("releases", Release)
    requirements = _lazy_table("requirements", VersionRequirement)
    addons = _lazy_table("addons", AddonApi)
    plugins = _lazy_table("plugins", Plugin)
    configurations = _lazy_table("configurations", Configuration)
    in_tree = _lazy_table("in_tree", InTree)
    notes = _lazy_table("notes", ReleaseNote)
    """Urgent release notes, oldest release first."""

    @functools.cached_property
    def by_api(self) -> dict[tuple[str, str], Api]:
        """The lifecycle records of Kubernetes APIs, indexed by (apiVersion, kind)."""
        return {(row.api_version, row.kind): row for row in self.apis}

    @functools.cached_property
    def by_gate(self) -> dict[str, FeatureGate]:
        return {row.name: row for row in self.gates}

    @functools.cached_property
    def by_flag(self) -> dict[tuple[str, str], Flag]:
        """The lifecycle records of command-line flags, indexed by (component, flag)."""
        return {(row.component, row.flag): row for row in self.flags}

    @functools.cached_property
    def conversions(self) -> dict[tuple[str, str], tuple[Difference, ...]]:
        """The differences between API versions, indexed by (old API, new apiVersion).

        An example key is ("policy/v1beta1/PodDisruptionBudget", "policy/v1"). A missing pair was
        not compared.
        """
        return {(row.api, row.to): row.differences for row in table("conversions", Conversion)}

    @functools.cached_property
    def built_in_groups(self) -> frozenset[str]:
        """The API groups for which the release data lists every kind. Groups that come only from
        the user's corrections are excluded."""
        rows = table("apis", Api) if self._corrections.apis else self.apis
        return frozenset(row.group for row in rows)

    @functools.cached_property
    def notes_until(self) -> dict[str, str]:
        """For each Kubernetes minor version, the latest patch release whose release notes are
        included in pawl's data."""
        rows = table("sources", dict[str, Any])
        return next(dict(r["notes"]) for r in rows if "notes" in r)

    @functools.cached_property
    def sources(self) -> tuple[dict[str, Any], ...]:
        return tuple(r for r in table("sources", dict[str, Any]) if "minor" in r)

    @property
    def source_releases(self) -> dict[str, str]:
        """The release from which the data of each Kubernetes minor version was derived."""
        return {r["minor"]: r["read"]["k8s.io/kubernetes"].removeprefix("v") for r in self.sources}

    @functools.cached_property
    def as_of(self) -> str:
        """The date of the newest release in the data, which indicates how current the data is."""
        return next(str(r["as_of"]) for r in table("sources", dict[str, Any]) if "as_of" in r)

    def age_days(self, today: str) -> int:
        """Return the age of the release data in days on the date `today` (YYYY-MM-DD)."""
        parse = datetime.date.fromisoformat
        return (parse(today) - parse(self.as_of)).days

    @property
    def oldest(self) -> str:
        """The oldest minor version that is supported as an upgrade target."""
        return str(self.sources[1]["minor"])

    @property
    def newest(self) -> str:
        return str(self.sources[-1]["minor"])

    def covers(self, minor: str) -> bool:
        """Return whether the release data covers a minor version."""
        return minor_sort_key(self.oldest) <= minor_sort_key(minor) <= minor_sort_key(self.newest)

    def covered_up_to(self, minor: str) -> str | None:
        """Return the newest minor version that the release data covers and that is not newer than
        `minor`, if there is one."""
        return (
            min(minor, self.newest, key=minor_sort_key)
            if minor_sort_key(minor) >= minor_sort_key(self.oldest)
            else None
        )

    def corrected_table[T](self, name: str, kind: type[T]) -> tuple[T, ...]:
        """Return a release data table after applying the user's corrections, which drop, replace or
        add rows."""
        _, key_of = KEYS[name]
        rows = {key_of(row): row for row in table(name, kind)}
        for entry in self._corrections.drop:
            table_name, _, row_key = entry.partition(" ")
            if table_name == name:
                rows.pop(row_key, None)
        rows.update((key_of(row), row) for row in getattr(self._corrections, name))
        return tuple(rows.values())


@functools.cache
def default_release_data() -> ReleaseData:
    """Return the release data, without corrections."""
    return ReleaseData()
