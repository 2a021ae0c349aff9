"""Parse YAML and JSON into syntax trees with line numbers, using libyaml if it is available."""

import json
import re
import unicodedata
from collections.abc import Callable, Iterator

import msgspec
import yaml

from pawl.core import user_files
from pawl.core.documents.yaml_tree import Tree, UnknownAlias
from pawl.core.formats.encrypted import SOPS_NOTICE, encryption_notice
from pawl.core.formats.yaml_header import Lines
from pawl.core.formats.yaml_node import Node, extent, from_python

Loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""The Python implementation is only a fallback, because it used a quarter of a run's CPU time."""
MAX_DEPTH = 200
"""Maximum nesting depth of a YAML document. A pod manifest has about ten levels."""
_LOOKALIKE = re.compile(
    r"[\t\u00a0\u2000-\u2015\u2018\u2019\u201c\u201d\u202f\u2060\u3000\ufeff\uff1a]"
)
"""The spaces, dashes, quotes and colon that web pages and word processors insert, and the tab."""


class Unparsable(Exception):
    """A YAML or JSON parse error. `line` is 1-based and relative to the parsed text."""

    def __init__(self, message: str, line: int) -> None:
        self.line = line
        super().__init__(message)


_POINTER = b"version https://git-lfs.github.com/spec/"


def utf8(data: bytes) -> bytes:
    """Return a file's content as UTF-8 without a byte order mark, or raise `Unparsable`.

    Invalid bytes remain, so that they make only their own document unreadable.
    """
    # A SOPS file whose apiVersion and kind are readable can still be checked.
    if encrypted := encryption_notice(data, partial=_is_opaque(data)):
        raise Unparsable(encrypted, 1)
    if data.startswith(_POINTER):
        raise Unparsable("is a Git LFS pointer, not the actual file; run git lfs pull", 1)
    if user_files.encoding_of(data) == "utf-8":
        return data
    try:
        return user_files.decode(data, "", "surrogateescape").encode(errors="surrogateescape")
    except OSError as error:
        raise Unparsable("starts with a UTF-16 byte order mark but is not UTF-16", 1) from error


def _is_opaque(data: bytes) -> bool:
    """Return whether SOPS may have encrypted the file as a whole (`--input-type binary`)."""
    return re.match(rb'\s*\{\s*"data"\s*:\s*"ENC\[', data) is not None


def is_text(data: bytes) -> bool:
    """Return whether the data is searchable UTF-8 text rather than binary or encrypted data."""
    try:
        return "\0" not in data.decode()
    except UnicodeDecodeError:
        return False


def unknown_type_reason(node: Node, template_message: str = "is a template") -> str | None:
    """Return the reason why an object's apiVersion or kind is unusable, or None if both are usable.

    They can be encrypted, or be template placeholders. YAML parses a bare `{{ x }}` as an empty
    mapping.
    """
    values = [n.value for key in ("apiVersion", "kind") if (n := node.get(key))]
    if any(v == {} or (isinstance(v, str) and ("{{" in v or "${" in v)) for v in values):
        return template_message
    if any(isinstance(v, str) and v.startswith("ENC[") for v in values):
        return SOPS_NOTICE
    return None


def from_yaml(text: bytes, first_line: int = 1, key: Callable[[str], str] = str) -> Iterator[Node]:
    """Yield the documents in YAML or JSON text. Raises `Unparsable` on a syntax error.

    The tree is built from parser events without recursion, and aliases share the node that they
    refer to. The cost is therefore proportional to the input size, even for deep nesting or a
    "billion laughs" document. `key` converts each unquoted key.
    """
    tree = Tree(first_line, key)
    try:
        for event in yaml.parse(text, Loader=Loader):
            if (document := tree.add(event)) is not None and document.value is not None:
                if tree.aliases:
                    _check_alias_limit(document, first_line)
                yield document
    except UnknownAlias as error:
        raise Unparsable(str(error), error.line - first_line + 1) from error
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        problem = (error.problem or str(error)) + character_hint(error, text, first_line)
        raise Unparsable(problem, (mark.line if mark else 0) + 1) from error
    except yaml.reader.ReaderError as error:
        line = text.count(b"\n", 0, error.position) + 1
        raise Unparsable(describe_encoding_error(error), line) from error
    except yaml.YAMLError as error:
        raise Unparsable(str(error).splitlines()[0], 1) from error


def has_valid_syntax(text: bytes) -> bool:
    """Return whether libyaml can parse the text. It creates no Python objects, and does not
    resolve aliases. Without libyaml, the result is always False."""
    raw_parse = getattr(Loader, "raw_parse", None)
    try:
        return raw_parse is not None and bool(raw_parse(Loader(text)))
    except yaml.YAMLError:
        return False


def check_nesting_depth(text: str | bytes) -> None:
    """Raise `yaml.YAMLError` if a YAML document is nested deeper than `MAX_DEPTH`.

    PyYAML's C parser recurses for each level, so deep nesting causes a segmentation fault.
    """
    depth = 0
    for event in yaml.parse(text, Loader=Loader):
        depth += isinstance(event, yaml.CollectionStartEvent)
        depth -= isinstance(event, yaml.CollectionEndEvent)
        if depth > MAX_DEPTH:
            raise yaml.YAMLError("nested too deeply")


