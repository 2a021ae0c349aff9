"""Holds the files that the script `read.sh` has read from one host."""

from __future__ import annotations

import base64
from dataclasses import dataclass
from functools import cached_property
from importlib import resources
from typing import Literal

from pawl.core.adapters.documents.trees import Unparsable, from_yaml
from pawl.core.adapters.hosts import unit_reader
from pawl.core.formats.host_config.units import Unit
from pawl.core.formats.yaml_node import Node

SCRIPT = (
    unit_reader.FUNCTIONS
    + resources.files("pawl.core.adapters.hosts.startup").joinpath("read.sh").read_text()
)
EMPTY = Node(None, 0)
_MAX_REQUESTS = 300
"""The maximum number of files to read per command. A control plane node needs about 40."""

Mode = Literal["path", "text", "yaml", "pem", "drop-ins", "manifests", "unit"]


@dataclass(frozen=True)
class File:
    """The path, status and content of one file on a host, as read by the script `read.sh`. The
    script's header describes the fields."""

    path: str
    status: str = "unknown"
    data: bytes = b""
    key: str = ""

    @property
    def ok(self) -> bool:
        return self.status == "ok"

    @property
    def text(self) -> str:
        return self.data.decode("utf-8", "replace")

    @cached_property
    def _parsed(self) -> Node | Unparsable:
        try:
            return next(from_yaml(self.data), EMPTY)
        except Unparsable as error:
            return error

    @property
    def document(self) -> Node:
        """The first YAML document in the file, or `EMPTY` if there is none."""
        return self._parsed if self.ok and isinstance(self._parsed, Node) else EMPTY

    @property
    def yaml_error(self) -> str | None:
        """Why the file is not a YAML mapping; None if it is one or was not read."""
        if not self.ok:
            return None
        if isinstance(self._parsed, Unparsable):
            return f"is not valid YAML (line {self._parsed.line})"
        if self._parsed is EMPTY:
            return "is empty"
        return None if isinstance(self._parsed.value, dict) else "is not a YAML mapping"


class Files:
    """A cache of a host's files that also records which files were requested but not read yet.

    Files refer to other files, so the inspection is repeated until it requests nothing new.
    """

    def __init__(self) -> None:
        self._files: dict[tuple[str, str], File] = {}
        self._pending: dict[tuple[str, str], None] = {}
        self._unit_rows: dict[str, list[str]] = {}

    def get(self, mode: Mode, path: str) -> File:
        """Return a host's file from the cache, or queue it to be read. Its status is "unknown" if
        it has not been read yet or cannot be read."""
        if (mode, path) in self._files:
            return self._files[mode, path]
        # systemd and the kubelet expand $ and %, so the real path is not known.
        literal = path.isprintable() and not {"$", "%"} & set(path)
        if literal and (mode == "unit" or path.startswith("/")):
            self._pending[mode, path] = None
        return File(path)

    def unit(self, name: str, component: str) -> Unit | None:
        """Return a component's systemd unit, or queue it to be read and return None."""
        self.get("unit", name)
        rows = self._unit_rows.get(name)
        return unit_reader.parse("\n".join(rows), name, component) if rows else None

    def take_requests(self) -> list[str]:
        """Return the command-line arguments that make the script `read.sh` read the queued files
        from the host, and mark those files as requested."""
        requests = list(self._pending)[:_MAX_REQUESTS]
        self._pending.clear()
        self._files |= {(mode, path): File(path) for mode, path in requests}
        return [word for request in requests for word in request]

    def add(self, output: str) -> None:
        """Parse the output of `read.sh` and cache the files that it reports."""
        for row in output.split("\n"):
            match row.split("\t"):
                case ["unit-part", name, *_]:
                    self._unit_rows.setdefault(name, []).append(row)
                case [mode, path, status, data, key]:
                    self._files[mode, path] = File(path, status, base64.b64decode(data), key)
