"""Regenerate the release data with one command."""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time

from pawl.core.model.version import Version

from . import sources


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
        "--modules-only",
        action="store_true",
        help="do not download checksum files from dl.k8s.io and GitHub",
    )
    options = parser.parse_args(argv)

    stages = [
        "releases",
        "notes",
        "checksums",
        *(() if options.modules_only else ("upstream",)),
        "build",
    ]
    if release := options.minor:
        if release.minor_line.major != 1 or release.minor - sources.LAST_MINOR not in (0, 1):
            parser.error(f"add one minor at a time; the next one is 1.{sources.LAST_MINOR + 1}")
        sources.PINS.write_text(json.dumps({"kubernetes": f"v{release}"}, indent=1) + "\n")
        minor = release.minor_line
        stages[:0] = (f"{name} {minor}" for name in ("extract", "schemas", "scheme", "field-gates"))
    for stage in stages:
        # Each stage is a new process, because the modules read the pins when they are imported.
        started = time.monotonic()
        result = subprocess.run([sys.executable, "-m", "tools.release_data", *stage.split()])
        print(f"== {stage}: {time.monotonic() - started:.0f} s", flush=True)
        if result.returncode:
            return result.returncode
    return 0
