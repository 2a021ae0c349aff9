"""Compares lint findings with upstream's result for whether an API conversion changes an object."""

import json
from collections.abc import Iterable, Iterator
from typing import Any

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core.release_data.queries import replacement
from pawl.core.release_data.store import default_release_data
from support.paths import FIXTURES

CORPUS = FIXTURES / "conversions.jsonl"
MINORS = [str(row["minor"]) for row in default_release_data().sources[1:]]
CHECKERS = {minor: ManifestChecker(default_release_data(), minor) for minor in MINORS}


def lint_conversion(old: str, to: str, body: dict[str, Any]) -> LintFinding | None:
    """Lint an object at a minor version where `to` is its best replacement API; return the
    finding."""
    group, version, kind = old.split("/")
    row = default_release_data().by_api[f"{group}/{version}" if group else version, kind]
    for minor in reversed(MINORS):
        best = replacement(row, minor)
        if best and best.api == to:
            linter = Linter(CHECKERS[minor])
            manifest = {"apiVersion": row.api_version, "kind": kind, **body}
            linter.data(json.dumps(manifest).encode(), "x")
            return next((f for f in linter.findings if f.code.startswith("api-")), None)
    return None


def verdicts(rows: Iterable[dict[str, Any]]) -> Iterator[tuple[str, str, bool, LintFinding]]:
    """Yield (old API, replacement apiVersion, whether the object is unchanged, lint finding)."""
    for row in rows:
        to = row["to"].rpartition("/")[0].strip("/")
        if finding := lint_conversion(row["from"], to, row["object"]):
            yield row["from"], to, row["same"], finding
