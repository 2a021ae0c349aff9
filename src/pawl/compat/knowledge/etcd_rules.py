"""The rows of the table `etcd_rules`. `pawl.rules.etcd` applies them.

The table is maintained by hand in `data/etcd_rules.json`. Every row names its source.
"""

from __future__ import annotations

import msgspec

from pawl.model.version import Minor, Version


class _Rule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    source: str


class Floor(_Rule, frozen=True, kw_only=True):
    """Every member must run `at_least` before the first member is upgraded to minor `into`."""

    into: Minor
    at_least: Version
    why: str


class BadRange(_Rule, frozen=True, kw_only=True):
    """Releases `first` to `last` have a bug.

    With `never_target`, pawl does not install them. `as_source` is advice for an upgrade from them.
    """

    first: Version
    last: Version
    fault: str
    never_target: bool = True
    as_source: str = ""


class Dropped(_Rule, frozen=True, kw_only=True):
    """A flag, or with `prefix` a family of flags, that etcd rejects from minor `since`.

    `known` is the first minor that accepts the replacement, if that is newer than 3.5.
    """

    since: Minor
    name: str
    remedy: str
    prefix: bool = False
    known: Minor | None = None


class Downgrade(_Rule, frozen=True, kw_only=True):
    """An online downgrade that etcd supports, to `at_least` or a later patch."""

    source_minor: Minor
    target_minor: Minor
    at_least: Version


class EtcdRules(msgspec.Struct, frozen=True, kw_only=True):
    """All rows, by kind."""

    floors: tuple[Floor, ...]
    bad: tuple[BadRange, ...]
    dropped: tuple[Dropped, ...]
    downgrades: tuple[Downgrade, ...]


_MINOR_FIELDS = ("into", "since", "known", "source_minor", "target_minor")
_VERSION_FIELDS = ("at_least", "first", "last")


def decode(content: bytes) -> EtcdRules:
    """Decode the table, in which versions are strings. Raises ValueError if it is invalid."""
    table = msgspec.json.decode(content, type=dict[str, list[dict[str, str | bool]]])
    parsed = {
        kind: [{name: _parse(name, value) for name, value in row.items()} for row in rows]
        for kind, rows in table.items()
    }
    return msgspec.convert(parsed, EtcdRules)


def _parse(name: str, value: str | bool) -> object:
    if name in _MINOR_FIELDS:
        return Minor.parse(str(value))
    return Version.parse(str(value)) if name in _VERSION_FIELDS else value
