"""Compare whole Kubernetes objects and text files, and describe the differences without secrets.

Every field counts, except for those that `comparable` removes.
"""

import difflib
import json
import re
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
_HIDDEN_CHANGE = ("~ a secret or a line ending",)
_ITEM_KEYS = ("mountPath", "name")
"""The fields that identify an item of a list. One volume can be mounted at several paths."""
_WORDS = "(?i:pass|secret|token|key|credential|auth)"
MAY_BE_SECRET = re.compile(_WORDS)
"""Matches the name of a setting that may be a secret. It is broader than `redact`, because a diff
prints the operator's own configuration, and the name of a field is enough to review it."""
MIN_SECRET_LENGTH = 6
"""Shorter values are switches or syntax, such as "false" or "---"."""
_LOGIN = re.compile(r"(?<![\w.%/-])([\w.%-]{1,100}+:)[^\s/@]{1,200}+(?=@(?!sha\d+:))")
"""Matches USER:PASSWORD@HOST without a scheme, whatever the name of the setting is."""
_BLOCK = rf"(?:[|>][-+]?|{re.escape(REDACTED)})"
"""The start of a YAML block, which `redact` may have mistaken for the value."""
_SECRETS_IN_TEXT = (
    # The first group of each pattern is kept: a YAML block, a name/value pair, and a single line.
    re.compile(rf"(?m)^((?P<indent> *+)(?>.*?{_WORDS}).*: *){_BLOCK}(?:\n+(?P=indent) +.*)+"),
    re.compile(rf"(\bname: (?>\S*?{_WORDS}).*+\n *value: ).+"),
    re.compile(rf"""({_WORDS}[\w.-]{{0,40}}+["']?[ \t:=>]++).{{{MIN_SECRET_LENGTH},}}"""),
)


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
    shown = (_without_sensitive_values(redact_document(side)) for side in (before, after))
    return tuple(_lines("", before, after, *shown))


def _without_sensitive_values(node: Any, name: str = "", *, is_data: bool = False) -> Any:
    """Hide the variables, ConfigMap entries and settings in texts that `MAY_BE_SECRET`."""
    if isinstance(node, list):
        return [_without_sensitive_values(item) for item in node]
    if isinstance(node, dict):
        # Elsewhere, such a word is part of Kubernetes' own fields, as in `secretName`.
        names = {key: key for key in node} if is_data else {"value": node.get("name")}
        return {
            key: _without_sensitive_values(child, str(names.get(key)), is_data=key == "data")
            for key, child in node.items()
        }
    if isinstance(node, str) and len(node) >= MIN_SECRET_LENGTH:
        if MAY_BE_SECRET.search(name):
            return REDACTED
        node = _LOGIN.sub(rf"\1{REDACTED}", node)
        for pattern in _SECRETS_IN_TEXT if "\n" in node else ():
            node = pattern.sub(rf"\1{REDACTED}", node)
    return node


def text_diff(old: str, new: str) -> tuple[str, ...]:
    """Return the removed ("- ") and added ("+ ") lines of a text. They are empty only if the texts
    are equal."""
    if old == new:
        return ()
    # A secret can span lines, so the texts are redacted before they are split.
    lines = difflib.unified_diff(redact(old).splitlines(), redact(new).splitlines(), n=0)
    changed = [f"{line[0]} {line[1:]}" for line in list(lines)[2:] if not line.startswith("@@")]
    return tuple(changed) or _HIDDEN_CHANGE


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
        yield from (f"    {line}" for line in text_diff(old_shown, new_shown) or _HIDDEN_CHANGE)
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
