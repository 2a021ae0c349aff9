"""Render Helm charts for the target Kubernetes version with `helm template`.

    Chart.yaml or name-1.2.3.tgz ──helm template──> documents, each with its source template

pawl does not bundle helm, and cannot check charts if helm is not installed. pawl passes the kinds
that the target version serves, because charts check for them ("networking.k8s.io/v1/Ingress") and
offline helm knows no kinds. Removed API versions cannot be disabled: helm's built-in list goes back
to extensions/v1beta1.
"""

import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import zlib
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pawl.check.adapters.manifests.charts import PACKAGE_SUFFIX, is_library
from pawl.core import user_files
from pawl.core.adapters.call_log import run_logged
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import first_mapping
from pawl.core.formats.yaml_header import split
from pawl.core.model.environment import without_sudo_password

TIMEOUT_SECONDS = 60.0
WITHOUT_GC = {"GOGC": "off", "GOMEMLIMIT": "256MiB"}
"""Disables Go garbage collection, which takes a quarter of the run time of `helm template`."""
MAX_RELEASE_NAME_LENGTH = 53
"""Helm's limit on the number of characters in a release name."""
_SOURCE = re.compile(rb"^# Source: [^/\n]+/(\S+)", re.M)
_MISSING = re.compile(r"missing in charts/ directory: (.+)")
_DEBUG_HINT = "Use --debug flag"
Rendered = tuple[list[tuple[str, bytes]], str]
"""A chart's (template path, document) pairs, and an error message if they are incomplete."""


class RenderError(Exception):
    """Helm could not render the chart. The message contains the reason."""


class HelmExecutionError(RenderError):
    """Helm failed to start, timed out or was killed."""


