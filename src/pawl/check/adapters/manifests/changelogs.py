"""Load CHANGELOG-1.N.md from a file, a directory, the cache, or a URL with TLS verification."""

import os
import re
from contextlib import suppress
from pathlib import Path

from pawl.core import user_files
from pawl.core.adapters.download_retries import REQUIRED, RetryPolicy
from pawl.core.adapters.files import cache_home, write_atomic
from pawl.core.adapters.pages import fetch_page
from pawl.core.model.errors import Unreachable

OFFICIAL = "https://raw.githubusercontent.com/kubernetes/kubernetes/master/CHANGELOG"
MAX_BYTES = 8_000_000
"""Maximum size of a downloaded CHANGELOG file, in bytes. The largest so far (Kubernetes 1.20) is
about 0.5 MB."""


def cache_directory() -> Path:
    return cache_home() / "changelog"


def _default_source() -> str:
    return os.environ.get("PAWL_CHANGELOGS") or OFFICIAL


def is_remote() -> bool:
    """Return whether changelogs are downloaded by default, instead of read from a directory."""
    return _default_source().startswith(("https://", "http://"))


def read_local(minor: str) -> str:
    """Return the CHANGELOG text of a minor version without using the network, or ""."""
    directory = cache_directory() if is_remote() else Path(_default_source())
    try:
        return _text(directory / f"CHANGELOG-{minor}.md")
    except Unreachable:
        return ""


def read(
    minor: str, source: str = "", *, refresh: bool = False, retries: RetryPolicy = REQUIRED
) -> tuple[str, str]:
    """Return the CHANGELOG text of a Kubernetes minor version and the location it was read from.

    Args:
        source: A file, a directory that contains CHANGELOG-1.N.md, or a base URL. If empty, the
            cache is tried first and then $PAWL_CHANGELOGS or the Kubernetes repository.
        refresh: Download the file even if it is cached.
        retries: The timeouts and retries of the download.

    Raises:
        Unreachable: The CHANGELOG could not be read or downloaded.
    """
    name = f"CHANGELOG-{minor}.md"
    if not source and not is_remote():
        source = str(Path(_default_source(), name))
    if source and not source.startswith(("https://", "http://")):
        path = Path(source)
        path = path / name if path.is_dir() else path
        if not path.is_dir() and path.name != name and not _has_notes_for(path, minor):
            raise Unreachable(f"{path} contains no release notes for Kubernetes {minor}")
        return _text(path), str(path)
    cached = cache_directory() / name
    if not source and not refresh and cached.exists():
        return _text(cached), str(cached)
    base = source or _default_source()
    url = base if base.endswith(".md") else f"{base.rstrip('/')}/{name}"
    try:
        data = fetch_page(url, max_bytes=MAX_BYTES, retries=retries)
    except Unreachable as error:
        raise Unreachable(f"{error}; use --source to read a local file or directory") from error
    if data is None:
        raise Unreachable(f"{url} does not exist; use --source to read a local file or directory")
    if not source:
        with suppress(OSError):  # caching is optional, so ignore write errors
            write_atomic(cached, data)
    return _decoded(data, url), url


def _text(path: Path) -> str:
    try:
        return _decoded(user_files.read_bytes(path), str(path))
    except OSError as error:
        raise Unreachable(f"{path} cannot be read: {error.strerror}") from error


def _decoded(data: bytes, where: str) -> str:
    try:
        return user_files.decode(data, where)
    except OSError as error:
        raise Unreachable(f"{where} is not UTF-8") from error


def _has_notes_for(path: Path, minor: str) -> bool:
    return path.is_file() and bool(re.search(rf"^# v{re.escape(minor)}\.", _text(path), re.M))
