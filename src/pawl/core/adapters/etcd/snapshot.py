"""Writes an etcd snapshot stream to disk and verifies that it is complete."""

import contextlib
import hashlib
import itertools
import os
from collections.abc import Iterator
from pathlib import Path

from pawl.core.adapters.git_ignore import SNAPSHOTS, create_ignored
from pawl.core.model.errors import Refused, StepFailed, Unreachable
from pawl.core.ports.etcd import Snapshot

DIGEST_BYTES = hashlib.sha256().digest_size


class SnapshotWriter:
    """Writes one etcd snapshot to `directory`, with a file name that starts with `prefix`.

    The file is created with mode 0600, because a snapshot contains every Secret of the cluster. It
    gets its final name only after it is verified and synced to disk, and never replaces an existing
    file. etcd ends the stream with the SHA-256 of the preceding data.

    Raises:
        StepFailed: The snapshot cannot be stored locally, for example because the disk is full.
    """

    def __init__(self, directory: Path, prefix: str) -> None:
        self._directory = directory
        self._prefix = prefix
        # The name is fixed per member, so a partial file from a killed process is overwritten.
        self._partial = directory / f".{prefix}.partial"
        with self._disk_errors():
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            create_ignored(directory, SNAPSHOTS)
            self._file = os.open(self._partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        self._open = True
        self._hash = hashlib.sha256()
        """The hash of all data except `_tail`, which may be etcd's checksum."""
        self._tail = b""
        self._size = 0

    @contextlib.contextmanager
    def _disk_errors(self) -> Iterator[None]:
        """Convert local disk errors that occur while saving an etcd snapshot to `StepFailed`."""
        try:
            yield
        except OSError as error:
            raise StepFailed(
                f"the snapshot cannot be written to {self._directory} on this machine: "
                f"{error.strerror or error}. Free disk space or fix the directory (or change "
                "backup.directory), then run `pawl run`."
            ) from error

    def write(self, chunk: bytes) -> None:
        view = memoryview(chunk)
        with self._disk_errors():
            while view:
                view = view[os.write(self._file, view) :]
        self._size += len(chunk)
        held = self._tail + chunk
        self._hash.update(held[:-DIGEST_BYTES])
        self._tail = held[-DIGEST_BYTES:]

    def finish(self, host: str, revision: int) -> Snapshot:
        """Verify the etcd snapshot's checksum, sync the file to disk and give it its final name.

        Raises:
            Unreachable: The snapshot is incomplete or corrupt.
        """
        if self._size <= DIGEST_BYTES or self._hash.digest() != self._tail:
            raise Unreachable(
                f"the snapshot from {host} is incomplete: its SHA-256 checksum does not match"
            )
        with self._disk_errors():
            os.fsync(self._file)
            path = self._reserve_path(revision)
            try:
                self._partial.replace(path)
                _sync_directory(self._directory)
            except OSError:
                path.unlink(missing_ok=True)
                raise
        self._hash.update(self._tail)
        return Snapshot(
            path=path, sha256=self._hash.hexdigest(), size=self._size, revision=revision
        )

    def _reserve_path(self, revision: int) -> Path:
        """Create an empty file with an unused name for an etcd snapshot, and return its path."""
        for number in itertools.count(1):
            suffix = f"-{number}" if number > 1 else ""
            path = self._directory / f"{self._prefix}-{revision}{suffix}.db"
            with contextlib.suppress(FileExistsError):
                os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
                return path
        raise AssertionError("unreachable")

    def close(self) -> None:
        """Close the etcd snapshot file, and delete it if the snapshot was not finished."""
        if self._open:
            os.close(self._file)
            self._open = False
            self._partial.unlink(missing_ok=True)


def verified_checksum(file: Path) -> str:
    """Return the file's SHA-256, after checking the digest that etcd appends to a snapshot.

    Raises:
        Refused: The snapshot is truncated or corrupt.
    """
    digest = hashlib.sha256()
    remaining = file.stat().st_size - digest.digest_size
    with file.open("rb") as stream:
        while remaining > 0 and (chunk := stream.read(min(remaining, 1 << 20))):
            digest.update(chunk)
            remaining -= len(chunk)
        trailer = stream.read()
    if trailer != digest.digest():
        raise Refused(
            [
                f"{file} is not a complete etcd snapshot: its checksum does not match. Use a file "
                "from `pawl etcd snapshot` or `etcdctl snapshot save`."
            ]
        )
    digest.update(trailer)
    return digest.hexdigest()


def exists_with_size(path: Path, size: int) -> bool:
    """Return whether the file exists and has the given size in bytes."""
    return path.is_file() and path.stat().st_size == size


def discard(path: Path, sha256: str) -> None:
    """Delete an etcd snapshot file only if it has the expected SHA-256. A file with any other
    content was not written by pawl."""
    with contextlib.suppress(FileNotFoundError):
        with path.open("rb") as file:
            found = hashlib.file_digest(file, "sha256").hexdigest()
        if found == sha256:
            path.unlink()


def _sync_directory(directory: Path) -> None:
    """Sync a directory and its parent, so that a power failure cannot lose a new file's name."""
    for each in (directory, directory.parent):
        descriptor = os.open(each, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
