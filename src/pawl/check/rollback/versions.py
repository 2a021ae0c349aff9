"""Determines which APIs and fields a cluster loses when it returns to an older minor version."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from pawl.core.model.facts.flags import parse_bool
from pawl.core.release_data.queries import parse_feature_gates
from pawl.core.release_data.rows import Api, NewField, minor_sort_key
from pawl.core.release_data.store import ReleaseData


def is_newer(added: str, minor: str) -> bool:
    """Return whether `minor` lacks something that version `added` introduced ("" if unknown)."""
    return bool(added) and minor_sort_key(added) > minor_sort_key(minor)


def runtime_config(flags: Sequence[str]) -> dict[str, bool]:
    """Return the entries of all --runtime-config flags."""
    values = (f.partition("=")[2].strip("\"'") for f in flags if f.startswith("--runtime-config="))
    entries = (entry.strip().partition("=") for value in values for entry in value.split(","))
    return {name: parse_bool(value) is not False for name, _, value in entries}


class Downgrade:
    """The change from the minor version `new` to `old`, for an API server with the given flags."""

    def __init__(self, data: ReleaseData, new: str, old: str, flags: Sequence[str] = ()) -> None:
        self.data, self.new, self.old = data, new, old
        self._gates, self._apis = parse_feature_gates(flags), runtime_config(flags)
        self.lost_fields = {
            row
            for row in data.new_fields
            if not is_newer(row.added, new) and (is_newer(row.added, old) or self.lost_gate(row))
        }
        affected, size = {row.definition for row in self.lost_fields}, 0
        while size != (size := len(affected)):
            affected |= {row.definition for row in data.new_fields if row.type in affected}
        self._fields: dict[str, list[NewField]] = defaultdict(list)
        for row in data.new_fields:
            if row in self.lost_fields or row.type in affected:
                self._fields[row.definition].append(row)

    @property
    def defaulted_fields(self) -> frozenset[str]:
        """The names of the lost fields that can have a value without having an effect."""
        return frozenset(r.field for r in self.lost_fields if r.default or r.derived_from)

    def lost_gate(self, row: NewField) -> str | None:
        """Return a feature gate of the field that the rollback turns off, if there is one."""
        lost = (g for g in row.gates if self._is_on(g, self.new) and not self._is_on(g, self.old))
        return next(lost, None)

    def _is_on(self, name: str, minor: str) -> bool:
        gate = self.data.by_gate.get(name)
        stage = gate.at(minor_sort_key(minor)) if gate else None
        if stage is None:
            return False
        return self._gates.get(name, self._gates.get(f"All{stage.stage.title()}", stage.default))

    def old_serves(self, api: Api) -> bool:
        """Return whether the old version serves an API. The most specific --runtime-config entry
        applies (k8s.io/apiserver, server/resourceconfig)."""
        if is_newer(api.introduced, self.old) or not is_newer(api.removed or "2.0", self.old):
            return False
        if any(row.field == "kind" for row in self._fields[_definition(api)]):
            return False
        names = f"{api.api_version}/{api.resource}", api.api_version, f"api/{api.stage.lower()}"
        default = api.default_served and not is_newer(api.served_from, self.old)
        return next((self._apis[n] for n in (*names, "api/all") if n in self._apis), default)

    def affected_resources(self) -> Iterator[list[Api]]:
        """Yield the API versions of each resource that can be affected, most stable first."""
        resources: dict[tuple[str, str], list[Api]] = defaultdict(list)
        for api in self.data.apis:
            is_current = is_newer(api.removed or "2.0", self.old)
            if api.what == "object" and is_current and not is_newer(api.introduced, self.new):
                resources[api.group, api.resource].append(api)
        for versions in resources.values():
            if any(self._fields[_definition(a)] or not self.old_serves(a) for a in versions):
                yield sorted(versions, key=self._preference, reverse=True)

    def _preference(self, api: Api) -> tuple[bool, bool, str]:
        return self.old_serves(api), api.stage == "GA", api.version

    def fields_in_use(self, api: Api, item: dict[str, Any]) -> Iterator[tuple[str, NewField]]:
        """Yield the path and the row of each outermost lost field that affects an object."""

        def walk(definition: str, value: Any, path: str) -> Iterator[tuple[str, NewField]]:
            for each in value if isinstance(value, list) else ():
                yield from walk(definition, each, f"{path}[]")
            for row in self._fields[definition] if isinstance(value, dict) else ():
                if (child := value.get(row.field)) in (None, "", [], {}):
                    continue
                child_path = f"{path}.{row.field}".lstrip(".")
                if row not in self.lost_fields:
                    yield from walk(
                        row.type, [*child.values()] if row.is_map else child, child_path
                    )
                elif _has_effect(row, _json(child), item):
                    yield child_path, row

        return walk(_definition(api), item, "")


def _definition(api: Api) -> str:
    return f"{api.group}/{api.version}/{api.kind}"


def _has_effect(row: NewField, value: str, item: dict[str, Any]) -> bool:
    if row.values:
        return bool(re.search(row.values, value))
    is_derived = row.derived_from and f'"{row.derived_from}' in _json(item)
    return not is_derived and not re.fullmatch(row.default or "false", value)


def _json(value: Any) -> str:
    return msgspec.json.encode(value).decode()
