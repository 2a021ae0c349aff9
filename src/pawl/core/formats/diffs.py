"""Compare whole Kubernetes objects, and describe the differences without secrets.

Every field counts, except for those that `comparable` removes. Any value can be a secret, so a diff
names each field that changes, and shows a value only for the `HARMLESS` fields.
"""

import difflib
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

from pawl.core.model.redaction import REDACTED

Json = dict[str, Any]

_SERVER_METADATA = ("creationTimestamp", "generation", "managedFields", "resourceVersion", "uid")
_DERIVED_ANNOTATIONS = (
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubeadm.kubernetes.io/component-config.hash",
)
_ITEM_KEYS = ("mountPath", "name")
"""The fields that identify an item of a list. One volume can be mounted at several paths."""
_VERSIONS = (
    *("apiVersion", "image", "imageRepository", "imageTag", "kubernetesVersion"),
    *("app.kubernetes.io/version", "helm.sh/chart"),
)
HARMLESS = frozenset(
    (
        *_VERSIONS,
        *("kind", "name", "namespace"),
        *("replicas", "minReadySeconds", "maxSurge", "maxUnavailable", "cpu", "memory"),
        *("port", "containerPort", "containerRuntimeEndpoint"),
        *("apiGroups", "resources", "verbs"),
    )
)
"""The fields whose values a diff shows. It also shows every Boolean."""
_HARMLESS_FLAGS = (
    *("--emulated-version", "--min-compatibility-version", "--feature-gates", "--runtime-config"),
    *("--shutdown-delay-duration", "--shutdown-watch-termination-grace-period"),
    *("--container-runtime-endpoint", "--pod-infra-container-image"),
)
_FREE_FORM = ("annotations", "binaryData", "data", "stringData")
"""The mappings in which the author chooses the names, so that a name proves nothing."""
_ARGUMENTS = ("args", "command")
_FLAG_NAME = re.compile(r"--[a-z][a-z0-9.-]*")
_VERSION_LINE = re.compile(rf" *({'|'.join(map(re.escape, _VERSIONS))}): [\w./:@+-]+")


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

    A line is "- FIELD: VALUE", "+ FIELD: VALUE", or "~ FIELD" followed by the places at which a
    text changes. None is an object that does not exist.
    """
    before, after = (comparable(found) if found else {} for found in (old, new))
    if "Secret" in (before.get("kind"), after.get("kind")):
        return (f"~ {REDACTED}",) if before != after else ()
    return tuple(_lines("", before, after, _shown(before), _shown(after)))


def flag_diff(old: Sequence[str], new: Sequence[str]) -> tuple[str, ...]:
    """Return the removed ("- ") and added ("+ ") flags of a command line."""
    removed = (f"- {_shown_argument(flag)}" for flag in old if flag not in new)
    added = (f"+ {_shown_argument(flag)}" for flag in new if flag not in old)
    return (*removed, *added)


def hides_value(line: str) -> bool:
    """Return whether a line of a diff omits a value."""
    return REDACTED in line or line.startswith(("    - line", "    + line"))


def _shown(node: Any, field: str = "", *, is_free_form: bool = False) -> Any:
    """Return a copy with the same shape, in which only the harmless values remain."""
    if isinstance(node, dict):
        is_free_form |= field in _FREE_FORM
        return {key: _shown(child, key, is_free_form=is_free_form) for key, child in node.items()}
    if isinstance(node, list):
        return [_shown(item, field, is_free_form=is_free_form) for item in node]
    if node is None or isinstance(node, bool):
        return node
    # A text of several lines is a file, whatever its field is called.
    if is_free_form or "\n" in str(node):
        return REDACTED
    if field in _ARGUMENTS:
        return _shown_argument(str(node))
    return node if field in HARMLESS else REDACTED


def _shown_argument(argument: str) -> str:
    name, separator, _ = argument.partition("=")
    if name in _HARMLESS_FLAGS and " " not in argument:
        return argument
    if not _FLAG_NAME.fullmatch(name):
        return REDACTED
    return f"{name}={REDACTED}" if separator else name


def _text_lines(old: str, new: str) -> Iterator[str]:
    """Yield the numbers of the removed and added lines, or the lines that only set a version."""
    before, after = old.splitlines(), new.splitlines()
    opcodes = difflib.SequenceMatcher(None, before, after).get_opcodes()
    for change, old_start, old_end, new_start, new_end in opcodes:
        if change == "equal":
            continue
        sides = (("-", before, old_start, old_end), ("+", after, new_start, new_end))
        for sign, lines, start, end in sides:
            changed = lines[start:end]
            versions = [line for line in changed if _VERSION_LINE.fullmatch(line)]
            yield from (f"{sign} {line}" for line in versions)
            if len(versions) < len(changed):
                place = f"line {end}" if len(changed) == 1 else f"lines {start + 1} to {end}"
                yield f"{sign} {place}"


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
    elif isinstance(old, str) and isinstance(new, str) and "\n" in old + new:
        yield f"~ {path}"
        yield from (f"    {line}" for line in _text_lines(old, new))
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
