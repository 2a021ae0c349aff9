"""The YAML and JSON manifest reader that all commands share. It reads one document at a time."""

import re
from abc import abstractmethod
from collections.abc import Iterator

from pawl.check.adapters.manifests.files import ManifestFinder
from pawl.check.lint.manifest_checker import flatten_list
from pawl.core.documents.trees import (
    Unparsable,
    from_json,
    from_yaml,
    is_text,
    parse_json_object,
    stream,
    unknown_type_reason,
    utf8,
)
from pawl.core.documents.yaml_list import SkippedItem, read_list
from pawl.core.formats.encrypted import encryption_notice
from pawl.core.formats.yaml_header import Chunk, Lines, Peek, is_blank, peek, split
from pawl.core.formats.yaml_node import Node

_TEMPLATE = re.compile(rb"\{\{")
_CHART_INSTALLERS = {
    "HelmRelease": b"", "HelmChart": b"", "Application": b"chart:", "ApplicationSet": b"chart:",
}  # fmt: skip
"""Maps each kind that Flux, k3s or Argo CD uses to install Helm charts to the text that its
manifest must contain to count as a chart installation."""
_MAY_CONTAIN_OBJECT = re.compile(rb"""^\{\{|apiVersion(?!["']?\s*:\s*["']?[0-9]{4}-)""", re.M)