class Renderer:
    """Renders Helm charts in parallel, with one helm process per CPU."""

    def __init__(self, helm: str, target: str, served: Sequence[str]) -> None:
        """Create a Helm chart renderer for the Kubernetes minor version `target`, which serves the
        APIs in `served`."""
        self._helm = helm
        self._options = ["--include-crds", "--kube-version", f"{target}.0"]
        self._options += [word for name in served for word in ("--api-versions", name)]
        self._pool: ThreadPoolExecutor | None = None
        self._pending: dict[str, Future[Rendered]] = {}

    def begin(self, chart: str) -> None:
        """Start rendering a chart in the background; `rendered` returns the result."""
        if is_library(chart):
            return
        # Only Linux reports which CPUs this process may use.
        usable = getattr(os, "sched_getaffinity", lambda _: range(os.cpu_count() or 1))(0)
        self._pool = self._pool or ThreadPoolExecutor(len(usable))
        self._pending[chart] = self._pool.submit(self._render, chart)

    def rendered(self, chart: str) -> Rendered:
        """Wait for a chart to render and return its documents with their template paths."""
        output, why = self._pending.pop(chart).result()
        return [(os.path.join(chart, source), text) for source, text in output], why

    def end(self) -> None:
        """Cancel the pending renders."""
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)
            self._pool = None

    def _render(self, chart: str) -> Rendered:
        helm_binary = shutil.which(self._helm)
        if helm_binary is None:
            return [], "is a Helm chart, but helm is not installed to render it"
        try:
            return self._render_with(helm_binary, chart)
        except RenderError as error:
            return [], str(error)

    def _render_with(self, helm_binary: str, chart: str) -> Rendered:
        absent = _missing_dependencies(chart)
        if not absent:
            try:
                return self._template(helm_binary, chart, _release_name(chart)), ""
            except RenderError as error:
                if not (missing := _MISSING.search(str(error))):
                    raise
                absent = missing[1].replace(",", " ").split()
        missing_message = f"missing from charts/: {', '.join(absent)} (run helm dependency build)"
        with tempfile.TemporaryDirectory(prefix="pawl-chart-") as scratch:
            copy = _without_dependencies(chart, absent, scratch)
            try:
                output = self._template(helm_binary, copy, _release_name(chart))
            except HelmExecutionError:
                raise
            except RenderError as error:  # helm only reports a missing template, not the dependency
                raise RenderError(
                    f"helm needs the chart's dependencies, which are {missing_message}"
                ) from error
        return output, f"its dependencies were not checked because they are {missing_message}"

    def _template(self, helm_binary: str, chart: str, release: str) -> list[tuple[str, bytes]]:
        # Use an absolute path, so that a directory named `--post-renderer=sh` is not parsed as a
        # flag.
        argv = [helm_binary, "template", release, os.path.abspath(chart), *self._options]
        try:
            result = run_logged(
                argv,
                capture_output=True,
                timeout=TIMEOUT_SECONDS,
                check=False,
                stdin=subprocess.DEVNULL,
                env=WITHOUT_GC | without_sudo_password(os.environ),
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise HelmExecutionError(f"helm template failed: {error}") from error
        if result.returncode < 0:
            raise HelmExecutionError(f"helm template was terminated by signal {-result.returncode}")
        if result.returncode:
            raise RenderError(f"helm template failed: {_reason(result.stderr)}")
        output = []
        for chunk in split(result.stdout):
            found = _SOURCE.search(chunk.text)
            output.append((found[1].decode() if found else "", chunk.text))
        return output


def _missing_dependencies(chart: str) -> list[str]:
    """Return a chart's dependencies if none has been downloaded, as in a fresh checkout, else [].

    This avoids starting helm only to get an error about the missing dependencies.
    """
    chart_yaml = Path(chart, "Chart.yaml")
    has_dependencies = any(
        os.path.exists(os.path.join(chart, p)) for p in ("charts", "requirements.yaml")
    )
    if has_dependencies or not chart_yaml.is_file():
        return []
    try:
        dependencies = _load_mapping(chart_yaml).get("dependencies") or ()
        return [d["name"] for d in dependencies]
    except RenderError, TypeError, KeyError:
        return []  # let helm report the error


def _without_dependencies(chart: str, without: Sequence[str], scratch: str) -> str:
    """Create a copy of the chart that omits its missing dependencies, and return its path.

    The copy consists of symlinks to the chart's files, plus edited versions of Chart.yaml and
    requirements.yaml.
    """
    if not os.path.isdir(chart):
        chart = str(_unpack(chart, Path(scratch, "packed")))
    copy = Path(scratch, "chart")
    copy.mkdir()
    for part in Path(chart).resolve().iterdir():
        if part.name in ("Chart.yaml", "requirements.yaml"):
            metadata = _load_mapping(part)
            metadata["dependencies"] = [
                d for d in metadata.get("dependencies") or () if d.get("name") not in without
            ]
            (copy / part.name).write_text(json.dumps(metadata))
        elif part.name not in ("Chart.lock", "requirements.lock"):
            (copy / part.name).symlink_to(part)
    return str(copy)


def _unpack(package: str, directory: Path) -> Path:
    """Extract the regular files of a packaged chart, and return the chart's directory."""
    try:
        with tarfile.open(package) as archive:
            archive.extractall(directory, filter(tarfile.TarInfo.isreg, archive), filter="data")
    except (OSError, EOFError, tarfile.TarError, zlib.error) as error:
        raise RenderError(f"the package cannot be unpacked: {error}") from error
    if not (metadata := next(directory.glob("*/Chart.yaml"), None)):
        raise RenderError("the package has no Chart.yaml")
    return metadata.parent


def _load_mapping(file: Path) -> dict[str, Any]:
    try:
        return first_mapping(user_files.read_bytes(file))
    except OSError as error:
        raise RenderError(f"{file.name} cannot be read: {error.strerror}") from error
    except Unparsable as error:
        raise RenderError(f"{file.name} is not valid YAML: {error}") from error


def _release_name(chart: str) -> str:
    """Derive a Helm release name from the chart's name.

    Most objects are named after the release, so objects from different charts would collide if all
    charts used the same release name.
    """
    name = os.path.basename(os.path.abspath(chart)).removesuffix(PACKAGE_SUFFIX).lower()
    return re.sub(r"[^a-z0-9]+", "-", name)[:MAX_RELEASE_NAME_LENGTH].strip("-") or "chart"


def _reason(stderr: bytes) -> str:
    """Extract the error message from helm's standard error: the text after "Error:", which may span
    several lines and follow warnings."""
    text = stderr.decode(errors="replace")
    _, error, after = text.rpartition("Error: ")
    lines = (after if error else text).splitlines()
    details = [line.strip() for line in lines if line.strip() and _DEBUG_HINT not in line]
    return " ".join(details) or "no error message"
