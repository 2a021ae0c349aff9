"""Detect custom resources in API versions that newer releases of their add-on do not serve.

These findings are warnings, because a manifest does not show which add-on release is installed.
They do not depend on the Kubernetes version.
"""

from collections.abc import Iterator

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.core.model.findings import Severity
from pawl.core.release_data.store import ReleaseData


class Addons:
    def __init__(self, release_data: ReleaseData) -> None:
        self._rows = {(row.api, kind): row for row in release_data.addons for kind in row.kinds}

    @property
    def gone(self) -> frozenset[str]:
        return frozenset(api for api, _ in self._rows)

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        del text
        return (api_version, kind) in self._rows

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        if row := self._rows.get((info.api_version, info.kind)):
            yield info.finding(
                "addon-api-removed",
                Severity.WARNING,
                f"{row.addon} {row.release} and later do not serve {row.api} {info.kind}; use "
                f"{row.to}, and compare the fields manually",
                replacement=row.to,
                change="fields",
            )