def character_hint(error: yaml.MarkedYAMLError, text: str | bytes, first_line: int = 1) -> str:
    """Return a clause that names the character which may have caused a syntax error, or ""."""
    lines = (text if isinstance(text, str) else text.decode(errors="replace")).split("\n")
    mark = error.problem_mark or error.context_mark
    if mark is None:
        return ""
    if "cannot start any token" in (error.problem or "") and mark.line < len(lines):
        found = lines[mark.line][mark.column : mark.column + 1]
        if found and found in "@`%":
            return f"; put the value that starts with {found} in quotes"
    # The parser notices a missing separator only on the following line.
    start = error.context_mark.line if error.context_mark else mark.line
    for index in (mark.line, mark.line - 1, start):
        line = lines[index].partition(" #")[0] if 0 <= index < len(lines) else ""
        if name := lookalike_in(line):
            return f"; line {index + first_line} contains {name}"
    return ""


def lookalike_in(text: str) -> str | None:
    """Describe the first character that only looks like YAML's syntax, or return None."""
    found = _LOOKALIKE.search(text)
    if found is None:
        return None
    if found[0] == "\t":
        return "a tab, where YAML needs spaces"
    return f"the character U+{ord(found[0]):04X} ({unicodedata.name(found[0]).lower()})"


def describe_encoding_error(error: yaml.reader.ReaderError) -> str:
    """Return an error message for a YAML file that is not valid text."""
    if "UTF-8" in error.reason:
        return f"not UTF-8: {error.reason}"
    if error.character == 0:
        return "it contains null bytes and may be UTF-16 without a byte order mark"
    return str(error).splitlines()[0]


MAX_ALIASED_VALUES = 400_000
"""The maximum number of values that YAML aliases may add to a document.

This follows goyaml.v2, which kubectl uses. It restricts the share of aliased values in documents
with more than 400,000 values (decode.go).
"""


def _check_alias_limit(document: Node, first_line: int) -> None:
    expanded, _, distinct = extent(document)
    if expanded - distinct > MAX_ALIASED_VALUES:
        line = document.line - first_line + 1
        raise Unparsable(f"YAML aliases expand to more than {MAX_ALIASED_VALUES:,} values", line)


def from_json(data: bytes) -> Iterator[tuple[int, str, str, bytes]]:
    """Yield (line, apiVersion, kind, bytes) for each Kubernetes object in JSON text, including the
    items of List objects.

    API server output is large and mostly irrelevant, so only these fields are decoded. Callers
    parse the bytes if they need more. Raises `Unparsable` if the JSON is invalid.
    """
    if data.lstrip()[:1] == b"[":  # output of `jq .items`, or a JSON patch without objects
        head = _Head(kind="List", items=_decoded(data, list[msgspec.Raw], 1))
    else:
        head = _decoded(data, _Head, 1)
    if not head.kind.endswith("List") or head.items is None:
        yield 1, head.apiVersion, head.kind, data
        return
    offset, lines = 0, Lines(data)
    for raw in head.items:
        item = bytes(raw)
        offset = data.find(item, offset)
        line = lines.at(max(offset, 0))
        offset = max(offset, 0) + len(item)
        if item[:1] == b"{":
            inner = _decoded(item, _Head, line)
            api = inner.apiVersion or head.apiVersion
            yield line, api, inner.kind or head.kind.removesuffix("List"), item


def parse_json_object(raw: bytes, api_version: str, kind: str, line: int) -> Node:
    """Parse the JSON of one Kubernetes object, as `from_json` yields it, into a syntax tree in
    which every value has the line number `line`. May raise `Unparsable`."""
    try:
        value = json.loads(raw)  # accepts numbers that are too large for msgspec
        return from_python({**value, "apiVersion": api_version, "kind": kind}, line)
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", line) from error
    except ValueError as error:
        raise Unparsable(f"not valid JSON: {error}", line) from error
    except RecursionError as error:
        raise Unparsable(_DEEP, line) from error


_DEEP = "nested too deeply"


def _decoded[T](data: bytes, schema: type[T], line: int) -> T:
    try:
        return msgspec.json.decode(data, type=schema)  # noqa: TID251
    except msgspec.ValidationError as error:
        raise Unparsable(f"not a Kubernetes object: {error}", line) from error
    except msgspec.DecodeError as error:
        raise Unparsable(f"not valid JSON: {error}", line) from error
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", line) from error
    except RecursionError as error:
        raise Unparsable(_DEEP, line) from error


def stream(data: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the bytes and first line of each concatenated JSON document. May raise `Unparsable`."""
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        raise Unparsable("not UTF-8", 1) from error
    decoder, offset, line = json.JSONDecoder(), 0, 1
    while found := _NON_WHITESPACE.search(text, offset):
        line += text.count("\n", offset, found.start())
        try:
            _, end = decoder.raw_decode(text, found.start())
        except ValueError as error:
            raise Unparsable(f"not valid JSON: {error}", line) from error
        except RecursionError as error:
            raise Unparsable(_DEEP, line) from error
        yield text[found.start() : end].encode(), line
        line += text.count("\n", found.start(), end)
        offset = end


_NON_WHITESPACE = re.compile(r"\S")


class _Head(msgspec.Struct):
    apiVersion: str = ""
    kind: str = ""
    items: list[msgspec.Raw] | None = None
