"""YAML and JSON into nodes that know their lines, by libyaml where it is there."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import TypeVar

import msgspec
import yaml

from pawl.adapters.yaml_file import no_text
from pawl.compat.adapters.manifests.yaml_tree import Tree, UnknownAlias
from pawl.compat.lint.node import Node, extent, plain
from pawl.compat.lint.peek import Lines
from pawl.model.encrypted import SOPS_NOTICE, encryption_notice

T = TypeVar("T")

_Loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class Unparsable(Exception):
    """`line` counts from 1 within the text that was given; the message is the parser's."""

    def __init__(self, message: str, line: int) -> None:
        self.line = line
        super().__init__(message)


_UTF16 = (b"\xff\xfe", b"\xfe\xff")
_POINTER = b"version https://git-lfs.github.com/spec/"


def utf8(data: bytes) -> bytes:
    """Return the bytes of a file as UTF-8; raise Unparsable if that fails.

    UTF-16 is accepted, because `>` in Windows PowerShell writes it.
    """
    # A SOPS file whose apiVersion and kind are readable can still be checked.
    if encrypted := encryption_notice(data, partial=_is_opaque(data)):
        raise Unparsable(encrypted, 1)
    if data.startswith(_POINTER):
        raise Unparsable("is a pointer of Git LFS, not the file itself: git lfs pull", 1)
    if not data.startswith(_UTF16):
        return data
    try:
        return data.decode("utf-16").encode()
    except UnicodeDecodeError as error:
        raise Unparsable("is not UTF-16, though it begins so", 1) from error


def _is_opaque(data: bytes) -> bool:
    """Return whether SOPS may have encrypted the file as a whole (`--input-type binary`)."""
    return re.match(rb'\s*\{\s*"data"\s*:\s*"ENC\[', data) is not None


def is_text(data: bytes) -> bool:
    """Whether words can be looked for in it: not where it is encrypted, for one."""
    try:
        return "\0" not in data.decode()
    except UnicodeDecodeError:
        return False


def closed(node: Node) -> str:
    """Why apiVersion or kind do not tell what the object is, "" where they do: they are still to be
    filled in (YAML takes a bare `{{ x }}` for a mapping without a key), or encrypted."""
    told = [n.value for key in ("apiVersion", "kind") if (n := node.get(key))]
    if any(v == {} or (isinstance(v, str) and ("{{" in v or "${" in v)) for v in told):
        return "is a template"
    if any(isinstance(v, str) and v.startswith("ENC[") for v in told):
        return SOPS_NOTICE
    return ""


def from_yaml(text: bytes, first_line: int = 1) -> Iterator[Node]:
    """Yield the documents of a YAML or JSON text; raise Unparsable if it is none.

    Built from the parser's events, without recursion, and an alias is the node that it names: deep
    nesting, and a few lines that alias each other a million times, cost what their bytes cost.
    """
    tree = Tree(first_line)
    try:
        for event in yaml.parse(text, Loader=_Loader):
            if (document := tree.add(event)) is not None and document.value is not None:
                if tree.aliases:
                    _demand_few(document, first_line)
                yield document
    except UnknownAlias as error:
        raise Unparsable(str(error), error.line - first_line + 1) from error
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        raise Unparsable(error.problem or str(error), (mark.line if mark else 0) + 1) from error
    except yaml.reader.ReaderError as error:
        line = text.count(b"\n", 0, error.position) + 1
        raise Unparsable(no_text(error), line) from error
    except yaml.YAMLError as error:
        raise Unparsable(str(error).splitlines()[0], 1) from error


MOST = 400_000
"""Values that aliases may add to a document. As in goyaml.v2, with which kubectl reads: beyond
400,000 values the part of them that may come from aliases falls (decode.go)."""


def _demand_few(document: Node, first_line: int) -> None:
    met, _, there = extent(document)
    if met - there > MOST:
        line = document.line - first_line + 1
        raise Unparsable(f"aliases make more than {MOST:,} values of it", line)


def from_json(data: bytes) -> Iterator[tuple[int, str, str, bytes]]:
    """Yield the objects of a JSON text as (line, apiVersion, kind, bytes), lists expanded.

    JSON from an API server is big and mostly uninteresting: whoever needs more than these parses
    the bytes. Raises Unparsable.
    """
    if data.lstrip()[:1] == b"[":  # `jq .items`; a patch is such a list too, and holds none
        head = _Head(kind="List", items=_decoded(data, list[msgspec.Raw], 1))
    else:
        head = _decoded(data, _Head, 1)
    if not head.kind.endswith("List") or head.items is None:
        yield 1, head.apiVersion, head.kind, data
        return
    at, lines = 0, Lines(data)
    for raw in head.items:
        item = bytes(raw)
        at = data.find(item, at)
        line = lines.at(max(at, 0))
        at = max(at, 0) + len(item)
        if item[:1] == b"{":
            inner = _decoded(item, _Head, line)
            api = inner.apiVersion or head.apiVersion
            yield line, api, inner.kind or head.kind.removesuffix("List"), item


def whole(raw: bytes, api_version: str, kind: str, line: int) -> Node:
    """All of one JSON object of `from_json`, at one line. Raises Unparsable."""
    try:
        value = json.loads(raw)  # takes numbers that are too large for msgspec
        return plain({**value, "apiVersion": api_version, "kind": kind}, line)
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", line) from error
    except ValueError as error:
        raise Unparsable(f"not JSON: {error}", line) from error
    except RecursionError as error:
        raise Unparsable(_DEEP, line) from error


_DEEP = "nested too deeply"


def _decoded(data: bytes, what: type[T], line: int) -> T:
    try:
        return msgspec.json.decode(data, type=what)
    except msgspec.ValidationError as error:
        raise Unparsable(f"no object of the API: {error}", line) from error
    except msgspec.DecodeError as error:
        raise Unparsable(f"not JSON: {error}", line) from error
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", line) from error
    except RecursionError as error:
        raise Unparsable(_DEEP, line) from error


def stream(data: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the text and first line of each JSON document in a row; may raise Unparsable."""
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", 1) from error
    decoder, at, line = json.JSONDecoder(), 0, 1
    while found := _SOMETHING.search(text, at):
        line += text.count("\n", at, found.start())
        try:
            _, end = decoder.raw_decode(text, found.start())
        except ValueError as error:
            raise Unparsable(f"not JSON: {error}", line) from error
        except RecursionError as error:
            raise Unparsable(_DEEP, line) from error
        yield text[found.start() : end].encode(), line
        line += text.count("\n", found.start(), end)
        at = end


_SOMETHING = re.compile(r"\S")


class _Head(msgspec.Struct):
    apiVersion: str = ""
    kind: str = ""
    items: list[msgspec.Raw] | None = None
