"""Find the built-in rules that a bundle of release data lacks.

A bundle replaces the built-in tables, so a row that its build has lost would silently disable a
check. Published releases do not change, so a correct bundle keeps the rows about them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import msgspec

from pawl.core.release_data.bundle import BUILT_IN, Bundle

_KEYS = {
    "addon_compatibility": ("name",),
    "addons": ("addon", "api"),
    "apis": ("group", "version", "kind"),
    "configurations": ("group", "version", "kind"),
    "conversions": ("api",),
    "corefile.releases": ("version",),
    "corefile.rows": ("plugin", "option"),
    "etcd_rules.bad": ("first",),
    "etcd_rules.dropped": ("since", "name"),
    "etcd_rules.floors": ("into",),
    "fields": ("minor", "definition", "field"),
    "flags": ("component", "flag"),
    "gates": ("name",),
    "in_tree": ("what", "name"),
    "notes": ("version", "category"),  # The ID of a note changes when its text is edited.
    "plugins": ("plugin",),
    "releases": ("project", "minor"),
    "requirements": ("on", "minor"),
}
"""The fields that identify a row, by table. Rows with the same key are counted. Checksums are not
listed, because the built-in ones always apply."""
_BREAKING_CHANGES = ("removed", "locked", "unreadable")
"""The fields with the version of a breaking change. A bundle may correct but not clear them."""


def missing_rules(bundle: Bundle) -> list[str]:
    """Return a description, such as "flags: kubelet v", of each built-in rule that the bundle
    lacks. The tables of the bundle must have valid types."""
    missing: list[str] = []
    for name in _KEYS:
        table = name.partition(".")[0]
        built_in = Counter(_rules(name, BUILT_IN[table].read_bytes()))
        missing += built_in - Counter(_rules(name, bytes(bundle.tables[table])))
    return missing


def _rules(name: str, content: bytes) -> Iterator[str]:
    table, section = msgspec.json.decode(content), name.partition(".")[2]
    for row in table.get(section, ()) if section else table:
        rule = f"{name}: {' '.join(filter(None, map(row.get, _KEYS[name])))}"
        yield rule
        yield from (f"{rule} {field}" for field in _BREAKING_CHANGES if row.get(field))
