"""Predict which fields of a custom resource a new schema would delete.

The API server prunes an object whenever it reads it, and the next write makes that permanent. The
rules are those of apiextensions-apiserver, pkg/apiserver/schema/pruning/algorithm.go.
"""

from collections.abc import Iterator
from typing import Any

Schema = dict[str, Any]
PRESERVE = "x-kubernetes-preserve-unknown-fields"
EMBEDDED = "x-kubernetes-embedded-resource"
_META_FIELDS = ("apiVersion", "kind", "metadata")


def pruned_fields(resource: dict[str, Any], old: Schema, new: Schema) -> set[str]:
    """Return the fields of a custom resource that the schema `new` deletes, such as "spec.a[].b".

    A null, or the default of the schema `old`, is not data: that schema would return it again.
    """
    return set(_pruned(resource, old, new | {EMBEDDED: True}, "", keeps_unknown=False))


def _pruned(
    value: object, old: Schema, new: Schema, path: str, *, keeps_unknown: bool
) -> Iterator[str]:
    keeps_unknown = keeps_unknown or bool(new.get(PRESERVE))
    if isinstance(value, list):
        before, after = old.get("items") or {}, new.get("items") or {}
        for item in value:
            yield from _pruned(item, before, after, f"{path}[]", keeps_unknown=keeps_unknown)
    elif isinstance(value, dict):
        for key, child in value.items():
            if child is None or (new.get(EMBEDDED) and key in _META_FIELDS):
                continue
            name, before = f"{path}.{key}" if path else key, _field_schema(old, key) or {}
            if (after := _field_schema(new, key)) is not None:
                yield from _pruned(child, before, after, name, keeps_unknown=False)
            elif not keeps_unknown and child != before.get("default"):
                yield name


def _field_schema(parent: Schema, key: str) -> Schema | None:
    """Return the schema of an object's field, or None if the field is unknown."""
    properties, others = parent.get("properties") or {}, parent.get("additionalProperties")
    if key in properties:
        return properties[key] or {}
    return {} if isinstance(others, bool) else others


def keeps_everything(old: Schema, new: Schema) -> bool:
    """Return whether the schema `new` keeps every field that `old` keeps, in any object."""
    if old == new:
        return True
    if old.get(PRESERVE) or (old.get(EMBEDDED) and not new.get(EMBEDDED)):
        return False  # Only the objects show which fields exist.
    names = {*(old.get("properties") or ()), *(new.get("properties") or ())}
    for name in (*names, ""):  # The empty name selects `additionalProperties`.
        before, after = _field_schema(old, name), _field_schema(new, name)
        if before is not None and (after is None or not keeps_everything(before, after)):
            return False
    return keeps_everything(old.get("items") or {}, new.get("items") or {})
