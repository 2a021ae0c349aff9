"""Determine how an object's meaning changes if only its apiVersion is changed.

The `conversions` table lists the fields that differ between two versions of an API, derived from
the upstream defaulting and conversion functions. If no difference applies to an object, it is
equivalent in both versions and can be fixed automatically.
"""

import re
from collections.abc import Iterable, Iterator

from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.release_data.rows import Difference

_STATE = {"absent": "is not set", "empty": "is empty", "zero": "is 0"}
_NONZERO = re.compile(r"[+-]?0*[1-9][0-9]*%?|true")
"""Matches values that are definitely neither 0 nor false."""
_MAX_VALUE_LENGTH = 80
"""The maximum length of a default value that is quoted in a message, in characters."""


def changes(
    node: Node, differences: Iterable[Difference], old: str, new: str, part: bool = False
) -> tuple[str, ...]:
    """Describe each difference between two API versions that affects the object.

    Args:
        part: Whether the object is a patch. Absent fields are then ignored, because they may be set
            elsewhere.
    """
    found = [d for d in differences if applies(node, d) and not (part and d.when == "absent")]
    inner = {above for d in found for above in _parent_paths(d.path)}
    return tuple(_describe(d, old, new) for d in found if d.to != d.path or d.path not in inner)


def _parent_paths(path: str) -> Iterator[str]:
    """Yield the parent paths of a field: "a" and "a.b" for "a.b[].c"."""
    parts = path.split(".")
    for length in range(1, len(parts)):
        yield ".".join(parts[:length]).rstrip("[]")


def applies(node: Node, difference: Difference) -> bool:
    """Return whether a difference between two API versions affects the object."""
    if difference.when in ("given", "new"):
        return any(n.value is not None for n in nodes_at(node, _node_path(difference.path)))
    return any(_meets_condition(found, difference) for found in _values_at(node, difference.path))


def _values_at(node: Node, path: str) -> Iterator[Node | None]:
    """Yield the value of a manifest field once for each parent object that could contain it, or
    None for a parent in which the field is not set."""
    above, _, name = _node_path(path).rpartition(".")
    for parent in nodes_at(node, above) if above else (node,):
        if isinstance(parent.value, dict):
            found = parent.value.get(name)
            yield found if found and found.value is not None else None


def _meets_condition(found: Node | None, difference: Difference) -> bool:
    when = difference.when
    if found is None:
        return when == "absent"
    if when == "value":
        return found.value == difference.value or found.get(difference.value) is not None
    if when == "empty" and difference.fields and isinstance(found.value, dict):
        return all(n.is_empty for name, n in found.value.items() if name in difference.fields)
    if when == "empty":
        return found.is_empty
    return when == "zero" and not (isinstance(found.value, str) and _NONZERO.fullmatch(found.value))


def _node_path(path: str) -> str:
    """Convert a field path from the notation of the API conversion table to the notation that
    `nodes_at` uses to search a manifest: "a.{}.b" becomes "a{}.b"."""
    return path.replace(".{}", "{}")


def _describe(d: Difference, old: str, new: str) -> str:
    path = _node_path(d.path)
    if d.when == "given" and d.to == d.path:
        return f"{path} has a different format in {new}"
    if d.when == "given":
        return f"{path} has moved to {_node_path(d.to)}" if d.to else f"{path} was removed"
    if d.when == "new":
        return f"{path} is ignored in {old}, but takes effect in {new}"
    if d.when == "value":
        return f"{path} contains {d.value}: {d.why}"
    condition = f"{path} {_STATE[d.when]}"
    if len(d.was) > _MAX_VALUE_LENGTH or len(d.is_) > _MAX_VALUE_LENGTH:
        return f"{condition}, which {new} interprets differently from {old}"
    return (
        f"{condition}: the default is {d.was or 'unset'} in {old} and {d.is_ or 'unset'} in {new}"
    )
