"""Builds fake release artifacts for tests in which the new version is broken.

pawl accepts a binary only if its Go build information matches its name. Each fake is therefore a Go
binary with the expected package path that runs a shell script.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from pawl.core.adapters.artifacts.catalog import COMPONENTS

_SOURCE = """package main

import (
	"os"
	"syscall"
)

func main() {{
	args := append([]string{{"sh", "-c", {script}}}, os.Args...)
	panic(syscall.Exec("/bin/sh", args, os.Environ()))
}}
"""


def build_fake_artifact(component: str, release: str, into: Path, when_run: str) -> None:
    """Build fake binaries for a component.

    The binaries report the version `release` and delegate flag validation to the real binary. In
    all other cases they run the shell command `when_run`.
    """
    into.mkdir(parents=True, exist_ok=True)
    real = f"/opt/pawl/{component}/$(readlink /opt/pawl/{component}/current)/{component}"
    go = shutil.which("go") or "/usr/local/go/bin/go"
    for name, package in COMPONENTS[component].packages:
        script = (
            f'case "$1" in *version) echo "{name} v{release}"; exit ;; esac\n'
            'case "$*" in *pawl-probe* | *=-1* | *--write-config-to=*) '
            f'exec {real} "$@" ;; esac\n{when_run}\n'
        )
        with TemporaryDirectory() as source:
            Path(source, "go.mod").write_text(f"module {package}\n\ngo 1.21\n")
            Path(source, "main.go").write_text(_SOURCE.format(script=json.dumps(script)))
            subprocess.run(
                [go, "build", "-buildvcs=false", "-o", str(into / name), "."],
                cwd=source,
                env={**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local"},
                check=True,
            )
