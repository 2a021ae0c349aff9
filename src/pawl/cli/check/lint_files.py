"""The implementation of `pawl lint`, separate from its argument parsing."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from pawl.cli import exit_codes

if TYPE_CHECKING:
    from pawl.check.lint.waive import Waiver

Output = Literal["text", "json", "sarif", "junit", "markdown"]
FailOn = Literal["warnings", "blockers"]
WAIVERS = ".pawl-waivers.yaml"


def lint_files(
    paths: Sequence[str],
    *,
    kube_version: str,
    output: Output = "text",
    fix: bool = False,
    exclude: tuple[str, ...] = (),
    fail_on: FailOn = "warnings",
    waivers: Path | None = None,
    owners: Path | None = None,
    corrections: tuple[Path, ...] = (),
) -> int:
    """Lint the manifests in `paths`, print the report and return the exit code.

    The parameters are the options of `pawl lint`.
    """
    from pawl import __version__
    from pawl.app.check.release_data import load_release_data
    from pawl.check.adapters.manifests.linting import Linter, find_owners
    from pawl.check.lint import render, waive
    from pawl.check.lint.finding import Report
    from pawl.check.lint.manifest_checker import ManifestChecker
    from pawl.check.lint.owners import parse
    from pawl.cli.tabular import document
    from pawl.core.model.dates import iso_date
    from pawl.core.model.errors import ConfigError
    from pawl.core.release_data.queries import require_known_minor

    if not paths or not all(paths):  # an unset shell variable expands to ""
        raise ConfigError("pawl lint", ["specify files or directories, or - for standard input"])
    release_data = load_release_data(corrections)
    target = require_known_minor(release_data, kube_version)
    if waivers is None and Path(WAIVERS).exists():
        waivers = Path(WAIVERS)
    rule_waivers = _load_lint_waivers(waivers) if waivers else ()
    codeowners = owners or find_owners(paths)
    root = codeowners.parent if codeowners else Path()
    if root.name in (".github", ".gitlab", "docs"):
        root = root.parent
    linter = Linter(
        ManifestChecker(release_data, target),
        parse(codeowners.read_text(errors="replace")) if codeowners else None,
        root=root,
        exclude=exclude,
    )
    linter.named(*paths)
    if fix:
        linter.fix()
    report = Report(
        target=target,
        knowledge_as_of=release_data.as_of,
        findings=tuple(linter.findings),
        not_read=tuple(linter.not_read),
        notes=(*linter.remote_chart_notices, *linter.notes),
        files=linter.files,
        documents=linter.documents,
        objects=linter.objects,
    )
    report = waive.apply(report, rule_waivers, iso_date(time.time()))
    match output:
        case "json":
            out = document(report, "json")
        case "sarif":
            cwd = Path.cwd()
            root = next((d for d in (cwd, *cwd.parents) if (d / ".git").exists()), cwd)
            out = render.sarif(report, __version__, root=str(root), working_directory=str(cwd))
        case "junit":
            out = render.junit(report)
        case "markdown":
            out = render.markdown(report)
        case _:
            out = render.text(report)
    sys.stdout.write(out)
    code = report.exit_code
    return exit_codes.DONE if code == exit_codes.FINDINGS and fail_on == "blockers" else code


def _load_lint_waivers(file: Path) -> tuple[Waiver, ...]:
    """Load the waivers for lint rules from a file, ignoring those for scan-only rules."""
    from pawl.check.lint import waive
    from pawl.check.lint.finding import RULES
    from pawl.check.scan.rules import RULES as SCAN_RULES
    from pawl.core.adapters.yaml_file import read

    waivers = waive.decode(read(file), str(file), SCAN_RULES)
    return tuple(w for w in waivers if w.rule in (*RULES, waive.NOT_READ))
