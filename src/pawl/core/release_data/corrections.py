"""User corrections to the release data, such as for a vendor's fork or for custom resources.

Corrections are validated strictly, because a mistyped row could silently hide an API removal.
"""

import difflib
import re
from collections import Counter
from collections.abc import Iterator

import msgspec

from pawl.core.model.dates import is_iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.release_data.rows import (
    Api,
    FeatureGate,
    FieldChange,
    Flag,
    Release,
    VersionRequirement,
)
from pawl.core.release_data.table import KEYS, table


class Corrections(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A corrections file. Its rows are added to the release data, replacing rows with the same key.

    `apis` can include a vendor's kinds (CRDs). `drop` lists rows to remove, such as "apis
    apps/v1beta1/Deployment" or "gates SomeGate". Every row must have a `source`.
    """

    apis: tuple[Api, ...] = ()
    gates: tuple[FeatureGate, ...] = ()
    flags: tuple[Flag, ...] = ()
    fields: tuple[FieldChange, ...] = ()
    releases: tuple[Release, ...] = ()
    requirements: tuple[VersionRequirement, ...] = ()
    drop: tuple[str, ...] = ()


def decode_corrections(data: object, where: str) -> Corrections:
    """Decode and validate a corrections file that was parsed from YAML or JSON.

    Raises:
        ConfigError: The corrections are invalid. `where` identifies the file in the error.
    """
    try:
        decoded = msgspec.convert(data if data is not None else {}, type=Corrections)
    except msgspec.ValidationError as error:
        raise ConfigError(
            where, [f"{error}; see docs/how-to/release-data.md, Corrections"]
        ) from error
    problems = [
        *_invalid_fields(msgspec.to_builtins(decoded), "$"),
        *_duplicate_rows(decoded),
        *_unmatched_drops(decoded),
    ]
    if problems:
        raise ConfigError(where, problems)
    return decoded


_MINOR_FIELDS = frozenset(
    {
        "minor",
        "introduced",
        "served_from",
        "deprecated",
        "removed",
        "announced",
        "unreadable",
        "locked",
        "added",
        "from",
        "until",
    }
)
_DATE_FIELDS = frozenset({"released", "maintenance", "end_of_life", "latest_released"})


def _invalid_fields(value: object, path: str) -> Iterator[str]:
    """Yield an error message for each invalid field, searching nested values recursively."""
    if isinstance(value, dict):
        for name, inner in value.items():
            if error := _field_error(name, inner):
                yield f"{path}.{name}: {error}"
            else:
                yield from _invalid_fields(inner, f"{path}.{name}")
    elif isinstance(value, list | tuple):
        for index, inner in enumerate(value):
            yield from _invalid_fields(inner, f"{path}[{index}]")


def _field_error(name: str, value: object) -> str | None:
    """Return an error message if the field's value is invalid, otherwise None."""
    match value:
        case str() if name == "source":
            return None if value.strip() else "must not be empty; name the source of this row"
        case str() if not value:
            return None
        case str() if name in _MINOR_FIELDS and not re.fullmatch(r"\d+\.\d+", value):
            return f"{value!r} is not a minor version, such as '1.37'"
        case str() if name in _DATE_FIELDS and not is_iso_date(value):
            return f"{value!r} is not a date, such as '2027-01-31'"
        case str() if name == "latest" and not re.fullmatch(r"\d+\.\d+\.\d+", value):
            return f"{value!r} is not a release version, such as '1.37.2'"
        case [] | () if name == "stages":
            return "a feature gate needs at least one stage"
        case dict() if name == "where":
            invalid = [kind for kind in value if kind != "*" and kind.count("/") != 2]
            return (
                f"{invalid[0]!r} is not a group/version/Kind, such as '/v1/Pod'"
                if invalid
                else None
            )
    return None


def _duplicate_rows(decoded: Corrections) -> Iterator[str]:
    for name, (_, key) in KEYS.items():
        for row, count in Counter(key(row) for row in getattr(decoded, name)).items():
            if count > 1:
                yield f"{name} {row}: is defined {count} times"


def _unmatched_drops(decoded: Corrections) -> Iterator[str]:
    """Yield an error message for each `drop` entry in a corrections file that does not match any
    row of the release data."""
    for entry in decoded.drop:
        name, _, row_key = entry.partition(" ")
        if name not in KEYS:
            yield f"drop {entry!r}: unknown table {name!r}; expected one of {', '.join(KEYS)}"
            continue
        kind, key = KEYS[name]
        rows = [key(row) for row in table(name, kind)]
        if row_key not in rows:
            matches = difflib.get_close_matches(row_key, rows, n=1)
            hint = f"; did you mean {name + ' ' + matches[0]!r}?" if matches else ""
            yield f"drop {entry!r}: table {name} has no such row{hint}"
