"""Find how an object's meaning changes if only its apiVersion is changed.

`conversions/` is a small Go program that calls the same defaulting and conversion functions as the
API server. It is compiled against the modules of one minor version, which takes several minutes the
first time and about a second with a warm Go build cache.
"""

import functools
import hashlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from lab.sources.gomodule import KUBERNETES_MODULE, throwaway_go_mod
from pawl.core.model.version import Version

from . import extract, sources
from .result_cache import cached

HERE = Path(__file__).resolve().parent / "conversions"
FILE = extract.EXTRACTS / "conversions.json"
CORPUS = Path(__file__).resolve().parents[2] / "tests/fixtures/conversions.jsonl"
OBJECTS = 6
"""The number of random objects per API pair and outcome in the `pawl lint --fix` test corpus."""

DERIVED_VALUE = "<other fields>"
"""The converter's placeholder for a value that is derived from other fields (`tree.go`)."""

Row = dict[str, Any]


@functools.cache
def source(minor: int) -> dict[str, str]:
    """Return the Go source files for a minor version by name, with all module versions pinned."""
    upstream = sources.module(KUBERNETES_MODULE, sources.tag(minor))
    groups = sorted(path.parent.name for path in upstream.glob("pkg/apis/*/install"))
    imports = "".join(f'import _ "{KUBERNETES_MODULE}/pkg/apis/{g}/install"\n' for g in groups)
    files = {path.name: path.read_text() for path in sorted(HERE.glob("*.go"))}
    files["install.go"] = f"package main\n\n{imports}"
    files["go.mod"] = throwaway_go_mod(
        "kubernetes",
        Version.parse(sources.tag(minor)),
        {KUBERNETES_MODULE: (upstream / "go.mod").read_text()},
    )
    return files


@functools.cache
def build_converter(minor: int) -> Path:
    """Compile the converter for a minor version. The binary's name contains its source hash."""
    files = source(minor)
    digest = hashlib.sha256(json.dumps(files).encode()).hexdigest()[:16]
    binary = Path(tempfile.gettempdir()) / f"pawl-conversions-{os.getuid()}-{digest}"
    if not binary.exists():
        with tempfile.TemporaryDirectory() as scratch:
            for name, text in files.items():
                Path(scratch, name).write_text(text)
            subprocess.run(
                ["go", "build", "-mod=mod", "-o", str(binary), "."],
                cwd=scratch,
                check=True,
                env=dict(os.environ, GOFLAGS="", GOWORK="off", CGO_ENABLED="0"),
            )
    return binary


def query(minor: int, *args: str) -> Iterator[Row]:
    """Run the converter and yield its output rows.

    `args` are the mode, followed by "OLD=NEW" pairs of group/version/Kind.
    """

    def run_converter() -> str:
        api = sources.module("k8s.io/api", sources.tag(minor).replace("v1.", "v0.", 1))
        argv = [str(build_converter(minor)), str(api), *args]
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout

    yield from (
        json.loads(line) for line in cached([source(minor), args], run_converter).splitlines()
    )


def pairs(apis: Iterable[Row]) -> list[str]:
    """Pair each API with every API that is its preferred replacement in some minor version."""
    found = set()
    for row in apis:
        old = f"{row['group']}/{row['version']}/{row['kind']}"
        first = max(sources.FIRST_MINOR + 1, int(row["introduced"][2:] or 0))
        for minor in range(first, sources.LAST_MINOR + 1):
            best = next((c for c in row["candidates"] if _served(c, minor)), None)
            if best and " " not in best["api"] and row["what"] != "subresource":
                group, _, version = best["api"].rpartition("/")
                found.add(f"{old}={group}/{version}/{row['kind']}")
    return sorted(found)


def _served(candidate: Row, minor: int) -> bool:
    until = candidate["until"] or "1.9999"
    return int(candidate["from"][2:]) <= minor < int(until[2:])


def differences(minor: int, api_pairs: list[str]) -> dict[str, Row]:
    """Return, for each API pair, the minor version tested and the fields that differ.

    None marks a difference with an unknown cause. Pairs that the minor version lacks are omitted.
    """
    return {
        f"{row['from']}={row['to']}": {"minor": minor, "differences": row["differences"]}
        for row in query(minor, "differences", *api_pairs)
    }


def schemes(known: dict[str, Row]) -> list[int]:
    """Return the minor versions with which the API pairs were compared, oldest first."""
    return sorted({row["minor"] for row in known.values()})


def derive(apis: Iterable[Row]) -> dict[str, Row]:
    """Compare every API pair, using the newest minor version that contains both API versions."""
    api_pairs, found = pairs(apis), {}
    # Older minor versions are needed for the APIs that the newest one has dropped from its scheme.
    for minor in sorted({*schemes(load()), sources.LAST_MINOR}, reverse=True):
        found |= differences(minor, [pair for pair in api_pairs if pair not in found])
    return dict(sorted(found.items()))


def objects(known: dict[str, Row], count: int) -> Iterator[Row]:
    """Generate random objects for each API pair, with their upstream conversions (`objects.go`)."""
    for minor in schemes(known):
        api_pairs = [pair for pair, row in known.items() if row["minor"] == minor]
        yield from query(minor, "objects", str(count), *api_pairs)


def corpus(known: dict[str, Row]) -> bytes:
    """Return the conversion test corpus, with one object per line."""
    return "".join(f"{json.dumps(o)}\n" for o in objects(known, OBJECTS)).encode()


def load() -> dict[str, Row]:
    found: dict[str, Row] = json.loads(FILE.read_bytes())
    return found
