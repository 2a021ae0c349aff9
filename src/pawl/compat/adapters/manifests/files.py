"""Finds the texts that hold manifests: files, directories, charts and standard input."""

from __future__ import annotations

import os
import re
import shlex
import sys
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from pawl.compat.adapters.manifests import charts, kustomize
from pawl.compat.lint.finding import NotRead
from pawl.compat.lint.paths import matches
from pawl.compat.lint.versions import Versions
from pawl.model.errors import ConfigError
from pawl.model.plural import counted, some

if TYPE_CHECKING:
    from pawl.compat.adapters.manifests.renderer import Renderer

SUFFIXES = (".yaml", ".yml", ".json")
AHEAD = 200
"""Files and charts that are found before the first of them is read."""
SKIPPED = (".git", "node_modules", ".terraform", "__pycache__", ".venv", "vendor")


class Files(ABC):
    """Hands each text to `data`, which a subclass has. Paths are reported as they were given.

    Charts are what helm makes of them for the target of `versions`. What a pattern of `exclude`
    matches is left out.
    """

    pipe: str
    """The command that reads what another program writes."""
    live: str
    """The command that asks the cluster instead."""
    nothing = f"holds no file that ends in {', '.join(SUFFIXES)}"

    def __init__(
        self, versions: Versions, *, exclude: Sequence[str] = (), helm: str = "helm"
    ) -> None:
        self._exclude = exclude
        self._helm, self._versions = helm, versions
        self.not_read: list[NotRead] = []
        self.files = self.documents = self.objects = 0
        self._roots: list[str] = []
        self._kustomizations: list[str] = []
        self._opened: list[str] = []
        self._installers: dict[str, None] = {}
        self._excluded = 0
        self._partly_encrypted: list[str] = []

    @abstractmethod
    def data(self, data: bytes, path: str) -> None:
        """Read one text."""

    def named(self, *paths: str) -> None:
        """Read the paths that a person gave; "-" is standard input.

        Unlike `path`, it reports a directory with nothing to read: in a CI job, that is what a
        moved directory leaves behind.
        """
        self._roots += [os.path.realpath(path) for path in paths if path != "-"]
        for path in paths:
            before = self._found()
            if path == "-":
                self.standard_input(sys.stdin.buffer.read())
            else:
                self.path(os.path.normpath(path))
            if before == self._found() and not charts.is_chart(path):
                self._unread(path, self.nothing)

    def _found(self) -> int:
        """Return how much there was so far."""
        return self.files + len(self.not_read) + self._excluded

    def path(self, path: str) -> None:
        """Read a file, or a directory with all below it; one with Chart.yaml is a chart.

        Charts are rendered side by side while what comes before them is read."""
        coming: deque[tuple[Callable[[str], object], str]] = deque()
        try:
            for read, where in self._below(path):
                if read == self._chart:
                    self._renderer.begin(where)
                coming.append((read, where))
                if len(coming) > AHEAD:
                    read, where = coming.popleft()
                    read(where)
            for read, where in coming:
                read(where)
        finally:
            if "_renderer" in vars(self):
                self._renderer.end()

    @cached_property
    def _renderer(self) -> Renderer:
        """Return what renders charts. It is imported here, because most starts meet no chart."""
        from pawl.compat.adapters.manifests.renderer import Renderer

        return Renderer(self._helm, self._versions.target, self._versions.served)

    def _below(self, path: str) -> Iterator[tuple[Callable[[str], object], str]]:
        """Yield what is to be read at or below a path, in order: what reads it, and its path."""
        if any(matches(pattern, shown(path)) for pattern in self._exclude):
            self._excluded += 1
        elif charts.is_chart(path):
            yield self._chart, path
            if os.path.isdir(path):  # a repository with its chart at the top holds more than that
                yield from self._directory(path, charts.OWN)
        elif os.path.isdir(path):
            yield from self._directory(path)
        elif path.endswith(charts.PACKED) and os.path.exists(path):
            yield self._not_read("is no packed chart that can be read"), path
        elif os.path.exists(path):
            yield self.file, path
        else:
            raise ConfigError(path, ["there is no such file or directory"])

    def _not_read(self, why: str) -> Callable[[str], None]:
        return lambda path: self._unread(path, why)

    def _directory(
        self, directory: str, but: re.Pattern[str] | None = None
    ) -> Iterator[tuple[Callable[[str], object], str]]:
        """As `_below`, without the entries whose whole name matches `but`."""
        try:
            entries = sorted(os.scandir(directory), key=lambda e: e.name)
        except OSError as error:
            yield self._not_read(f"cannot be listed: {error.strerror}"), directory
            return
        for entry in entries:
            path = entry.path.removeprefix("./")
            if but and but.fullmatch(entry.name):
                continue
            if entry.is_dir(follow_symlinks=False):
                if entry.name not in SKIPPED:
                    yield from self._below(path)
            elif entry.is_dir():
                yield self._link, path
            elif entry.name.endswith((*SUFFIXES, charts.PACKED)) or entry.name in kustomize.NAMES:
                if not os.path.exists(path):
                    yield self._not_read("is a link to what is not there"), path
                elif not os.path.isfile(path):  # a pipe would be waited for
                    yield self._not_read("is no regular file"), path
                elif not path.endswith(charts.PACKED) or charts.is_chart(path, unsure=True):
                    yield from self._below(path)

    def _link(self, path: str) -> None:
        """Name a link to a directory that is not read where it lies: followed, it would let whoever
        made the tree choose what else is read, and it may lead round in a circle."""
        real = os.path.realpath(path)
        if not any(os.path.commonpath([real, root]) == root for root in self._roots):
            self._unread(path, "leads to another directory, which was not followed: name it too")

    def standard_input(self, data: bytes) -> None:
        """Read what another program wrote into the pipe.

        Empty input is reported, because that is what a failed `helm template` writes.
        """
        if data.strip():
            self.data(data, "-")
        else:
            self._unread("-", "nothing came: the program that writes into the pipe may have failed")

    def file(self, path: str) -> None:
        try:
            with open(path, "rb") as handle:
                data = handle.read()
        except OSError as error:
            self._unread(path, f"cannot be read: {error.strerror}")
            return
        self._opened.append(path)
        if kustomize.builds(path, data):
            self._kustomizations.append(path)
        self.data(data, path)

    def _chart(self, path: str) -> frozenset[str] | None:
        """Return the templates that came to something; None where helm made nothing of the chart.

        Charts are judged by what they render to, with their own values."""
        if charts.is_library(path):
            return None
        rendered: set[str] = set()
        documents, why = self._renderer.rendered(path)
        for source, part in documents:
            rendered.add(source)
            self.data(part, source)
        if why:
            self._unread(path, why)
            return frozenset(rendered) or None
        return frozenset(rendered)

    def _unread(self, path: str, why: str, line: int = 0) -> None:
        self.not_read.append(NotRead(path=shown(path), line=line, why=why))

    @property
    def elsewhere(self) -> tuple[str, ...]:
        """Return a sentence about objects that belong to what was read, and are in no file."""
        if not self._installers:
            return ()
        files = counted(len(self._installers), "file", "install")
        first = shown(next(iter(self._installers)))
        return (
            f"charts that {files} ({first}): their objects are in the cluster alone, where "
            f"`{self.live}` reads them",
        )

    @property
    def unbuilt(self) -> tuple[str, ...]:
        """Return a sentence for each kustomization with objects that were not read."""
        read = frozenset(map(os.path.realpath, self._opened))
        return tuple(
            f"{shown(path)}: the objects of {what} are only in what it builds: "
            f"kustomize build {_quoted(os.path.dirname(path) or '.')} | {self.pipe}"
            for path in self._opened
            if os.path.basename(path) in kustomize.NAMES and (what := kustomize.beyond(path, read))
        )

    @property
    def notes(self) -> tuple[str, ...]:
        """What lies beside that which was read, a sentence each. The exit code ignores it."""
        out = []
        if self._kustomizations:
            names = some([shown(path) for path in self._kustomizations], 1)
            directory = _quoted(os.path.dirname(self._kustomizations[0]) or ".")
            out.append(
                f"{names}: patches, charts and remote resources are only in what it builds: "
                f"kustomize build {directory} | {self.pipe}"
            )
        unread = {entry.path for entry in self.not_read}
        if encrypted := [p for p in map(shown, self._partly_encrypted) if p not in unread]:
            out.append(
                f"{some(encrypted, 3)}: encrypted with SOPS; encrypted values were not checked"
            )
        if self._excluded:
            out.append(f"{self._excluded} files and directories were left out by --exclude")
        return tuple(out)


def shown(path: str) -> str:
    """Return a path as text; bytes that are not UTF-8 are escaped."""
    return os.fsencode(path).decode(errors="backslashreplace")


def _quoted(path: str) -> str:
    """Return a path for a command that a person may copy: no order of a shell, and no flag."""
    return shlex.quote(f"./{shown(path)}" if path.startswith("-") else shown(path))
