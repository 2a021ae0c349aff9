"""File utilities: checksums, atomic writes and locks.

To avoid partial files, pawl writes a temporary file in the same directory, syncs it and renames it.
These operations block, so async callers run them in a thread.
"""

import contextlib
import fcntl
import hashlib
import os
import secrets
import shutil
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path

import anyio

from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback

_CHUNK = 1 << 20


def cache_home(environment: Mapping[str, str] = os.environ) -> Path:
    """Return pawl's cache directory, outside of any checkout."""
    if own := environment.get("PAWL_CACHE"):
        return Path(own)
    base = environment.get("XDG_CACHE_HOME")
    return (Path(base) if base else Path.home() / ".cache") / "pawl"


def sha256_of(path: Path) -> str:
    with path.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def copy_hashed(source: Path, target: Path, *, mode: int) -> tuple[str, int]:
    """Copy `source` to the new file `target`, sync it, and return its SHA-256 and size in bytes."""
    digest, size = hashlib.sha256(), 0
    descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with source.open("rb") as reader, os.fdopen(descriptor, "wb") as writer:
        while chunk := reader.read(_CHUNK):
            digest.update(chunk)
            size += len(chunk)
            writer.write(chunk)
        writer.flush()
        os.fchmod(writer.fileno(), mode)
        os.fsync(writer.fileno())
    return digest.hexdigest(), size


def write_atomic(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Write a file atomically, so that a crash leaves either the old or the new content."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(6)}")
    try:
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(descriptor, "wb") as stream:
            stream.write(data)
            stream.flush()
            os.fchmod(stream.fileno(), mode)
            os.fsync(stream.fileno())
        temporary.replace(path)
    except OSError as error:  # The error names the temporary file, or none at all.
        raise OSError(error.errno, error.strerror, str(path)) from error
    finally:
        temporary.unlink(missing_ok=True)


@contextlib.contextmanager
def flock(path: Path, *, exclusive: bool = True, wait: bool = True) -> Iterator[bool]:
    """Hold an flock on `path`, and yield whether it was acquired (always true with `wait`).

    The lock is exclusive if `exclusive` is set, and shared otherwise. The kernel releases it when
    the process exits, even after a crash.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        operation = (fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH) | (0 if wait else fcntl.LOCK_NB)
        try:
            fcntl.flock(descriptor, operation)
        except BlockingIOError:
            yield False
            return
        yield True
    finally:
        os.close(descriptor)


@contextlib.asynccontextmanager
async def lock_with_progress(
    path: Path, activity: str, report: ProgressCallback
) -> AsyncIterator[bool]:
    """Hold a file lock (flock) during a long operation, and yield whether this process had to wait
    for another process to release it.

    The lock file contains the holder's process ID. While waiting, this function reports that ID
    together with `activity`, a phrase such as "is fetching it".
    """
    waited = False
    while True:
        with flock(path, wait=False) as acquired:
            if acquired:
                await anyio.Path(path).write_text(str(os.getpid()))
                yield waited
                return
            if not waited:
                holder = await anyio.Path(path).read_text() or "unknown"
                report(ArtifactProgress(text=f"process {holder} {activity}; waiting for it"))
        waited = True
        await anyio.sleep(0.3)


def remove_tree(path: Path) -> None:
    """Remove a directory tree, even if it has read-only directories like Go's module cache."""
    if not path.exists():
        return
    for directory, _, _ in os.walk(path):
        with contextlib.suppress(OSError):
            os.chmod(directory, 0o700)
    shutil.rmtree(path, ignore_errors=True)
