"""`pawl lint`: find removed APIs and fields in manifests, in CI or in a pre-commit hook."""

import sys
import time
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

from pawl.app.check.release_data import load_release_data
from pawl.app.check.waivers import load as load_waivers
from pawl.check.adapters.manifests.linting import Linter, find_owners
from pawl.check.lint import render, waive
from pawl.check.lint.finding import RULES, Report
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.lint.owners import parse
from pawl.cli import exit_codes
from pawl.cli.dash import MAY_BE_DASH
from pawl.cli.options import OUTPUT, WAIVERS, Corrections
from pawl.cli.tabular import document
from pawl.core import user_files
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.model.pawl_version import __version__
from pawl.core.model.waivers import NOT_READ
from pawl.core.release_data.queries import require_known_minor

Output = Literal["text", "json", "sarif", "junit", "markdown"]
FailOn = Literal["warnings", "blockers"]


def lint(
    *paths: Annotated[
        str, MAY_BE_DASH, Parameter(help="Files, directories, charts, or - for standard input.")
    ],
    kube_version: Annotated[str, Parameter(help="Target Kubernetes minor version, such as 1.37.")],
    output: Annotated[Output, OUTPUT] = "text",
    fix: Annotated[
        bool,
        Parameter(help="Rewrite manifests that only need a new apiVersion.", negative=()),
    ] = False,
    exclude: Annotated[
        tuple[str, ...],
        Parameter(
            help="Skip paths that match this glob pattern, such as 'test/*'; repeatable.",
            negative=(),
        ),
    ] = (),
    fail_on: Annotated[
        FailOn,
        Parameter(
            help="Lowest severity that causes a nonzero exit code. With 'blockers', warnings and "
            "waived blockers exit with 0."
        ),
    ] = "warnings",
    waivers: Annotated[
        Path | None, Parameter(help=f"Waivers file (default: {WAIVERS}, if it exists).")
    ] = None,
    owners: Annotated[
        Path | None, Parameter(help="CODEOWNERS file (default: the one in the repository).")
    ] = None,
    corrections: Corrections = (),
) -> int:
    """Check manifests for incompatibilities with a Kubernetes minor version.

    Exit codes: 0 no findings, 1 warnings, 2 blockers, 3 an input could not be read, 4 error.

    For example:

        pawl lint --kube-version 1.37 deploy/
        helm template my-app chart/ | pawl lint --kube-version 1.37 -
        pawl lint --kube-version 1.37 --fix deploy/
        pawl lint --kube-version 1.37 -o sarif deploy/ > pawl.sarif
    """
    if not paths or not all(paths):  # an unset shell variable expands to ""
        raise ConfigError("pawl lint", ["specify files or directories, or - for standard input"])
    release_data = load_release_data(corrections)
    target = require_known_minor(release_data, kube_version)
    by_rule = load_waivers(WAIVERS, waivers).by_rule
    rule_waivers = tuple(w for w in by_rule if w.rule in (*RULES, NOT_READ))  # not those of a scan
    codeowners = owners or find_owners(paths)
    root = codeowners.parent if codeowners else Path()
    if root.name in (".github", ".gitlab", "docs"):
        root = root.parent
    linter = Linter(
        ManifestChecker(release_data, target),
        parse(user_files.read_text(codeowners, errors="replace")) if codeowners else None,
        root=root,
        exclude=exclude,
    )
    linter.named(*paths)
    if fix:
        linter.fix()
    report = Report(
        target=target,
        release_data_as_of=release_data.as_of,
        findings=tuple(linter.findings),
        not_read=tuple(linter.not_read),
        notes=(*linter.remote_chart_notices, *linter.notes),
        files=linter.files,
        documents=linter.documents,
        objects=linter.objects,
    )
    report = waive.apply(report, rule_waivers, iso_date(time.time()))
    if output == "sarif":
        cwd = Path.cwd()
        root = next((d for d in (cwd, *cwd.parents) if (d / ".git").exists()), cwd)
        out = render.sarif(report, __version__, root=str(root), working_directory=str(cwd))
    else:
        out = document(report, "json") if output == "json" else render.FORMATS[output](report)
    sys.stdout.write(out)
    code = report.exit_code
    return exit_codes.DONE if code == exit_codes.FINDINGS and fail_on == "blockers" else code
