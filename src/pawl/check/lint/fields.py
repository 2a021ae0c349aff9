"""Detect fields that were removed or became required in an API that is still served."""

import functools
import re
from collections import defaultdict
from collections.abc import Iterator

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.core.formats.yaml_node import nodes_at
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import FieldChange, minor_sort_key
from pawl.core.release_data.store import ReleaseData

_PATH_TYPE = re.compile(rb"""pathType["']?: *["']?(?:Exact|Prefix|ImplementationSpecific)""")
"""Matches the `pathType` of an Ingress path if it has a value."""

_Row = tuple[bytes, str, FieldChange]


class Fields:
    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self._by_kind: dict[tuple[str, str], list[_Row]] = defaultdict(list)
        self._everywhere: list[_Row] = []
        for change in release_data.fields:
            if minor_sort_key(change.minor) <= minor_sort_key(target):
                self._add(change)

    def _add(self, change: FieldChange) -> None:
        for kind, paths in change.where.items():
            for path in paths:
                if path.startswith("status") or "managedFields" in path or path.endswith(".Raw"):
                    continue  # set by a controller or the API server
                if change.change == "required" and "." not in path:
                    continue  # an object without a spec was never valid, so it must be a patch
                row = (change.field.encode(), path, change)
                if kind == "*":
                    self._everywhere.append(row)
                else:
                    group, version, name = kind.split("/")
                    self._by_kind[f"{group}/{version}" if group else version, name].append(row)

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether a manifest's raw text may contain a removed field or lack a required
        field."""
        for word, path, change in self._by_kind.get((api_version, kind), ()):
            gone = change.change == "removed"
            if _may_have(path, word, text) if gone else _may_lack(path, word, text):
                return True
        return any(
            word in text and _may_have(path, word, text) for word, path, _ in self._everywhere
        )

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        """Yield a finding for each removed field that an object sets and each required field that
        it lacks. Objects embedded in other objects are skipped, because the software that uses them
        may add fields."""
        if info.embedded_in:
            return
        of_kind = self._by_kind.get((info.api_version, info.kind), [])
        for _, path, change in [*of_kind, *self._everywhere]:
            if change.change == "removed":
                yield from _removed_field_findings(info, path, change)
            elif not info.is_patch:
                yield from _missing(info, path, change)


def _removed_field_findings(
    info: ObjectInfo, path: str, change: FieldChange
) -> Iterator[LintFinding]:
    """Yield a finding for each use of a removed field, even if its value is null. Strict field
    validation in Kubernetes does the same (sigs.k8s.io/json)."""
    for node in nodes_at(info.node, path):
        yield info.finding(
            "field-removed",
            Severity.WARNING,
            f"{path} was removed in {change.minor}: the API server drops it",
            minor=change.minor,
            line=node.line,
            change="fields",
            fields=(f"{path} was removed",),
        )


def _missing(info: ObjectInfo, path: str, change: FieldChange) -> Iterator[LintFinding]:
    parent, _, name = path.rpartition(".")
    for node in nodes_at(info.node, parent):
        if isinstance(node.value, dict):
            found = node.value.get(name)
            if found is None or found.value is None:
                yield info.finding(
                    "field-required",
                    Severity.WARNING,
                    f"{path} is required in {change.minor} and later",
                    minor=change.minor,
                    line=node.line,
                    change="fields",
                    fields=(f"{path} is required",),
                )


def contains_key(word: bytes, text: bytes) -> bool:
    """Return whether raw YAML or JSON text may contain a key, whether the key is unquoted, quoted,
    or has a space before its colon."""
    return word in text and (
        word + b":" in text
        or word + b'"' in text
        or word + b"'" in text
        or word + b" :" in text
        or b"? " in text
    )


def _may_have(path: str, word: bytes, text: bytes) -> bool:
    """Return whether a manifest's raw text contains the key of a field and the keys of all its
    parent fields."""
    return contains_key(word, text) and all(contains_key(part, text) for part in _parents(path))


def _may_lack(path: str, word: bytes, text: bytes) -> bool:
    """Return whether a required field may be missing, without parsing the document.

    All parent keys must be present. The field's own key proves nothing, because its value may be
    null, and only some items of a list may have it.
    """
    if not all(contains_key(part, text) for part in _parents(path)):
        return False
    if word == b"pathType":  # Each path has one backend. Counting avoids parsing every Ingress.
        return len(_PATH_TYPE.findall(text)) < max(1, text.count(word), text.count(b"backend"))
    return True


@functools.cache
def _parents(path: str) -> tuple[bytes, ...]:
    return tuple(part.rstrip("[]{}").encode() for part in path.split(".")[:-1])
