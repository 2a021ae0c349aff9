"""Discover manifests in files, directories, Helm charts and standard input."""

import os
import re
import shlex
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

from pawl.check.adapters.manifests import charts, kustomize
from pawl.check.lint.finding import NotRead
from pawl.check.lint.versions import Versions
from pawl.core import user_files
from pawl.core.model.errors import ConfigError
from pawl.core.model.path_patterns import matches
from pawl.core.model.plural import abbreviate, counted
lazy from pawl.check.adapters.manifests.renderer import Renderer

SUFFIXES = (".yaml", ".yml", ".json")
READ_AHEAD = 200
"""The number of files and charts to queue ahead, so that charts render in the background."""
SKIPPED = (".git", "node_modules", ".terraform", "__pycache__", ".venv", "vendor")


class ManifestFinder(ABC):
    """Finds Kubernetes manifest files and passes their content to the `data` method, which a
    subclass implements.

    Paths are reported as the user specified them. Helm charts are rendered for the target version
    of `versions`. Paths that match an `exclude` pattern are skipped.
    """

    stdin_command: str
    """The pawl command to suggest for reading manifests from standard input."""
    cluster_command: str
    """The pawl command to suggest for reading objects from the cluster instead of from files."""
    empty_message = f"contains no file that ends in {', '.join(SUFFIXES)}"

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
        self._without_objects: list[tuple[str, bool]] = []
        """Each input that has no apiVersion, and whether it is empty."""
        self._other_files: list[str] = []

    @abstractmethod
    def data(self, data: bytes, path: str) -> None:
        """Process the content of one file or rendered template."""

    def named(self, *paths: str) -> None:
        """Read the paths that the user specified; "-" means standard input.

        Unlike `path`, this method reports an input that contains no manifests. In a CI job, that
        usually means that they have moved, or that the command which renders them has failed.
        """
        self._roots += [os.path.realpath(path) for path in paths if path != "-"]
        for path in paths:
            before, skipped = self._input_count(), len(self._without_objects)
            if path == "-":
                try:
                    self.standard_input(user_files.read_standard_input(user_files.MAX_DATA_BYTES))
                except OSError as error:
                    self._report_unreadable(path, f"cannot be read: {error.strerror}")
            else:
                self.path(os.path.normpath(path))
            if before == self._input_count() and not charts.is_chart(path):
                self._report_unreadable(path, self.empty_message)
            elif self._input_count() - before == len(self._without_objects) - skipped > 0:
                self._report_no_objects(path, is_blank=self._without_objects[-1][1])

    def _report_no_objects(self, path: str, *, is_blank: bool) -> None:
        if os.path.isfile(path) and not is_blank:
            # A pre-commit hook passes every YAML file that has changed.
            self._other_files.append(path)
        elif not charts.is_chart(path):
            why = "contains no Kubernetes object; the command that wrote it may have failed"
            self._report_unreadable(path, why)

    def _input_count(self) -> int:
        """Return the number of inputs that have been read, excluded or reported as unreadable."""
        return self.files + len(self.not_read) + self._excluded

    def path(self, path: str) -> None:
        """Read a file or a directory tree. A directory that contains Chart.yaml is a Helm chart.

        Charts are rendered in parallel while the preceding files are read.
        """
        pending: deque[tuple[Callable[[str], object], str]] = deque()
        try:
            for read, entry_path in self._walk(path):
                if read == self._chart:
                    self._renderer.begin(entry_path)
                pending.append((read, entry_path))
                if len(pending) > READ_AHEAD:
                    read, entry_path = pending.popleft()
                    read(entry_path)
            for read, entry_path in pending:
                read(entry_path)
        finally:
            if "_renderer" in vars(self):
                self._renderer.end()

    @cached_property
    def _renderer(self) -> Renderer:
        """Create the Helm renderer. The import is lazy because most runs encounter no chart."""
        return Renderer(self._helm, self._versions.target, self._versions.served)

    def _walk(self, path: str) -> Iterator[tuple[Callable[[str], object], str]]:
        """Yield each manifest file or Helm chart at or below `path`, in order, as a pair of the
        function that reads it and its path."""
        if self._is_excluded(path):
            self._excluded += 1
        elif charts.is_chart(path):
            yield self._chart, path
            # a chart at the repository root can have other manifests next to it
            if os.path.isdir(path):
                yield from self._directory(path, charts.CHART_ENTRIES)
        elif os.path.isdir(path):
            yield from self._directory(path)
        elif path.endswith(charts.PACKAGE_SUFFIX) and os.path.exists(path):
            yield self._unreadable_handler("is not a readable packaged chart"), path
        elif os.path.exists(path):
            yield self.file, path
        else:
            raise ConfigError(path, ["no such file or directory"])

    def _is_excluded(self, path: str) -> bool:
        return any(matches(pattern, display_path(path)) for pattern in self._exclude)

    def _unreadable_handler(self, why: str) -> Callable[[str], None]:
        return lambda path: self._report_unreadable(path, why)

    def _directory(
        self, directory: str, skip: re.Pattern[str] | None = None
    ) -> Iterator[tuple[Callable[[str], object], str]]:
        """Yield each manifest file or Helm chart in a directory, as a pair of the function that
        reads it and its path. Names that match `skip` are omitted."""
        try:
            entries = sorted(os.scandir(directory), key=lambda e: e.name)
        except OSError as error:
            yield self._unreadable_handler(f"cannot be listed: {error.strerror}"), directory
            return
        for entry in entries:
            path = entry.path.removeprefix("./")
            if skip and skip.fullmatch(entry.name):
                continue
            if entry.is_dir(follow_symlinks=False):
                if entry.name not in SKIPPED:
                    yield from self._walk(path)
            elif entry.is_dir():
                yield self._report_symlink, path
            elif entry.name.endswith(SUFFIXES) and entry.is_file() and not self._is_excluded(path):
                yield self.file, path  # The usual case needs none of the system calls below.
            elif (
                entry.name.endswith((*SUFFIXES, charts.PACKAGE_SUFFIX))
                or entry.name in kustomize.NAMES
            ):
                if not os.path.exists(path):
                    yield self._unreadable_handler("is a broken symlink"), path
                elif not os.path.isfile(path):  # reading a pipe would block
                    yield self._unreadable_handler("is not a regular file"), path
                elif not path.endswith(charts.PACKAGE_SUFFIX) or charts.is_chart(
                    path, if_unreadable=True
                ):
                    yield from self._walk(path)

    def _report_symlink(self, path: str) -> None:
        """Report a symlink to a directory outside the paths that the user specified.

        Such symlinks are not followed, because they could form a loop and would let the author of
        the repository choose which other files pawl reads.
        """
        real = os.path.realpath(path)
        if not any(os.path.commonpath([real, root]) == root for root in self._roots):
            self._report_unreadable(
                path, "is a symlink to a directory and was not followed; pass it as an argument"
            )

    def standard_input(self, data: bytes) -> None:
        """Read manifests from standard input.

        Empty input is reported as an error, because a failed `helm template` produces no output.
        """
        if data.strip():
            self.data(data, "-")
        else:
            self._report_unreadable(
                "-", "standard input is empty; the command before the pipe may have failed"
            )

    def file(self, path: str) -> None:
        try:
            data = user_files.read_bytes(path, user_files.MAX_DATA_BYTES)
        except OSError as error:
            self._report_unreadable(path, f"cannot be read: {error.strerror}")
            return
        self._opened.append(path)
        if kustomize.requires_build(path, data):
            self._kustomizations.append(path)
        self.data(data, path)

    def _chart(self, path: str) -> frozenset[str] | None:
        """Render a Helm chart with its default values and read the resulting manifests.

        Returns:
            The templates that produced output, or None if the chart could not be rendered.
        """
        if charts.is_library(path):
            return None
        rendered: set[str] = set()
        documents, why = self._renderer.rendered(path)
        for source, part in documents:
            rendered.add(source)
            self.data(part, source)
        if why:
            self._report_unreadable(path, why)
            return frozenset(rendered) or None
        return frozenset(rendered)

    def _report_unreadable(self, path: str, why: str, line: int = 0) -> None:
        self.not_read.append(NotRead(path=display_path(path), line=line, why=why))

    @property
    def remote_chart_notices(self) -> tuple[str, ...]:
        """Return a message about charts that Flux, k3s or Argo CD install from these manifests.

        The objects of those charts are not in any file, so they cannot be checked here.
        """
        if not self._installers:
            return ()
        files = counted(len(self._installers), "file", "install")
        first = display_path(next(iter(self._installers)))
        return (
            f"charts that {files} ({first}): their objects exist only in the cluster; run "
            f"`{self.cluster_command}` to check them",
        )

    @property
    def kustomize_notices(self) -> tuple[str, ...]:
        """Return a message for each kustomization that includes objects that were not read."""
        read = frozenset(map(os.path.realpath, self._opened))
        return tuple(
            f"{display_path(path)}: the objects from {source} exist only in the build output; run "
            f"kustomize build {_quoted(os.path.dirname(path) or '.')} | {self.stdin_command}"
            for path in self._opened
            if os.path.basename(path) in kustomize.NAMES
            and (source := kustomize.first_unread_source(path, read))
        )

    @property
    def notes(self) -> tuple[str, ...]:
        """Return informational messages about skipped content. They do not affect the exit code."""
        out = []
        if self._kustomizations:
            names = abbreviate([display_path(path) for path in self._kustomizations], 1)
            directory = _quoted(os.path.dirname(self._kustomizations[0]) or ".")
            out.append(
                f"{names}: patches, charts and remote resources are applied only in the build "
                f"output; run kustomize build {directory} | {self.stdin_command}"
            )
        unread = {entry.path for entry in self.not_read}
        if encrypted := [p for p in map(display_path, self._partly_encrypted) if p not in unread]:
            out.append(
                f"{abbreviate(encrypted, 3)}: encrypted with SOPS; encrypted values were not "
                "checked"
            )
        empty = [path for path, is_blank in self._without_objects if is_blank]
        if idle := [p for p in map(display_path, (*self._other_files, *empty)) if p not in unread]:
            out.append(f"{abbreviate(idle, 3)}: no Kubernetes object, so nothing was checked")
        if self._excluded:
            out.append(f"{self._excluded} files and directories were skipped by --exclude")
        return tuple(out)


def display_path(path: str) -> str:
    """Return a printable path, escaping bytes that are not valid UTF-8."""
    return os.fsencode(path).decode(errors="backslashreplace")


def _quoted(path: str) -> str:
    """Quote a path for a suggested command, so that it cannot act as shell syntax or as a flag."""
    return shlex.quote(f"./{display_path(path)}" if path.startswith("-") else display_path(path))
