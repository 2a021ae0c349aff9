"""Compare whole Kubernetes objects and text files, and describe the differences without secrets.

Every field counts, except for those that `comparable` removes.
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator
from typing import Any

from pawl.core.model.redaction import REDACTED, redact, redact_document

Json = dict[str, Any]

_SERVER_METADATA = ("creationTimestamp", "generation", "managedFields", "resourceVersion", "uid")
_DERIVED_ANNOTATIONS = (
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubeadm.kubernetes.io/component-config.hash",
)
_ITEM_KEYS = ("mountPath", "name")
"""The fields that identify an item of a list. One volume can be mounted at several paths."""


def comparable(found: Json) -> Json:
    """Return an object without the fields that the API server or a program derives."""
    metadata = {k: v for k, v in found.get("metadata", {}).items() if k not in _SERVER_METADATA}
    annotations = metadata.pop("annotations", None) or {}
    if kept := {k: v for k, v in annotations.items() if k not in _DERIVED_ANNOTATIONS}:
        metadata["annotations"] = kept
    return {k: v for k, v in found.items() if k != "status"} | {"metadata": metadata}


def item_key(*lists: list[Any]) -> str | None:
    """Return the field that identifies each item in all of these lists, or None if none does."""

    def identifies(key: str, items: list[Any]) -> bool:
        names = [item.get(key) if isinstance(item, dict) else None for item in items]
        return all(isinstance(name, str) for name in names) and len(set(names)) == len(names)

    return next((k for k in _ITEM_KEYS if all(identifies(k, items) for items in lists)), None)


def object_diff(old: Json | None, new: Json | None) -> tuple[str, ...]:
    """Return the lines that describe how an object changes. They are empty only if it does not.

    A line is "- FIELD: VALUE", "+ FIELD: VALUE", or "~ FIELD" followed by the changed lines of a
    text. None is an object that does not exist.
    """
    before, after = (comparable(found) if found else {} for found in (old, new))
    if "Secret" in (before.get("kind"), after.get("kind")):
        return (f"~ {REDACTED}",) if before != after else ()
    return tuple(_lines("", before, after, redact_document(before), redact_document(after)))


def text_diff(old: str, new: str) -> tuple[str, ...]:
    """Return the removed ("- ") and added ("+ ") lines of a text. They are empty only if the texts
    are equal."""
    if old == new:
        return ()
    # A secret can span lines, so the texts are redacted before they are split.
    lines = difflib.unified_diff(redact(old).splitlines(), redact(new).splitlines(), n=0)
    changed = [f"{line[0]} {line[1:]}" for line in list(lines)[2:] if not line.startswith("@@")]
    return tuple(changed) or ("~ a secret or a line ending",)


def _lines(path: str, old: Any, new: Any, old_shown: Any, new_shown: Any) -> Iterator[str]:
    """Compare the exact values, and print their redacted copies, which have the same shape."""
    if old == new:
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted(old.keys() | new.keys()):
            values = (side.get(key) for side in (old, new, old_shown, new_shown))
            yield from _lines(f"{path}.{key}" if path else key, *values)
    elif isinstance(old, list) and isinstance(new, list):
        lines = list(_list_lines(path, old, new, old_shown, new_shown))
        yield from lines or [f"~ {path}: the order changes"]
    elif isinstance(old, str) and isinstance(new, str) and "\n" in old_shown + new_shown:
        yield f"~ {path}"
        yield from (f"    {line}" for line in text_diff(old, new))
    else:
        for sign, value in (("-", old_shown), ("+", new_shown)):
            if value is not None:
                yield f"{sign} {path}: {json.dumps(value, sort_keys=True)}"


def _list_lines(
    path: str, old: list[Any], new: list[Any], old_shown: list[Any], new_shown: list[Any]
) -> Iterator[str]:
    before, after = list(zip(old, old_shown, strict=True)), list(zip(new, new_shown, strict=True))
    if key := item_key(old, new):
        left, right = ({pair[0][key]: pair for pair in side} for side in (before, after))
        for name in left | right:
            (was, was_shown), (now, now_shown) = (s.get(name, (None, None)) for s in (left, right))
            yield from _lines(f"{path}[{name}]", was, now, was_shown, now_shown)
        return
    for sign, items, others in (("-", before, new), ("+", after, old)):
        for item, shown in items:
            if item not in others:
                yield f"{sign} {path}[]: {json.dumps(shown, sort_keys=True)}"
