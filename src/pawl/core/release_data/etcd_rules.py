"""Row types for the etcd upgrade rules in the release data. `pawl.core.rules.etcd` applies the
rules.

The rules in `data/etcd_rules.json` are model-labelled. Every row cites its source.
"""

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Minor, Version


class _Rule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    source: str


class Floor(_Rule, frozen=True, kw_only=True):
    """The minimum version (`at_least`) that all etcd members must run before they are upgraded to
    the minor version `into`."""

    into: Minor
    at_least: Version
    why: str


class RemovedEtcdFlag(_Rule, frozen=True, kw_only=True):
    """A flag that etcd rejects starting with minor version `since`.

    If `prefix` is set, the rule covers all flags that start with `name`. `known` is the first minor
    version that accepts the replacement, if that is newer than 3.5. `name` includes a value, as in
    `--logger=capnslog`, if etcd rejects only that value.
    """

    since: Minor
    name: str
    remedy: str
    prefix: bool = False
    known: Minor | None = None


class Downgrade(_Rule, frozen=True, kw_only=True):
    """An online downgrade that etcd supports. The version to downgrade to must be `at_least` or a
    later patch release."""

    source_minor: Minor
    target_minor: Minor
    at_least: Version


class EtcdRules(msgspec.Struct, frozen=True, kw_only=True):
    """All etcd upgrade rules, grouped by type."""

    floors: tuple[Floor, ...]
    dropped: tuple[RemovedEtcdFlag, ...]
    downgrades: tuple[Downgrade, ...]


_MINOR_FIELDS = ("into", "since", "known", "source_minor", "target_minor")


def decode(content: bytes) -> EtcdRules:
    """Decode the etcd rules from JSON and parse their versions. Raises ValueError if invalid."""
    table = decode_json(content, dict[str, list[dict[str, str | bool]]])
    parsed = {
        kind: [{name: _parse(name, value) for name, value in row.items()} for row in rows]
        for kind, rows in table.items()
    }
    return msgspec.convert(parsed, EtcdRules)


def _parse(name: str, value: str | bool) -> object:
    if name in _MINOR_FIELDS:
        return Minor.parse(str(value))
    return Version.parse(str(value)) if name == "at_least" else value
