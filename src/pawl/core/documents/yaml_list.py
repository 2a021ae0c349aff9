"""Read a YAML List, such as the output of `kubectl get -o yaml`, one item at a time.

Building a syntax tree takes ten times as long as checking the syntax, and most items need no tree.
The items are therefore separated by their indentation. This agrees with the YAML parser if every
part is valid by itself, because a cut through a quoted string or a flow collection leaves it open.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise

from pawl.core.documents.trees import Unparsable, from_yaml, has_valid_syntax, unknown_type_reason
from pawl.core.formats.yaml_header import Chunk, Lines, peek
from pawl.core.formats.yaml_node import Node

_ITEMS = re.compile(rb"^items:[ \t]*\r?\n(?=( *)- )", re.M)
_ALIAS = re.compile(rb"\*(?<![^\s\[{,:?]\*)[\w-]")
"""Matches every alias, and some text in strings."""
_OTHER_LINE_BREAK = re.compile("\r(?!\n)|\x85|\u2028|\u2029".encode())
"""The parser counts these as line breaks too, so an item could start after one."""
_HEADER_LINE = re.compile(rb"""\n["']?(?:apiVersion|kind)\b""")
_OPENING = re.compile(rb"""["'\[{]""")
_PLACEHOLDER = "omitted by pawl"


@dataclass(slots=True, frozen=True)
class SkippedItem:
    """An item of a List that was not parsed."""

    api_version: str
    kind: str
    line: int


def read_list(
    text: bytes, first_line: int, should_parse: Callable[[str, str, bytes], bool]
) -> list[Node | SkippedItem] | None:
    """Return the items of a List document. Each parsed item is wrapped in a List of its own.

    Args:
        should_parse: Receives an item's apiVersion, its kind, and its text as a document.

    Returns:
        None if only a parse of the whole document can read it or explain its error, for example
        because an item refers to an anchor in another one.
    """
    key = _ITEMS.search(text)
    if key is None or _has_other_line_breaks(text):
        return None
    indent = key[1]
    bounds = _item_bounds(text, key.end(), indent)
    before, after = text[: key.start()], text[bounds[-1] :]
    if _ALIAS.search(after):  # An item may have redefined the anchor.
        return None
    outline = b'%sitems: "%s"\n%s' % (before, _PLACEHOLDER.encode(), after)
    lines, items = Lines(text), list[Node | SkippedItem]()
    try:
        (outer,) = from_yaml(outline, first_line)
        if not isinstance(outer.value, dict) or not _is_plain_list(outer):
            return None
        for start, end in pairwise(bounds):
            item, line = text[start:end], first_line + lines.at(start) - 1
            document = item[len(indent) + 2 :].replace(b"\n  " + indent, b"\n")
            seen = peek(Chunk(document, 0, len(document)))
            if (
                seen.api_version
                and document[:1].isalpha()
                and not should_parse(seen.api_version, seen.kind, document)
                and not _ALIAS.search(item)
                and has_valid_syntax(item)
                and not _has_enclosed_header(document)
            ):
                items.append(SkippedItem(seen.api_version, seen.kind, line))
            else:
                (sequence,) = from_yaml(item, line)
                items.append(Node({**outer.value, "items": sequence}, outer.line))
    except Unparsable, ValueError:  # A part that is not exactly one document is a ValueError.
        return None
    return items


def _has_enclosed_header(document: bytes) -> bool:
    """Return whether an apiVersion or kind line is part of a quoted string or a flow collection."""
    prefixes = (document[: line.start()] for line in _HEADER_LINE.finditer(document))
    return any(_OPENING.search(text) and not has_valid_syntax(text) for text in prefixes)


def _is_plain_list(outer: Node) -> bool:
    """Return whether the parser confirms that a List's items are where the search found them."""
    is_list = outer.text("kind").endswith("List") and not unknown_type_reason(outer)
    return is_list and outer.text("items") == _PLACEHOLDER


def _has_other_line_breaks(text: bytes) -> bool:
    return (b"\r" in text or not text.isascii()) and bool(_OTHER_LINE_BREAK.search(text))


def _item_bounds(text: bytes, start: int, indent: bytes) -> list[int]:
    """Return the offset of each item of the sequence at `start`, and then the offset of its end."""
    # A line that is not indented more than the dashes, and is neither blank nor a comment
    outer_line = re.compile(rb"\n(?!%s |[ \t]*[#\r\n])" % indent)
    dashes = (indent + b"- ", indent + b"-\n", indent + b"-\r")
    bounds = [start]
    for found in outer_line.finditer(text, start):
        bounds.append(found.end())
        if not text.startswith(dashes, found.end()):
            return bounds
    return [*bounds, len(text)]
