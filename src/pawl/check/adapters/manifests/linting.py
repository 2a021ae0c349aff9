"""Run the lint rules on manifests from any source, and optionally fix the files."""

import os
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.check.adapters.manifests import charts, kustomize
from pawl.check.adapters.manifests.files import SKIPPED, display_path
from pawl.check.adapters.manifests.streams import ManifestReader, documents_in
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.lint.owners import Owners
from pawl.core import user_files
from pawl.core.formats.yaml_header import Lines, Peek, peek, split
from pawl.core.formats.yaml_node import Node, from_python
from pawl.core.model.commands import command
from pawl.core.model.findings import Severity
lazy from pawl.check.adapters.manifests.fixes import ManifestFixer

_UNRENDERED_NOTE = "found in a template that was not rendered, so it may not appear in the output"
_DISABLED_TEMPLATE_NOTE = (
    "the chart's default values disable this template; lint the output for your own values "
    "(helm template -f values.yaml … | pawl lint … -)"
)


class Linter(ManifestReader):
    """Collects findings over any number of inputs."""

    def __init__(
        self,
        checker: ManifestChecker,
        owners: Owners | None = None,
        *,
        root: Path = Path(),
        exclude: Sequence[str] = (),
        helm: str = "helm",
    ) -> None:
        """Create a linter.

        Args:
            root: The directory that the CODEOWNERS patterns in `owners` are relative to.
            exclude: Patterns of paths to skip.
        """
        super().__init__(checker.versions, exclude=exclude, helm=helm)
        target = checker.versions.target
        self.stdin_command = command(t"pawl lint --kube-version {target} -")
        self.cluster_command = command(t"pawl check scan --to {target}")
        self._checker = checker
        self._owners, self._root = owners or Owners(), root.resolve()
        self.findings: list[LintFinding] = []
        self._read: dict[str, str] = {}
        self._file = ""

    def fix(self) -> None:
        """Apply the automatic fixes to the manifest files that were linted. For each finding that
        cannot be fixed, record the reason."""
        self.findings = ManifestFixer(
            self._read, self._roots, SKIPPED, self._versions_differ
        ).fixed(self.findings)

    def _versions_differ(self, f: LintFinding) -> bool:
        pair = f"{f.api_version}/{f.kind}", f.replacement
        return bool(self._checker.release_data.conversions.get(pair))

    def file(self, path: str) -> None:
        before, self._file = len(self.findings), path
        super().file(path)
        self._file = ""
        if len(self.findings) > before:
            self._read[display_path(path)] = path

    def _should_parse(self, api_version: str, kind: str, text: bytes) -> bool:
        return self._checker.needs_parsing(api_version, kind, text)

    def _handle_object(self, node: Node, path: str) -> None:
        """Lint one object. Missing fields are not reported for a kustomize patch."""
        part = bool(self._file) and kustomize.is_patch(self._file)
        self.findings += self._lint_object(node, path, part=part)

    def _lint_object(self, node: Node, path: str, *, part: bool) -> list[LintFinding]:
        owner = self._owners.of(os.path.relpath(os.path.realpath(path), self._root))
        return [*self._checker.check(node, display_path(path), owner, part=part, read=documents_in)]

    def _handle_template(
        self, seen: Peek, path: str, line: int, note: str = _UNRENDERED_NOTE
    ) -> None:
        """Check the literal apiVersion in an unrendered template.

        Templates that use `.Capabilities` are skipped, because they may choose the API version at
        install time.
        """
        if seen.api_version and b".Capabilities" not in seen.chunk.data:
            node = from_python({"apiVersion": seen.api_version, "kind": seen.kind}, line)
            severity = Severity.BLOCKER if note is _UNRENDERED_NOTE else Severity.WARNING
            self.findings += [
                replace(f, severity=severity, fixable=False, note=note)
                for f in self._lint_object(node, path, part=True)
                if f.severity is Severity.BLOCKER
            ]

    def _chart(self, path: str) -> frozenset[str] | None:
        """Lint the rendered output of a Helm chart. Line numbers refer to the rendered output."""
        before = len(self.findings)
        rendered = super()._chart(path)
        found = self.findings[before:]
        removed = any(f.code == "api-removed" for f in found)
        checked_apis = charts.checked_api_versions(path) if removed else frozenset()
        name = os.path.basename(os.path.normpath(path))
        self.findings[before:] = [
            replace(
                f,
                fixable=False,
                note="; ".join(
                    [f.note or f"in chart {name}"]
                    + [charts.MAY_DIFFER]
                    * (f.code == "api-removed" and f.api_version in checked_apis)
                ),
            )
            for f in found
        ]
        for template in charts.templates(path):
            if rendered is None or template not in rendered:
                try:
                    data = user_files.read_bytes(template, user_files.MAX_DATA_BYTES)
                except OSError as error:
                    self._report_unreadable(template, f"cannot be read: {error.strerror}")
                    continue
                lines = Lines(data)
                for chunk in split(data):
                    seen = peek(chunk)
                    note = _UNRENDERED_NOTE if rendered is None else _DISABLED_TEMPLATE_NOTE
                    self._handle_template(seen, template, lines.at(seen.at), note)
        return rendered


def find_owners(paths: Sequence[str]) -> Path | None:
    """Return the first CODEOWNERS file found in or above `paths`, within their repositories."""
    for path in paths:
        start = Path(path if path != "-" else ".").resolve()
        for directory in (start, *start.parents):
            for name in (
                "CODEOWNERS",
                ".github/CODEOWNERS",
                "docs/CODEOWNERS",
                ".gitlab/CODEOWNERS",
            ):
                if (directory / name).is_file():
                    return directory / name
            if (directory / ".git").exists():
                break
    return None
