"""A parsed YAML or JSON document that records the line number of every value."""

from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(slots=True)
class Node:
    """A value in a parsed YAML or JSON document.

    Attributes:
        value: A scalar as a string, a dict of nodes, a list of nodes, or None for null.
        line: The 1-based line number.
        quoted: Whether the scalar is explicitly a string, so that "1" is not the number 1.
        block: Whether the scalar is a block scalar (`|`), whose content starts on the next line.
    """

    value: str | dict[str, Node] | list[Node] | None
    line: int
    quoted: bool = False
    block: bool = False

    def get(self, *keys: str) -> Node | None:
        here: Node | None = self
        for key in keys:
            if here is None or not isinstance(here.value, dict):
                return None
            here = here.value.get(key)
        return here

    def text(self, *keys: str) -> str:
        found = self.get(*keys)
        return found.value if found is not None and isinstance(found.value, str) else ""

    def items(self) -> list[Node]:
        return self.value if isinstance(self.value, list) else []

    @property
    def is_empty(self) -> bool:
        """Whether this YAML value is null or empty, or contains only null and empty values."""
        todo, seen = [self], set[int]()
        while todo:
            here = todo.pop()
            if isinstance(here.value, str) and here.value:
                return False
            if id(here) not in seen:
                seen.add(id(here))
                todo += here.children()
        return True

    def children(self) -> list[Node]:
        return list(self.value.values()) if isinstance(self.value, dict) else self.items()


MAX_VALUES, MAX_DEPTH = 20_000, 60
"""The limits on the number of values and the nesting depth of one YAML or JSON document.

The largest component configuration seen so far has a few hundred values and a depth of ten.
"""


def extent(node: Node) -> tuple[int, int, int]:
    """Measure a parsed YAML document. Return the number of values that it contains when its aliases
    are expanded, its nesting depth, and the number of values without that expansion.

    YAML aliases share nodes, so a few lines can expand to an enormous number of values. This
    function visits each node only once.
    """
    sizes: dict[int, tuple[int, int]] = {}
    todo = [node]
    while todo:
        here = todo[-1]
        if id(here) in sizes:
            todo.pop()
            continue
        inner = here.children()
        if waiting := [n for n in inner if id(n) not in sizes]:
            todo += waiting
            continue
        todo.pop()
        expanded = 1 + sum(sizes[id(n)][0] for n in inner)
        sizes[id(here)] = expanded, 1 + max((sizes[id(n)][1] for n in inner), default=0)
    return (*sizes[id(node)], len(sizes))


def size_limit_error(node: Node) -> str | None:
    """Return an error message if a parsed YAML document is too large or too deeply nested to
    traverse, otherwise None."""
    expanded, depth, _ = extent(node)
    if expanded > MAX_VALUES:
        return f"it contains more than {MAX_VALUES} values"
    return f"it is nested more than {MAX_DEPTH} levels deep" if depth > MAX_DEPTH else None


def nodes_at(node: Node, path: str) -> Iterator[Node]:
    """Yield the values at a dotted path in a parsed YAML document. In the path, "[]" selects all
    items of a list and "{}" selects all values of a map."""
    yield from _nodes_at(node, path.split("."))


def _nodes_at(node: Node, parts: list[str]) -> Iterator[Node]:
    if not parts:
        yield node
        return
    head, rest = parts[0], parts[1:]
    found = node.get(head.rstrip("[]{}"))
    if found is None:
        return
    if head.endswith("[]"):
        for item in found.items():
            yield from _nodes_at(item, rest)
    elif head.endswith("{}"):
        if isinstance(found.value, dict):
            for value in found.value.values():
                yield from _nodes_at(value, rest)
    else:
        yield from _nodes_at(found, rest)


def from_python(value: object, line: int) -> Node:
    """Convert Python data to the tree structure of a parsed YAML document, giving every value the
    same line number. It does not recurse, because JSON can be nested more deeply than calls."""
    root = _shallow_node(value, line)
    pending = [(root, value)]
    while pending:
        node, data = pending.pop()
        if isinstance(data, dict):
            node.value = {str(k): _shallow_node(v, line) for k, v in data.items()}
            pending += [(node.value[str(k)], v) for k, v in data.items()]
        elif isinstance(data, list):
            node.value = [_shallow_node(v, line) for v in data]
            pending += zip(node.value, data, strict=True)
    return root


def _shallow_node(value: object, line: int) -> Node:
    """Return the node of a scalar, or an empty node for a dict or a list."""
    if isinstance(value, dict | list):
        return Node(None, line)
    if isinstance(value, bool):
        value = str(value).lower()
        return Node(value, line)
    return Node(None if value is None else str(value), line, quoted=isinstance(value, str))
