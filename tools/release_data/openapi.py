"""Read the kinds, resources and fields from a release's OpenAPI document."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Document = dict[str, Any]
Schema = dict[str, dict[str, str]]
"""The type of each field, by definition. A trailing "!" marks a required field."""

_RESOURCE = re.compile(
    r"^/(?:api/(?P<core>v[^/]+)|apis/(?P<group>[^/]+)/(?P<version>[^/]+))/"
    r"(?:namespaces/\{namespace\}/)?(?P<resource>[a-z]+)(?P<rest>/.*)?$"
)


def load(kubernetes: Path) -> Document:
    document: Document = json.loads((kubernetes / "api/openapi-spec/swagger.json").read_bytes())
    return document


def gvk(entry: dict[str, str]) -> str:
    return f"{entry['group']}/{entry['version']}/{entry['kind']}"


def kinds(document: Document) -> dict[str, dict[str, Any]]:
    """Return the resource and category (object, review or subresource) of each kind.

    A review supports only POST and is never stored. A subresource type appears only under another
    resource, possibly of another group (policy/v1 Eviction is under v1 pods).
    """
    found: dict[str, dict[str, Any]] = {}
    for path, operations in document["paths"].items():
        match = _RESOURCE.match(path)
        if not match or "/watch/" in path:
            continue
        group, version = match["group"] or "", match["version"] or match["core"]
        rest = [p for p in (match["rest"] or "").split("/") if p and not p.startswith("{")]
        for verb, operation in operations.items():
            if not isinstance(operation, dict):
                continue
            entry = operation.get("x-kubernetes-group-version-kind")
            own = entry and (entry["group"], entry["version"]) == (group, version)
            if not entry or not (own or rest):
                continue
            row = found.setdefault(gvk(entry), {"resource": match["resource"], "verbs": set()})
            if rest:
                row["verbs"].add("sub")
            else:
                row["verbs"].add(f"{verb}:{operation.get('x-kubernetes-action', '')}")
                row["resource"] = match["resource"]
    out: dict[str, dict[str, Any]] = {}
    for name, row in sorted(found.items()):
        verbs = row["verbs"]
        if verbs == {"sub"}:
            category = "subresource"
        elif verbs - {"sub"} == {"post:post"}:
            category = "review"
        else:
            category = "object"
        out[name] = {"resource": row["resource"], "what": category}
    return out


def definitions(document: Document) -> dict[str, str]:
    """Return the definition name of each "group/version/Kind"."""
    found = {}
    for name, definition in document["definitions"].items():
        entries = definition.get("x-kubernetes-group-version-kind", ())
        if len(entries) == 1:  # DeleteOptions and WatchEvent are registered in every group
            found[gvk(entries[0])] = name
    return found


def schema(document: Document) -> Schema:
    """Return each definition's field types: "string", "[]string", "{}string" or "#definition"."""
    out: Schema = {}
    for name, definition in document["definitions"].items():
        required = set(definition.get("required", ()))
        out[short(name)] = {
            field: _type(node) + ("!" if field in required else "")
            for field, node in sorted(definition.get("properties", {}).items())
        }
    return out


def short(definition: str) -> str:
    """Return a definition name without the common prefix."""
    return definition.removeprefix("io.k8s.").removeprefix("api.")


def _type(node: dict[str, Any]) -> str:
    if "$ref" in node:
        return "#" + short(node["$ref"].rsplit("/", 1)[1])
    if node.get("type") == "array":
        return "[]" + _type(node["items"])
    if isinstance(extra := node.get("additionalProperties"), dict):
        return "{}" + _type(extra)
    return str(node.get("type", "any"))


def target(kind: str) -> str | None:
    """Return the definition that a type or its elements refer to, or None for a scalar type."""
    bare = kind.rstrip("!")
    while bare.startswith(("[]", "{}")):
        bare = bare[2:]
    return bare[1:] if bare.startswith("#") else None


def paths_to(schema: Schema, root: str, field: tuple[str, str]) -> Iterator[str]:
    """Yield each path from `root` to a (definition, field) pair. Recursive types are cut off."""

    def walk(definition: str, prefix: str, seen: tuple[str, ...]) -> Iterator[str]:
        for name, kind in schema.get(definition, {}).items():
            path = f"{prefix}.{name}" if prefix else name
            if (definition, name) == field:
                yield path
            child = target(kind)
            if child and child not in seen:
                mark = "[]" if kind.startswith("[]") else "{}" if kind.startswith("{}") else ""
                yield from walk(child, path + mark, (*seen, child))

    yield from walk(root, "", (root,))


def differences(schema: Schema, old: str, later: Schema, new: str, limit: int = 40) -> list[str]:
    """Return the sorted schema changes that can make a manifest of `old` invalid for `new`.

    These are removed, retyped and newly required fields. `schema` contains `old`, and `later`
    contains `new`. Status is ignored. An empty list means that changing the apiVersion is enough.
    """
    out: list[str] = []

    def walk(a: str, b: str, prefix: str, seen: frozenset[tuple[str, str]]) -> None:
        old_fields, new_fields = schema.get(a, {}), later.get(b, {})
        for name, kind in old_fields.items():
            path = f"{prefix}.{name}" if prefix else name
            if path == "status":
                continue
            if name not in new_fields:
                out.append(f"{path} is gone")
                continue
            other = new_fields[name]
            if other.endswith("!") and not kind.endswith("!"):
                out.append(f"{path} is required")
            child, other_child = target(kind), target(other)
            if _shape(kind) != _shape(other) or (child is None) != (other_child is None):
                out.append(f"{path} has another type")
            elif (
                child and other_child and child != other_child and (child, other_child) not in seen
            ):
                walk(child, other_child, path, seen | {(child, other_child)})
        for name, other in new_fields.items():
            if name not in old_fields and other.endswith("!"):
                out.append(f"{f'{prefix}.{name}' if prefix else name} is required")

    walk(old, new, "", frozenset({(old, new)}))
    return sorted(out)[:limit]


def _shape(kind: str) -> str:
    bare = kind.rstrip("!")
    return bare.split("#")[0] + "#" if "#" in bare else bare
