"""Convert YAML documents to the JSON values that kubectl would send to the API server.

kubectl converts YAML with sigs.k8s.io/yaml, which follows goyaml.v2 (resolve.go, decode.go): `yes`
and `on` are true, 010 is eight, and dates and times such as 12:30 are strings. A key is the text of
its value, so `on:` is "true". An alias shares the value that it refers to.
"""

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from pawl.core.documents.trees import Unparsable, from_yaml, stream
from pawl.core.formats.yaml_node import Node

Scalar = str | int | float | bool
_Fields = Callable[[Iterable[tuple[str, Any]]], dict[str, Any]]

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
        # Go writes a whole number without a fraction, so an integer field accepts 1e3.
        return int(number) if number.is_integer() and abs(number) < 1e21 else number
    return text


def _key(text: str) -> str:
    value = scalar(text)
    return value if isinstance(value, str) else json.dumps(value)


def documents(data: bytes, *, keep_nulls: bool = False) -> Iterator[tuple[int, Any]]:
    """Yield the line number and value of each YAML or JSON document.

    By default, null fields are omitted, because the API treats them as unset.

    Raises:
        Unparsable: A document is invalid. The line number is relative to `data`.
    """
    fields = dict if keep_nulls else _without_nulls
    if data.lstrip()[:1] in (b"{", b"["):
        try:
            yield from [(line, _json(part, fields)) for part, line in stream(data)]
            return
        except Unparsable:
            pass  # may be flow-style YAML; the YAML parser also gives better errors
    for node in from_yaml(data, key=_key):
        try:
            yield node.line, _convert(node, fields, {})
        except RecursionError as error:
            raise Unparsable("nested too deeply", node.line) from error


def first_mapping(data: bytes) -> dict[str, Any]:
    """Return the first document that is a mapping, or an empty one. Raises `Unparsable`."""
    return next((value for _, value in documents(data) if isinstance(value, dict)), {})


def _convert(node: Node, fields: _Fields, converted: dict[int, Any]) -> Any:
    if id(node) in converted:
        return converted[id(node)]
    value: Any = node.value
    if isinstance(node.value, str):
        value = node.value if node.quoted else scalar(node.value)
    elif isinstance(node.value, dict):
        value = fields((k, _convert(child, fields, converted)) for k, child in node.value.items())
    elif isinstance(node.value, list):
        value = [_convert(child, fields, converted) for child in node.value]
    converted[id(node)] = value
    return value


def _json(part: bytes, fields: _Fields) -> Any:
    try:
        return json.loads(
            part, parse_int=scalar, parse_float=scalar, parse_constant=str, object_pairs_hook=fields
        )
    except RecursionError as error:
        raise Unparsable("nested too deeply", 1) from error


def _without_nulls(fields: Iterable[tuple[str, Any]]) -> dict[str, Any]:
    return {key: value for key, value in dict(fields).items() if value is not None}
