"""Reads texts, YAML and JSON, one document after the other: the one reader of all commands."""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Iterator

from pawl.compat.adapters.manifests.files import Files
from pawl.compat.adapters.manifests.trees import (
    Unparsable,
    closed,
    from_json,
    from_yaml,
    is_text,
    stream,
    utf8,
    whole,
)
from pawl.compat.lint.judge import listed
from pawl.compat.lint.node import Node
from pawl.compat.lint.peek import Chunk, Lines, Peek, blank, peek, split
from pawl.model.encrypted import encryption_notice

_TEMPLATE = re.compile(rb"\{\{")
_BY_CHART = {
    "HelmRelease": b"", "HelmChart": b"", "Application": b"chart:", "ApplicationSet": b"chart:",
}  # fmt: skip
"""Kinds by which Flux, k3s and Argo CD install a chart, and the word that says so."""
_MAY_HOLD = re.compile(rb"""^\{\{|apiVersion(?!["']?\s*:\s*["']?[0-9]{4}-)""", re.M)


class Streams(Files):
    """Tells what each text holds: `_wanted` says of which objects the whole is read, `_object`
    gets those, and `_passed` the others."""

    @abstractmethod
    def _wanted(self, api_version: str, kind: str, text: bytes) -> bool:
        """Whether an object is to be parsed, by its kind and bytes; of a List, what it holds."""

    @abstractmethod
    def _object(self, node: Node, path: str) -> None:
        """Take an object, or a List. May raise Unparsable."""

    def _passed(self, api_version: str, kind: str, path: str, line: int) -> None:
        """Take note of an object that is not wanted."""

    def data(self, data: bytes, path: str) -> None:
        """Read one text.

        Without the word apiVersion a text holds no object, and needs to make no sense: an editor's
        settings, a test's broken file. What is encrypted may hold one."""
        self.files += 1
        try:
            data = utf8(data)
        except Unparsable as error:
            self._unread(path, str(error), error.line)
            return
        if b"ENC[" in data and encryption_notice(data):
            self._partly_encrypted.append(path)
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
            word = _BY_CHART.get(seen.kind)
            if word is not None and word in chunk.text and b"\nstatus:" not in chunk.text:
                self._installers[path] = None
            if not self._wanted(seen.api_version, seen.kind, chunk.text):
                self._pass(seen.api_version, seen.kind, path, lines.at(seen.at))
                return
        elif not seen.parse and (blank(chunk) or _irrelevant(chunk.text)):
            return
        first = lines.at(chunk.start)
        try:
            for node in from_yaml(chunk.text, first):
                for top in tops(node):
                    self._take(top, path)
        except Unparsable as error:
            why = f"is not YAML: {error}"
            if _TEMPLATE.search(chunk.text):
                why = self._is_template
                self._unrendered(seen, path, lines.at(seen.at))
            self._unread(path, why, first + error.line - 1)

    def _unrendered(self, seen: Peek, path: str, line: int) -> None:
        """Take note of what the bytes of a template tell, where they do."""

    @property
    def _is_template(self) -> str:
        return f"is a template: give what it renders to (helm template … | {self.pipe})"

    def _take(self, node: Node, path: str) -> None:
        if why := closed(node):
            self._unread(path, self._is_template if "template" in why else why, node.line)
            return
        self.objects += sum(bool(n.text("kind") and n.text("apiVersion")) for n in listed(node))
        self._object(node, path)

    def _pass(self, api_version: str, kind: str, path: str, line: int) -> None:
        self.objects += 1
        self._passed(api_version, kind, path, line)

    def _json(self, data: bytes, path: str) -> None:
        if _irrelevant(data):
            return
        try:
            found = [(1, *each) for each in from_json(data)]
        except Unparsable as one:
            try:  # several JSON documents in a row
                found = [(line, *each) for text, line in stream(data) for each in from_json(text)]
            except Unparsable as several:
                # The one that came farther says better what is wrong.
                self._flow_style(data, path, max(one, several, key=lambda e: e.line))
                return
        for first, line, api, kind, raw in found:
            self.documents += 1
            line += first - 1
            if self._wanted(api, kind, raw):
                at = raw.find(b'"apiVersion"')
                line += raw.count(b"\n", 0, at) if at > 0 else 0
                try:
                    self._take(whole(raw, api, kind, line), path)
                except Unparsable as error:
                    self._unread(path, str(error), error.line)
            elif api and kind:
                self._pass(api, kind, path, line)

    def _flow_style(self, data: bytes, path: str, why: Unparsable) -> None:
        """Read YAML that begins as JSON does; `why` it is no JSON."""
        lines, template = Lines(data), _TEMPLATE.search(data)
        try:
            if data.lstrip().startswith(b"{{"):  # which YAML would take for a mapping of a mapping
                raise why
            nodes = [n for c in split(data) for n in from_yaml(c.text, lines.at(c.start))]
        except Unparsable:
            self._unread(path, self._is_template if template else str(why), why.line)
            return
        objects = [top for node in nodes for top in tops(node)]
        if not any(top.get("apiVersion") for top in objects):
            self._unread(path, str(why), why.line)  # what YAML makes of a comment in JSON
            return
        self.documents += len(nodes)
        for top in objects:
            self._take(top, path)


def _irrelevant(text: bytes) -> bool:
    """Whether the text holds no object, whatever it is: no apiVersion (Azure's are days), and no
    line that a template fills in as a whole."""
    return not _MAY_HOLD.search(text) and is_text(text)


def documents_in(text: Node) -> list[Node]:
    """Return the documents in a text inside an object; [] if it is not YAML."""
    try:
        nodes = [*from_yaml(str(text.value).encode(), text.line + text.block)]
    except Unparsable:
        return []
    return [top for node in nodes for top in tops(node) if not closed(top)]


def tops(node: Node) -> Iterator[Node]:
    """Yield a document, or the items of a list (`kubectl get -o json | jq .items`).

    Each list is read once, however often it is aliased.
    """
    todo, seen = [node], set()
    while todo:
        here = todo.pop()
        if not isinstance(here.value, list):
            yield here
        elif id(here) not in seen:
            seen.add(id(here))
            todo += reversed(here.value)
