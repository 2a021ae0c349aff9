"""Predict the object that `helm upgrade` writes. Helm's own dry run stops at the manifest.

Helm patches a built-in object with a three-way strategic merge, which also resets each field of
the chart that was changed in the cluster. It patches any other object only with the difference
between the two manifests (helm/helm, pkg/kube/client.go, `createPatch`).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

Json = dict[str, Any]


@dataclass(frozen=True)
class Schema:
    """A node of the API server's OpenAPI v3 document, whose named schemas are `components`."""

    node: Json = field(default_factory=dict)
    components: Mapping[str, Json] = field(default_factory=dict)

    @property
    def strategies(self) -> list[str]:
        return str(self.node.get("x-kubernetes-patch-strategy", "")).split(",")

    def child(self, name: str) -> Schema:
        """Return the schema of a field of this object, or of this list's items."""
        node = self.node.get("items", self.node)
        reference = node.get("allOf", [node])[0].get("$ref", "")
        node = self.components.get(reference.rpartition("/")[2], node)
        return Schema(node.get("properties", {}).get(name, {}), self.components)


def two_way(old: Any, new: Any, live: Any) -> Any:
    """Return the live value with the changes from the `old` to the `new` manifest."""
    if not isinstance(new, dict):
        return new
    old, live = (side if isinstance(side, dict) else {} for side in (old, live))
    result = {key: value for key, value in live.items() if key in new or key not in old}
    for key, value in new.items():
        if key not in old or old[key] != value:
            result[key] = two_way(old.get(key), value, live.get(key))
    return {key: value for key, value in result.items() if value is not None}


def three_way(old: Any, new: Any, live: Any, schema: Schema) -> Any:
    """Return the live value with each field of `new`, and without those that only `old` has."""
    if isinstance(new, list) and isinstance(live, list) and "merge" in schema.strategies:
        return _merge_list(old if isinstance(old, list) else [], new, live, schema)
    if not isinstance(new, dict):
        return new
    old, live = (side if isinstance(side, dict) else {} for side in (old, live))
    result = {key: value for key, value in live.items() if key not in old}
    for key, value in new.items():
        result[key] = three_way(old.get(key), value, live.get(key), schema.child(key))
    result = {key: value for key, value in result.items() if value is not None}
    if "retainKeys" in schema.strategies and result != live:  # a union, such as a volume's source
        return {key: value for key, value in result.items() if key in new}
    return result


def _merge_list(old: list[Any], new: list[Any], live: list[Any], schema: Schema) -> list[Any]:
    key = schema.node.get("x-kubernetes-patch-merge-key")
    before, after, current = (
        {str(item.get(key) if isinstance(item, dict) else item): item for item in items}
        for items in (old, new, live)
    )
    if len(after) < len(new) or len(current) < len(live):  # such as port 53 for TCP and for UDP
        return live if old == new else new
    order, position = list(after), 0
    for name in current:
        if name in after:
            position = order.index(name) + 1
        elif name not in before:  # An item that was added in the cluster keeps its place.
            order.insert(position, name)
            position += 1
    return [
        three_way(before.get(name), after[name], current.get(name), schema)
        if name in after
        else current[name]
        for name in order
    ]
