"""Detect and inspect Helm charts without running helm. The `renderer` module renders them."""

import os
import re
import zlib
from collections.abc import Iterator
from pathlib import Path
lazy import tarfile

from pawl.core import user_files

PACKAGE_SUFFIX = ".tgz"
CHART_ENTRIES = re.compile(
    r"templates|charts|crds|files|tests|ci|(?:Chart|requirements|.*values.*)\.ya?ml"
)
"""Matches the files and directories that belong to a Helm chart, including those that the
helm-unittest and chart-testing tools use."""
_CAPABILITY_CHECK = re.compile(rb"""Capabilities\.APIVersions\.Has\s+["`]([^"`]+)["`]""")
MAY_DIFFER = (
    "the chart checks which APIs the cluster serves, and offline helm reports removed APIs as "
    "available, so the chart may use a different API in a real cluster"
)
_CHART = re.compile(r"[^/]+/Chart\.yaml")
_LIBRARY = re.compile(rb"^type:\s*[\"']?library\b", re.M)


def is_chart(path: str, *, if_unreadable: bool = False) -> bool:
    """Return whether the path is a chart directory or a packaged chart.

    Args:
        if_unreadable: The result to return for an archive that cannot be read.
    """
    if os.path.isdir(path):
        return os.path.exists(os.path.join(path, "Chart.yaml"))
    if not path.endswith(PACKAGE_SUFFIX) or not os.path.isfile(path):
        return False
    try:
        with tarfile.open(path) as archive:
            return any(_CHART.fullmatch(m.name) for m in archive)
    except OSError, EOFError, tarfile.TarError, zlib.error:
        return if_unreadable


def is_library(path: str) -> bool:
    """Return whether the path is a library chart, which helm refuses to render."""
    chart_yaml = Path(path, "Chart.yaml")
    return bool(_LIBRARY.search(user_files.read_if_possible(chart_yaml)))


def checked_api_versions(path: str) -> frozenset[str]:
    """Return the API versions that a chart's templates check with `Capabilities.APIVersions.Has`.

    The versions have the form "policy/v1beta1". Subcharts are included.
    """
    found = {
        match.decode(errors="replace")
        for file in _in_templates(path)
        for match in _CAPABILITY_CHECK.findall(user_files.read_if_possible(file))
    }
    return frozenset("/".join(name.split("/")[:2]) for name in found)


def templates(path: str) -> list[str]:
    """Return the paths of the templates that produce objects, in a chart and its subcharts.

    The paths match those that the renderer reports. Packaged charts are not inspected.
    """
    if is_library(path):
        return []
    found = {f for f in _in_templates(path) if f.suffix in (".yaml", ".yml") and f.name[0] != "_"}
    return sorted(os.path.join(path, file.relative_to(path)) for file in found)


def _in_templates(path: str) -> Iterator[Path]:
    for directory in Path(path).rglob("templates"):
        yield from (file for file in directory.rglob("*") if file.is_file())
