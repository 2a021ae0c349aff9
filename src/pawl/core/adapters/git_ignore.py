"""Keep pawl's keys, journals and snapshots out of Git, because they are stored next to pawl.yaml.

A directory that contains only pawl's files ignores itself. If it also contains other files, such as
pawl.yaml, its .gitignore names pawl's files instead, so that Git still sees the others.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath

from pawl.core import user_files
from pawl.core.adapters.files import write_atomic
from pawl.core.model.settings.config import Config

HEADER = b"# Written by pawl. These files can contain the cluster's secrets."
CREDENTIALS_DIRECTORY = "pki"
CREDENTIALS = ("/etcd-ca.crt", "/etcd-client.crt", "/etcd-client.key", "/kubeconfig")
SNAPSHOTS = ("/*-*-[0-9]*.db", "/.*-*.partial", "/.restore-*/")
STATE_FILES = (
    "/journal.db*",
    "/lock",
    "/launched",  # from pawl 0.5
    "/launched.log",
    "/add-on.log",
    "/hook.*.lock",
    "/etcd-restore.json",
    "/simulator.msgpack",
    "/own-plans/",
    "/logs/[0-9]*.log*",
    "/logs/prepare.log*",
    "/output/*.log",
    "/probes/probe-*.ndjson",
    "/probes/prober.*",
    "/probes/cluster.json",
    "/probes/load",
    "/terraform/apply.log",
    "/terraform/output/*.log",
    "/terraform/pawl-plan-*",
    "/groups/*/*.log",
    "/groups/*/output/*.log",
    "/groups/*/observation-*.json",
    "/groups/*/pawl-plan-*",
)
"""The files of a state directory. A repository can have its own `terraform` or `logs` directory."""


def create_ignored(directory: Path, patterns: Sequence[str]) -> Path:
    """Create a private directory unless it exists, hide pawl's files from Git, and return it.

    Errors are ignored, because the caller's own write then fails with a more specific message.
    """
    with suppress(OSError):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        _ignore(directory, patterns)
    return directory


def ignore_existing(config: Config, path: Path) -> None:
    """Hide the files that an earlier release has left for the pawl.yaml at `path`."""
    # A renamed cluster, or another configuration in this directory, has its own state directory.
    states = [Path(config.state), *path.parent.glob(".pawl/*/")]
    directories: list[tuple[Path, Sequence[str]]] = [(state, STATE_FILES) for state in states]
    directories.append((path.parent / CREDENTIALS_DIRECTORY, CREDENTIALS))
    if config.backup.directory:
        directories.append((Path(config.backup.directory), SNAPSHOTS))
    for directory, patterns in directories:
        with suppress(OSError):
            if any(any(directory.glob(p.strip("/"))) for p in patterns):
                _ignore(directory, patterns)


def _ignore(directory: Path, patterns: Sequence[str]) -> None:
    file = directory / ".gitignore"
    if file.exists():
        content = user_files.read_bytes(file)
        lines = os.fsdecode(content).splitlines()
        if "*" not in lines and (missing := [p for p in patterns if p not in lines]):
            write_atomic(file, content + b"\n" + _block(missing), file.stat().st_mode & 0o777)
    elif _has_other_files(directory, patterns):
        write_atomic(file, _block(patterns), 0o644)
    else:
        write_atomic(file, _block(["*"]))


def _block(patterns: Sequence[str]) -> bytes:
    return b"\n".join([HEADER, *map(str.encode, patterns), b""])


def _has_other_files(directory: Path, patterns: Sequence[str]) -> bool:
    for parent, _, names in os.walk(directory):
        for name in names:
            file = PurePosixPath("/", Path(parent, name).relative_to(directory))
            if not any(path.match(p) for path in (file, *file.parents) for p in patterns):
                return True
    return False
