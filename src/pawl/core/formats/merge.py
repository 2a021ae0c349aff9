"""Merge two independent changes of a JSON value, such as kubeadm's and the operator's."""

from typing import Any

from pawl.core.formats.diffs import item_key


def merge(base: Any, live: Any, new: Any, path: str = "") -> tuple[Any, list[str]]:
    """Apply the change from `base` to `new` to `live`. None stands for an absent value.

    A text file in a field is merged as a whole: if it was edited, it stays. kubeadm treats a
    Corefile in the same way.

    Returns:
        The result, and the fields that both sides have changed differently. Those keep their
        value from `live`.
    """
    if new in (base, live):
        return live, []
    if live == base:
        return new, []
    if _are(dict, base, live, new):
        names = {key: f"{path}.{key}" if path else key for key in live | new}
        return _merge_fields(base or {}, live, new, names)
    if _are(list, base, live, new):
        if all(isinstance(item, dict) for item in (*(base or ()), *live, *new)):
            return _merge_items(base or [], live, new, path)
    elif any(isinstance(value, str) and "\n" in value for value in (base, new)):
        return live, []
    return live, [path]


def _are(kind: type, base: Any, live: Any, new: Any) -> bool:
    return all(isinstance(value, kind) for value in (base or kind(), live, new))


def _merge_fields(
    base: dict[str, Any], live: dict[str, Any], new: dict[str, Any], paths: dict[str, str]
) -> tuple[dict[str, Any], list[str]]:
    merged, conflicts = {}, []
    for key, path in paths.items():
        value, found = merge(base.get(key), live.get(key), new.get(key), path)
        conflicts += found
        if value is not None:
            merged[key] = value
    return merged, conflicts


def _merge_items(
    base: list[Any], live: list[Any], new: list[Any], path: str
) -> tuple[list[Any], list[str]]:
    """Merge lists of objects. The order of `live` stays, and new items follow."""
    if key := item_key(base, live, new):
        old, ours, theirs = ({item[key]: item for item in side} for side in (base, live, new))
        paths = {name: f"{path}[{name}]" for name in ours | theirs}
        merged, conflicts = _merge_fields(old, ours, theirs, paths)
        return list(merged.values()), conflicts
    # Items without a name, such as tolerations and RBAC rules, are a set.
    removed = [item for item in base if item not in new]
    added = [item for item in new if item not in base and item not in live]
    if added and any(item not in live for item in removed):
        return live, [path]  # Both sides may have edited the same item.
    return [item for item in live if item not in removed] + added, []
