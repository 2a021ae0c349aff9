"""Find and replace the values in a Terraform file, and keep the rest of its text.

The parser is tree-sitter's HCL grammar, which gives the position of each value.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

import tree_sitter_hcl
from tree_sitter import Language, Node, Parser


class Assignment(NamedTuple):
    """An argument, or a key of a map.

    Attributes:
        value: The value if it is a quoted string without a template, and otherwise None.
        expression: The value as it is written.
        block: The type of the outermost block, such as "module", or "" at the top level.
        span: The offsets of the value in the UTF-8 text.
    """

    name: str
    value: str | None
    expression: str
    block: str
    is_in_map: bool
    line: int
    span: tuple[int, int]


def assignments(text: str) -> list[Assignment]:
    """Return all assignments in the order of the text. Raise `ValueError` for a syntax error."""
    root = Parser(Language(tree_sitter_hcl.language())).parse(_encode(text)).root_node
    found = []
    for node, block in _walk(root):
        # The grammar also accepts a file that is one JSON object, which Terraform does not.
        if node.is_error or node.is_missing or (node.type == "object" and node.parent == root):
            raise ValueError(f"line {node.start_point.row + 1}: cannot be parsed as HCL")
        if node.type in ("attribute", "object_elem") and not node.has_error:
            found.append(_assignment(node, block))
    if root.has_error:  # The parser does not expose every missing token.
        raise ValueError(f"line {root.end_point.row + 1}: cannot be parsed as HCL")
    return found


def with_strings(text: str, values: Mapping[Assignment, str]) -> str:
    """Return the text with the value of each given assignment replaced by a quoted string."""
    data = _encode(text)
    for assignment in sorted(values, key=lambda each: each.span, reverse=True):
        start, end = assignment.span
        data = data[:start] + json.dumps(values[assignment]).encode() + data[end:]
    return data.decode(errors="surrogateescape")


def _walk(root: Node) -> Iterator[tuple[Node, str]]:
    """Yield each node with the type of its outermost block, without recursion."""
    pending = [(root, "")]
    while pending:
        node, block = pending.pop()
        yield node, block
        if node.type == "block":
            block = block or _text(node.children[0])
        pending += [(child, block) for child in reversed(node.children)]


def _assignment(node: Node, block: str) -> Assignment:
    key, *_, expression = (child for child in node.children if child.type != "comment")
    return Assignment(
        name=_text(key).strip('"'),
        value=_string(expression),
        expression=_text(expression),
        block=block,
        is_in_map=node.type == "object_elem",
        line=node.start_point.row + 1,
        span=(expression.start_byte, expression.end_byte),
    )


def _string(expression: Node) -> str | None:
    node = expression
    while node.type in ("expression", "literal_value") and node.named_child_count == 1:
        node = node.named_children[0]
    if node.type == "string_lit":
        with suppress(ValueError):  # HCL has JSON's escapes, and a few that no version contains.
            return str(json.loads(_text(node), strict=False))
    return None


def _text(node: Node) -> str:
    return (node.text or b"").decode(errors="replace")


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")  # A comment can have any encoding.
