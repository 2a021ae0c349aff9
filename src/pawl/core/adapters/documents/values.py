"""Convert YAML documents to the JSON values that kubectl would send to the API server.

kubectl converts YAML with sigs.k8s.io/yaml, which follows goyaml.v2 (resolve.go, decode.go): `yes`
and `on` are true, 010 is eight, and dates and times such as 12:30 are strings. Keys are always
strings. Null fields are omitted, because the API treats them as unset. An alias shares the value
that it refers to.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from typing import Any

from pawl.core.adapters.documents.trees import Unparsable, from_yaml, stream
from pawl.core.formats.yaml_node import Node

Scalar = str | int | float | bool

_BOOLS = {
    word: meaning
    for meaning, words in ((True, "y yes true on"), (False, "n no false off"))
    for low in words.split()
    for word in (low, low.capitalize(), low.upper())
}
_BASED = (
    (16, re.compile(r"[-+]?0[xX][0-9a-fA-F]{1,16}")),
    (8, re.compile(r"[-+]?0[oO]?[0-7]{1,22}")),
    (2, re.compile(r"[-+]?0[bB][01]{1,64}")),
)
_DECIMAL = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,99})")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")


def scalar(text: str) -> Scalar:
    """Return the JSON value of an unquoted YAML scalar."""
    if text in _BOOLS:
        return _BOOLS[text]
    bare = text.replace("_", "") if text[:1].isdigit() or text[:1] in ("-", "+") else text
    if _DECIMAL.fullmatch(bare):
        return int(bare)
    for base, form in _BASED:
        if form.fullmatch(bare):
            return int(bare, base)
    if _FLOAT.fullmatch(bare) and math.isfinite(number := float(bare)):
        return number
    return text


def documents(data: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the line number and value of each YAML or JSON document.

    Raises:
        Unparsable: A document is invalid. The line number is relative to `data`.
    """
    if data.lstrip()[:1] in (b"{", b"["):
        try:
            yield from [(line, _json(part)) for part, line in stream(data)]
            return
        except Unparsable:
            pass  # may be flow-style YAML; the YAML parser also gives better errors
    for node in from_yaml(data):
        yield node.line, value_of(node)


def value_of(node: Node) -> Any:
    """Convert a parsed YAML node to Python dicts, lists and scalars. Raises `Unparsable` if it is
    nested too deeply."""
    try:
        return _convert(node, {})
    except RecursionError as error:
        raise Unparsable("nested too deeply", node.line) from error


def _convert(node: Node, converted: dict[int, Any]) -> Any:
    if id(node) in converted:
        return converted[id(node)]
    value: Any = node.value
    if isinstance(node.value, str):
        value = node.value if node.quoted else scalar(node.value)
    elif isinstance(node.value, dict):
        pairs = ((key, _convert(child, converted)) for key, child in node.value.items())
        value = {key: item for key, item in pairs if item is not None}
    elif isinstance(node.value, list):
        value = [_convert(child, converted) for child in node.value]
    converted[id(node)] = value
    return value


def _json(part: bytes) -> Any:
    try:
        return json.loads(
            part,
            parse_int=scalar,
            parse_float=scalar,
            parse_constant=str,
            object_hook=_without_null,
        )
    except RecursionError as error:
        raise Unparsable("nested too deeply", 1) from error


def _without_null(value: dict[str, Any]) -> dict[str, Any]:
    return {k: v for k, v in value.items() if v is not None}
