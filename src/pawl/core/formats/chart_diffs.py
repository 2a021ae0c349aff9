"""Describe the changes to a Helm release's objects, and find those that a plan did not announce.

Charts generate certificates and passwords anew each time they are rendered. A plan therefore
announces which fields change, but cannot promise their new values.
"""

import json
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from pawl.core.formats import crds
from pawl.core.formats.diffs import Json, comparable, hides_value, object_diff

Diff = tuple[str, ...]
CREATED, DELETED = "+ the whole object", "- the whole object"
HELM = "helm"
"""The name of Helm in `managedFields`."""
MAX_VALUE_LENGTH = 300
"""A new field of a CRD can have a schema of 100 kB."""


def subject_of(item: Json) -> str:
    """Return the name of an object in a plan. It has a namespace only if the manifest has one."""
    meta = item["metadata"]
    return "/".join(map(str, filter(None, (meta.get("namespace"), item["kind"], meta.get("name")))))


def describe(old: Json | None, new: Json | None) -> Diff:
    """Return the diff of an object, without the descriptions in a CRD. None is a missing object."""
    if new is None:
        return (DELETED,) if old else ()
    if old and comparable(old) == comparable(new):  # Copying a large object takes time.
        return ()
    if new["kind"] == crds.KIND:
        old, new = _without_descriptions(old), _without_descriptions(new)
    diff = _secret_diff(old or {}, new) if new["kind"] == "Secret" else object_diff(old, new)
    return diff if old else (CREATED, *diff)


def _secret_diff(old: Json, new: Json) -> Diff:
    """Name the keys of a Secret that change, so that a new label does not cover a new password."""
    before, after = ((s.get("data") or {}) | (s.get("stringData") or {}) for s in (old, new))
    keys = [f"~ data.{key}" for key in before | after if before.get(key) != after.get(key)]
    labels = [{"metadata": {"labels": s.get("metadata", {}).get("labels")}} for s in (old, new)]
    # An annotation, such as that of `kubectl apply`, can contain the data.
    before, after = (s.get("metadata", {}).get("annotations") or {} for s in (old, new))
    names = (name for name in before | after if before.get(name) != after.get(name))
    return (*keys, *(f"~ metadata.annotations.{name}" for name in names), *object_diff(*labels))


def _without_descriptions(node: Any) -> Any:
    if isinstance(node, list):
        return [_without_descriptions(item) for item in node]
    if not isinstance(node, dict):
        return node
    return {
        key: _without_descriptions(value)
        for key, value in node.items()
        if key != "description" or isinstance(value, dict)  # A field can have that name too.
    }


def shorten(line: str) -> str:
    """Cut the value in a line of a diff."""
    field, separator, value = line.partition(": ")
    return field + separator + value[:MAX_VALUE_LENGTH] + "..." * (len(value) > MAX_VALUE_LENGTH)


def fields_of(diff: Sequence[str]) -> list[str]:
    """Return the fields that a diff changes."""
    return list(dict.fromkeys(field for field, _ in _lines_with_fields(diff)))


def _lines_with_fields(diff: Sequence[str]) -> Iterator[tuple[str, str]]:
    field = ""
    for line in diff:
        if not line.startswith(" "):  # The changed lines of a text are indented.
            field = line[2:].partition(": ")[0]
        yield field, line


def unannounced(actual: Sequence[str], announced: Sequence[str]) -> Diff:
    """Return the lines of a diff whose fields another diff does not change."""
    if {CREATED, DELETED} & {*actual[:1]} & {*announced}:
        return ()
    known = set(fields_of(announced))
    parents = {parent for field in known for parent in _with_parents(field)}
    return tuple(
        line
        for field, line in _lines_with_fields(actual)
        if field not in parents and known.isdisjoint(_with_parents(field))
    )


def exceeding(diff: Sequence[str], announced: Sequence[str]) -> Diff:
    """Return the lines of a diff that another lacks. For a hidden value, only its field counts."""
    known = fields_of(announced)
    return tuple(
        line
        for field, line in _lines_with_fields(diff)
        if line not in announced and not (hides_value(line) and field in known)
    )


def _with_parents(field: str) -> list[str]:
    return [*(field[:index] for index, char in enumerate(field) if char in ".["), field]


def overlap(diff: Sequence[str], other: Sequence[str]) -> Diff:
    """Return the lines of a diff whose fields another diff changes too."""
    separate = set(fields_of(unannounced(diff, other)))
    return tuple(line for field, line in _lines_with_fields(diff) if field not in separate)


def manual_part(diff: Sequence[str], live: Json) -> Diff:
    """Return the lines of a diff whose live values may come from kubectl, and not from a
    controller. A field that was deleted has no manager."""
    managers = {entry.get("manager", "") for entry in _managed_fields(live)}
    by_hand = {name for name in managers if name.startswith("kubectl")}
    if not by_hand - {"kubectl-rollout"}:
        return ()
    _, without_controllers = without_other_writers(live, live, {HELM, *by_hand})
    return unannounced(diff, describe(live, without_controllers))


def without_other_writers(old: Json, new: Json, managers: Collection[str]) -> tuple[Json, Json]:
    """Remove the fields that another client than `managers` has written last from two versions of
    an object. Autoscalers, operators and CA injectors write to a release's objects at any time."""
    for entry in _managed_fields(new):
        if entry.get("manager") not in managers:
            old, new = (_without(side, entry.get("fieldsV1") or {}) for side in (old, new))
    return old, new


def _managed_fields(live: Json) -> list[Json]:
    return live["metadata"].get("managedFields") or []


def _without(value: Any, owned: Json) -> Any:
    """Remove a set of fields in the format of `fieldsV1` (structured-merge-diff, fieldpath)."""
    if isinstance(value, dict):
        kept = {}
        for name, child in value.items():
            fields = owned.get(f"f:{name}")
            if fields is None or (fields and (child := _without(child, fields))):
                kept[name] = child
        return kept
    for selector, fields in owned.items() if isinstance(value, list) else ():
        if selector.startswith("v:"):
            value = [item for item in value if item != json.loads(selector[2:])]
        elif selector.startswith("k:"):
            key = json.loads(selector[2:]).items()
            if not fields or "." in fields:  # The client has added the item.
                value = [item for item in value if not key <= item.items()]
            else:
                value = [_without(item, fields) if key <= item.items() else item for item in value]
    return value
