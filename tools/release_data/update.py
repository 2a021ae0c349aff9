"""Regenerate the release data with one command."""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from pawl.core.model.version import Version

from . import conversions, extract, kubeadm, sources, tables


def main(argv: list[str]) -> int:
    """Run every stage that the update needs, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tools.release_data update")
    parser.add_argument(
        "--minor",
        type=Version.parse,
        metavar="RELEASE",
        help="also derive the tables of a new Kubernetes minor from this release, such as 1.38.0",
    )
    parser.add_argument(
        "--skip",
        nargs="+",
        default=(),
        choices=("checksums", "upstream", "crosscheck", "conversions"),
        help="omit stages: upstream needs dl.k8s.io and GitHub, and conversions a long Go build",
    )
    options = parser.parse_args(argv)

    stages = ["releases", "notes", "kubeadm", "checksums", "upstream"]
    tag = sources.NEWEST_TAG
    if release := options.minor:
        if release.minor_line.major != 1 or release.minor - sources.LAST_MINOR not in (0, 1):
            parser.error(f"add one minor at a time; the next one is 1.{sources.LAST_MINOR + 1}")
        if release.patch:
            parser.error("use the first release of the minor version, or a release candidate")
        tag, minor = f"v{release}", release.minor_line
        stages[:0] = (f"{name} {minor}" for name in ("extract", "schemas", "scheme", "field-gates"))
        stages += ("crosscheck", "conversions")
    outputs = (sources.PINS, kubeadm.FILE, conversions.CORPUS, extract.EXTRACTS, tables.DATA)
    with restored_on_error(outputs):
        sources.PINS.write_text(json.dumps({"kubernetes": tag}, indent=1) + "\n")
        for stage in stages:
            if stage not in options.skip and not _run_stage(stage):
                sys.exit(f"The stage `{stage}` failed. The release data is unchanged.")
    # The extracts are kept from here on, because `build` can require new curated rows.
    if not _run_stage("build"):
        sys.exit("Fix the error. Then run `python -m tools.release_data build` and `make pages`.")
    return subprocess.run([sys.executable, Path(__file__).parents[1] / "pages"]).returncode


def _run_stage(stage: str) -> bool:
    """Run a stage in a new process, because the modules read the pins when they are imported."""
    started = time.monotonic()
    result = subprocess.run([sys.executable, "-m", "tools.release_data", *stage.split()])
    print(f"== {stage}: {time.monotonic() - started:.0f} s", flush=True)
    return result.returncode == 0


@contextmanager
def restored_on_error(paths: Sequence[Path]) -> Iterator[None]:
    """Restore files, and the JSON files in directories, if the block fails or is interrupted."""

    def files() -> set[Path]:
        return {file for p in paths for file in (p.glob("*.json") if p.is_dir() else [p])}

    saved = {file: file.read_bytes() for file in files()}
    try:
        yield
    except BaseException:
        for file in files() - saved.keys():
            file.unlink()
        for file, content in saved.items():
            file.write_bytes(content)
        raise
