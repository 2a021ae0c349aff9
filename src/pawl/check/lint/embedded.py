"""Find Kubernetes objects that are embedded in other objects.

Examples are extra objects in Helm values, a component configuration in a ConfigMap, and a manifest
that an operator applies. Their consumers treat them as regular objects.
"""

import base64
import binascii
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from pawl.core.formats.yaml_node import Node

Read = Callable[[Node], Iterable[Node]]
"""A function that parses a string value in a manifest as YAML documents. It returns no documents if
the string is not YAML."""

_SKIPPED_FIELDS = frozenset(("metadata", "status", "apiVersion", "kind"))
"""Fields that are not searched for embedded Kubernetes objects. The apiVersions in managedFields
and in last-applied annotations are not real API usage."""
_MAX_DEPTH = 3
"""The nesting limit for embedded YAML, such as a ConfigMap in Helm values in a ConfigMap."""
_OWN_KEY = re.compile(rb"""^[ \t]*["']?apiVersion|"apiVersion\"""", re.M)
_NAMES = re.compile(rb"apiVersion\\*[\"']?\s*:\s*\\*[\"']?([\w./-]+)")


@dataclass(frozen=True, slots=True)
class EmbeddedObject:
    """A Kubernetes object that is embedded in another object.

    Attributes:
        path: The field that contains the object, such as "data.config.conf".
        at: The line to report if the object is in a string without its own line numbers, else 0.
    """

    node: Node
    path: str
    at: int = 0


def api_versions_in(kind: str, text: bytes) -> frozenset[bytes]:
    """Return the apiVersions that appear anywhere in the raw text of a manifest.

    The result is empty if the only apiVersion is the object's own. An item of a typed List has no
    apiVersion of its own.
    """
    count = text.count(b"apiVersion")
    if not count or kind == "CustomResourceDefinition" or (count == 1 and _OWN_KEY.search(text)):
        return frozenset()
    return frozenset(_NAMES.findall(text))


def objects(node: Node, read: Read, depth: int = 0) -> Iterator[EmbeddedObject]:
    """Yield the objects embedded in an object, ignoring references such as scaleTargetRef."""
    if node.text("kind") == "CustomResourceDefinition":
        return  # a CRD only describes objects
    secret = node.text("kind") == "Secret"
    todo = [(child, name) for name, child in _parts(node) if name not in _SKIPPED_FIELDS]
    seen: set[int] = set()
    while todo:
        here, path = todo.pop()
        if id(here) in seen:
            continue
        seen.add(id(here))
        if isinstance(here.value, str):
            text = _decoded(here) if secret and path.startswith("data.") else here
            yield from _objects_in_string(text, path, read, depth)
            continue
        skipped = _SKIPPED_FIELDS if _is_object(here) else frozenset[str]()
        if skipped:
            yield EmbeddedObject(here, path)
        todo += [
            (c, f"{path}.{n}".replace(".[]", "[]")) for n, c in _parts(here) if n not in skipped
        ]


def _objects_in_string(text: Node, path: str, read: Read, depth: int) -> Iterator[EmbeddedObject]:
    words = str(text.value)
    if depth == _MAX_DEPTH or "apiVersion" not in words or "kind" not in words:
        return
    at = 0 if text.block else text.line
    for document in read(text):
        if document.text("apiVersion") and document.text("kind"):
            yield EmbeddedObject(document, path, at)
        for inner in objects(document, read, depth + 1):
            yield EmbeddedObject(inner.node, f"{path}: {inner.path}", at or inner.at)


def _is_object(node: Node) -> bool:
    return bool(node.text("apiVersion") and node.text("kind")) and any(
        not isinstance(child.value, str) and child.value for child in node.children()
    )


def _parts(node: Node) -> list[tuple[str, Node]]:
    """Return the (key, child) pairs of a YAML node in reverse order, with the key "[]" for list
    items."""
    if isinstance(node.value, dict):
        return list(node.value.items())[::-1]
    return [("[]", item) for item in node.items()[::-1]]


def _decoded(node: Node) -> Node:
    try:
        text = base64.b64decode(str(node.value), validate=True).decode()
    except binascii.Error, ValueError:
        return Node("", node.line)
    return Node(text, node.line)