class ManifestReader(ManifestFinder):
    """Splits manifest files into objects and passes them to a subclass.

    Objects that `_should_parse` selects are parsed and passed to `_handle_object`. For the other
    objects, only the apiVersion and kind are passed to `_handle_unparsed`.
    """

    @abstractmethod
    def _should_parse(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether a Kubernetes object, or the items of a List, must be fully parsed, based
        on the kind and the raw manifest text."""

    @abstractmethod
    def _handle_object(self, node: Node, path: str) -> None:
        """Process a parsed Kubernetes object or List. May raise `Unparsable`."""

    def _handle_unparsed(self, api_version: str, kind: str, path: str, line: int) -> None:
        """Process a Kubernetes object that was not fully parsed, of which only the apiVersion and
        kind are known."""

    def data(self, data: bytes, path: str) -> None:
        """Read all objects in the content of one file.

        A file without the word apiVersion contains no objects, so its syntax errors are ignored.
        Examples are editor settings and deliberately broken test files. Encrypted files are
        reported, because they may contain objects.
        """
        self.files += 1
        try:
            data = utf8(data)
        except Unparsable as error:
            self._report_unreadable(path, str(error), error.line)
            return
        if b"ENC[" in data and encryption_notice(data):
            self._partly_encrypted.append(path)
        if _has_no_objects(data):
            self._without_objects.append((path, not data.strip()))
        if data.lstrip()[:1] in (b"{", b"["):
            self._json(data, path)
        else:
            lines = Lines(data)
            for chunk in split(data):
                self._chunk(chunk, path, lines)

    def _chunk(self, chunk: Chunk, path: str, lines: Lines) -> None:
        seen = peek(chunk)
        self.documents += 1
        if seen.api_version:
            word = _CHART_INSTALLERS.get(seen.kind)
            if word is not None and word in chunk.text and b"\nstatus:" not in chunk.text:
                self._installers[path] = None
            if not self._should_parse(seen.api_version, seen.kind, chunk.text):
                self._skip_parsing(seen.api_version, seen.kind, path, lines.at(seen.at))
                return
        elif not seen.parse and (is_blank(chunk) or _has_no_objects(chunk.text)):
            return
        first = lines.at(chunk.start)
        try:
            if seen.kind.endswith("List") and self._list_items(chunk, path, first):
                return
            for node in from_yaml(chunk.text, first):
                for top in top_level_nodes(node):
                    self._accept(top, path)
        except Unparsable as error:
            why = f"is not valid YAML: {error}"
            if _TEMPLATE.search(chunk.text):
                why = self._template_message
                self._handle_template(seen, path, lines.at(seen.at))
            self._report_unreadable(path, why, first + error.line - 1)

    def _list_items(self, chunk: Chunk, path: str, first_line: int) -> bool:
        """Read a List without parsing every item. Return False if that is not possible."""
        items = read_list(chunk.text, first_line, self._should_parse)
        for item in items or ():
            if isinstance(item, SkippedItem):
                self._skip_parsing(item.api_version, item.kind, path, item.line)
            else:
                self._accept(item, path)
        return items is not None

    def _handle_template(self, seen: Peek, path: str, line: int) -> None:
        """Process the apiVersion and kind, if detectable, of a template that is not valid YAML."""

    @property
    def _template_message(self) -> str:
        return (
            "is a template; pass its rendered output instead (helm template … | "
            f"{self.stdin_command})"
        )

    def _accept(self, node: Node, path: str) -> None:
        if why := unknown_type_reason(node, self._template_message):
            self._report_unreadable(path, why, node.line)
            return
        self.objects += sum(
            bool(n.text("kind") and n.text("apiVersion")) for n in flatten_list(node)
        )
        self._handle_object(node, path)

    def _skip_parsing(self, api_version: str, kind: str, path: str, line: int) -> None:
        self.objects += 1
        self._handle_unparsed(api_version, kind, path, line)

    def _json(self, data: bytes, path: str) -> None:
        if _has_no_objects(data):
            return
        try:
            found = [(1, *entry) for entry in from_json(data)]
        except Unparsable as single_error:
            try:  # concatenated JSON documents
                found = [(line, *entry) for text, line in stream(data) for entry in from_json(text)]
            except Unparsable as stream_error:
                # The parser that got further has the more useful error message.
                self._flow_style(data, path, max(single_error, stream_error, key=lambda e: e.line))
                return
        for first, line, api, kind, raw in found:
            self.documents += 1
            line += first - 1
            if self._should_parse(api, kind, raw):
                offset = raw.find(b'"apiVersion"')
                line += raw.count(b"\n", 0, offset) if offset > 0 else 0
                try:
                    self._accept(parse_json_object(raw, api, kind, line), path)
                except Unparsable as error:
                    self._report_unreadable(path, str(error), error.line)
            elif api and kind:
                self._skip_parsing(api, kind, path, line)

    def _flow_style(self, data: bytes, path: str, json_error: Unparsable) -> None:
        """Read flow-style YAML that starts like JSON. `json_error` is the error from the JSON
        parser."""
        lines, template = Lines(data), _TEMPLATE.search(data)
        try:
            if data.lstrip().startswith(b"{{"):  # YAML would parse this as a nested mapping
                raise json_error
            nodes = [n for c in split(data) for n in from_yaml(c.text, lines.at(c.start))]
        except Unparsable:
            self._report_unreadable(
                path, self._template_message if template else str(json_error), json_error.line
            )
            return
        objects = [top for node in nodes for top in top_level_nodes(node)]
        if not any(top.get("apiVersion") for top in objects):
            # JSON with a comment can parse as meaningless YAML
            self._report_unreadable(path, str(json_error), json_error.line)
            return
        self.documents += len(nodes)
        for top in objects:
            self._accept(top, path)


def _has_no_objects(text: bytes) -> bool:
    """Return whether the text cannot contain a Kubernetes object, even if it is malformed.

    That is the case if it has no apiVersion and no line that starts with a template action. Azure's
    apiVersion values are dates and are ignored.
    """
    return not _MAY_CONTAIN_OBJECT.search(text) and is_text(text)


def documents_in(text: Node) -> list[Node]:
    """Parse the YAML documents embedded in a string field; return [] if it is not valid YAML."""
    try:
        nodes = [*from_yaml(str(text.value).encode(), text.line + text.block)]
    except Unparsable:
        return []
    return [top for node in nodes for top in top_level_nodes(node) if not unknown_type_reason(top)]


def top_level_nodes(node: Node) -> Iterator[Node]:
    """Yield the document, or its items if it is an array (`kubectl get -o json | jq .items`).

    Each array is visited once, regardless of how many YAML aliases refer to it.
    """
    todo, seen = [node], set()
    while todo:
        here = todo.pop()
        if not isinstance(here.value, list):
            yield here
        elif id(here) not in seen:
            seen.add(id(here))
            todo += reversed(here.value)
