"""`pawl lint`: find removed APIs and fields in manifests, in CI or in a pre-commit hook."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from pawl.cli.check.lint_files import WAIVERS, FailOn, Output, lint_files
from pawl.cli.dash import MAY_BE_DASH
from pawl.cli.options import OUTPUT, Corrections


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
    return lint_files(
        paths,
        kube_version=kube_version,
        output=output,
        fix=fix,
        exclude=exclude,
        fail_on=fail_on,
        waivers=waivers,
        owners=owners,
        corrections=corrections,
    )
