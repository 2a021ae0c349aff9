"""Renders Helm charts by `helm template`, for the target.

    Chart.yaml or name-1.2.3.tgz ──helm template──> documents, each with the template it comes from

helm is a program of the user's, not a part of pawl: without it a chart is not read. It is told
which kinds the target serves, because charts ask ("networking.k8s.io/v1/Ingress"), and helm alone
knows no kind. It cannot be told which versions are gone: its own list of them goes back to
extensions/v1beta1.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pawl.adapters.call_log import run_logged
from pawl.compat.adapters.manifests.chart_cache import ChartCache, Rendered, key_of
from pawl.compat.adapters.manifests.charts import PACKED, is_library
from pawl.compat.adapters.manifests.trees import Unparsable
from pawl.compat.adapters.manifests.values import documents
from pawl.compat.lint.peek import split

SECONDS = 60.0
WITHOUT_GC = {"GOGC": "off", "GOMEMLIMIT": "256MiB"}
"""A quarter of helm's time is Go's garbage collector, which so short a process does not need."""
LONGEST = 53
"""Letters of a release's name, by Helm's own rule."""
_SOURCE = re.compile(rb"^# Source: [^/\n]+/(\S+)", re.M)
_MISSING = re.compile(r"missing in charts/ directory: (.+)")
_SAYS_NOTHING = "Use --debug flag"


class Unrendered(Exception):
    """helm has made nothing of the chart; the sentence says why."""


class NotRun(Unrendered):
    """helm could not be asked: the next time it may."""


class Renderer:
    """Renders charts: as many at once as there are processors, for each takes a process of helm.

    What it made of a chart before is not made again."""

    def __init__(self, helm: str, target: str, served: Sequence[str]) -> None:
        """`target` is a minor; `served` names what it serves."""
        self._helm, self._cache = helm, ChartCache()
        self._options = ["--include-crds", "--kube-version", f"{target}.0"]
        self._options += [word for name in served for word in ("--api-versions", name)]
        self._pool: ThreadPoolExecutor | None = None
        self._begun: dict[str, Future[Rendered]] = {}

    def begin(self, chart: str) -> None:
        """Begin to render a chart that will be asked for."""
        if is_library(chart):
            return
        # What this process may use is told by Linux alone.
        usable = getattr(os, "sched_getaffinity", lambda _: range(os.cpu_count() or 1))(0)
        self._pool = self._pool or ThreadPoolExecutor(len(usable))
        self._begun[chart] = self._pool.submit(self._render, chart)

    def rendered(self, chart: str) -> Rendered:
        """Return what helm makes of a chart, with the path of each template."""
        made, why = self._begun.pop(chart).result()
        return [(os.path.join(chart, source), text) for source, text in made], why

    def end(self) -> None:
        """End what nobody will ask for."""
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)
            self._pool = None
            self._cache.clean()

    def _render(self, chart: str) -> Rendered:
        program = shutil.which(self._helm)
        if program is None:
            return [], "is a Helm chart, and helm is not installed to render it"
        key = key_of(chart, program, (_release(chart), *self._options))
        if kept := self._cache.get(key):
            return kept
        try:
            made = self._made(program, chart)
        except NotRun as why:
            return [], str(why)
        except Unrendered as why:
            made = [], str(why)
        self._cache.put(key, made)
        return made

    def _made(self, program: str, chart: str) -> Rendered:
        absent = _absent(chart)
        if not absent:
            try:
                return self._template(program, chart, _release(chart)), ""
            except Unrendered as why:
                if not (missing := _MISSING.search(str(why))):
                    raise
                absent = missing[1].replace(",", " ").split()
        lacks = f"not in charts/: {', '.join(absent)} (helm dependency build fetches them)"
        with tempfile.TemporaryDirectory(prefix="pawl-chart-") as scratch:
            try:
                made = self._template(program, _alone(chart, absent, scratch), _release(chart))
            except NotRun:
                raise
            except Unrendered as why:  # in words about a template that the dependency would have
                raise Unrendered(f"helm needs its dependencies, which are {lacks}") from why
        return made, f"its dependencies were not looked at, for they are {lacks}"

    def _template(self, program: str, chart: str, release: str) -> list[tuple[str, bytes]]:
        # As an absolute path: whoever names a directory `--post-renderer=sh` gives helm no order.
        argv = [program, "template", release, os.path.abspath(chart), *self._options]
        try:
            done = run_logged(
                argv,
                capture_output=True,
                timeout=SECONDS,
                check=False,
                stdin=subprocess.DEVNULL,
                env=WITHOUT_GC | os.environ,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise NotRun(f"helm template failed: {error}") from error
        if done.returncode < 0:
            raise NotRun(f"helm template was ended by signal {-done.returncode}")
        if done.returncode:
            raise Unrendered(f"helm template failed: {_reason(done.stderr)}")
        made = []
        for chunk in split(done.stdout):
            found = _SOURCE.search(chunk.text)
            made.append((found[1].decode() if found else "", chunk.text))
        return made


def _absent(chart: str) -> list[str]:
    """Return the dependencies of a chart that has none of them, as a fresh checkout has: helm would
    be started only to say so. [] for any other chart."""
    about = Path(chart, "Chart.yaml")
    held = any(os.path.exists(os.path.join(chart, p)) for p in ("charts", "requirements.yaml"))
    if held or not about.is_file():
        return []
    try:
        named = _named(about).get("dependencies") or ()
        return [d["name"] for d in named]
    except (Unrendered, TypeError, KeyError):
        return []  # helm says what is wrong


def _alone(chart: str, without: Sequence[str], scratch: str) -> str:
    """Return a directory with the same chart, without its missing dependencies.

    It holds links to the chart's parts, and new copies of the two files that name dependencies.
    """
    if not os.path.isdir(chart):
        with tarfile.open(chart) as packed:
            packed.extractall(f"{scratch}/packed", filter="data")
        chart = next(str(about.parent) for about in Path(scratch, "packed").glob("*/Chart.yaml"))
    alone = Path(scratch, "chart")
    alone.mkdir()
    for part in Path(chart).resolve().iterdir():
        if part.name in ("Chart.yaml", "requirements.yaml"):
            about = _named(part)
            about["dependencies"] = [
                d for d in about.get("dependencies") or () if d.get("name") not in without
            ]
            (alone / part.name).write_text(json.dumps(about))
        elif part.name not in ("Chart.lock", "requirements.lock"):
            (alone / part.name).symlink_to(part)
    return str(alone)


def _named(file: Path) -> dict[str, Any]:
    try:
        found = next((value for _, value in documents(file.read_bytes())), None)
    except Unparsable as error:
        raise Unrendered(f"{file.name} is not YAML: {error}") from error
    return found if isinstance(found, dict) else {}


def _release(chart: str) -> str:
    """Return a release's name, after the chart: most objects are called by it, and those of several
    charts in one tree would be taken for one."""
    name = os.path.basename(os.path.abspath(chart)).removesuffix(PACKED).lower()
    return re.sub(r"[^a-z0-9]+", "-", name)[:LONGEST].strip("-") or "chart"


def _reason(said: bytes) -> str:
    """Return the text after "Error:", which may span several lines and follow warnings."""
    text = said.decode(errors="replace")
    _, error, after = text.rpartition("Error: ")
    lines = (after if error else text).splitlines()
    told = [line.strip() for line in lines if line.strip() and _SAYS_NOTHING not in line]
    return " ".join(told) or "no reason"
