"""The content-addressed artifact cache, which stores binaries by SHA-256 and indexes them.

    <root>/objects/ab/abcdef…                      a binary (mode 0555), named by its SHA-256
    <root>/index/kubelet/1.37.0/linux-amd64.json   the objects that make up an artifact
    <root>/tmp/                                    one staging directory for each fetch

Invariants:
- An object is either complete or absent, and an index entry is written only after its objects.
- `lookup` hashes every object before returning it. Hashing is skipped only if this process has
  already verified a file with the same inode, size and modification time.
- An object that fails verification is removed and reported, so that it can be fetched again.
- `prune` removes whole artifacts, least recently used first. It never removes an artifact that was
  used within the last hour, because a caller may still be using its paths.
"""

import os
import re
import secrets
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import msgspec
import psutil

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.files import copy_hashed, flock, remove_tree, sha256_of, write_atomic
from pawl.core.model.errors import ArtifactError
from pawl.core.model.json_input import decode_json
from pawl.core.model.packages import PackageInfo
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ArtifactFile, Download

PRUNE_GRACE_SECONDS = 3600.0
"""Seconds after its last use during which an artifact is never pruned from the cache."""
_OBJECT = re.compile(r"[0-9a-f]{64}")
_TEMPORARY = re.compile(r"object-[0-9a-f]{16}|stage-\d+-[0-9a-f]{8}")
"""Patterns of the file names that the cache creates. PAWL_CACHE may point to a shared directory, so
files with other names are never deleted."""


class CachedFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """One file in a cache index entry. See `ArtifactFile` for the fields."""

    sha256: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    size: int
    download: Download | None = None
    package: PackageInfo | None = None


class Entry(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """The cache index entry of one artifact. `stored` is a Unix timestamp."""

    component: str
    version: str
    platform: str
    files: dict[str, CachedFile]
    source: str
    stored: float
    verified_by: str = ""


@dataclass(frozen=True, slots=True)
class CacheMiss:
    """A cache miss. `damage` describes the corrupt entry or file that was discarded, if any."""

    damage: str = ""


@dataclass(frozen=True, slots=True)
class EntryUsage:
    """A cache index entry with the Unix time of its last use and its total size in bytes."""

    path: Path
    entry: Entry
    used: float
    size: int


class Cache:
    """A directory of verified artifacts that several pawl processes can share.

    Caches with the same root and another `scope` share their objects, but not their index entries.
    """

    def __init__(
        self, root: Path, *, scope: str = "", clock: Callable[[], float] = time.time
    ) -> None:
        self.root = root
        self._suffix = f".{scope}.json" if scope else ".json"
        self._clock = clock
        self._objects = root / "objects"
        self._index = root / "index"
        self._tmp = root / "tmp"
        self._verified: dict[Path, tuple[int, int, int]] = {}

    def prepare(self) -> None:
        """Create the cache directories with owner-only permissions, or raise ArtifactError."""
        try:
            for directory in (self.root, self._objects, self._index, self._tmp):
                directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        except OSError as error:
            raise ArtifactError(
                f"cannot write to the artifact cache {self.root}: {error.strerror}. "
                "Set PAWL_CACHE to a directory with a few gigabytes free."
            ) from error

    def lookup(self, component: str, version: Version, platform: Platform) -> Artifact | CacheMiss:
        """Return a cached artifact after verifying all its binaries, or a `CacheMiss`."""
        path = self._entry_path(component, str(version), str(platform))
        try:
            entry = decode_json(path.read_bytes(), Entry)
        except FileNotFoundError:
            return CacheMiss()
        except (OSError, msgspec.MsgspecError) as error:
            path.unlink(missing_ok=True)
            return CacheMiss(
                f"cache entry {component} {version} cannot be read ({error}); discarded"
            )
        files = []
        for name, cached in sorted(entry.files.items()):
            target = self._object_path(cached.sha256)
            if problem := self._verification_error(target, cached):
                target.unlink(missing_ok=True)
                path.unlink(missing_ok=True)
                return CacheMiss(f"cached {name} {version} {problem}; discarded")
            files.append(ArtifactFile(name=name, path=target, **msgspec.structs.asdict(cached)))
        now = self._clock()
        os.utime(path, (now, now))
        return Artifact(
            component=component,
            version=version,
            files=tuple(files),
            source=entry.source,
            verified_by=entry.verified_by,
        )

    def store(
        self,
        component: str,
        version: Version,
        platform: Platform,
        files: Mapping[str, Path],
        source: str,
        verified_by: str = "",
        downloads: Mapping[str, Download] = {},
        packages: Mapping[str, PackageInfo] = {},
    ) -> Artifact:
        """Copy files into the cache and index them, replacing any existing objects.

        Args:
            files: The path of each file, by binary name.

        Raises:
            ArtifactError: A file could not be written, or failed verification afterward.
        """
        self.prepare()
        cached: dict[str, CachedFile] = {}
        for name, path in files.items():
            temporary = self._tmp / f"object-{secrets.token_hex(8)}"
            try:
                sha256, size = copy_hashed(path, temporary, mode=0o555)
                target = self._object_path(sha256)
                with self._lock():
                    target.parent.mkdir(exist_ok=True, mode=0o700)
                    temporary.replace(target)
            except OSError as error:
                raise ArtifactError(
                    f"{name} {version} could not be stored in {self.root}: {error.strerror}."
                ) from error
            finally:
                temporary.unlink(missing_ok=True)
            self._verified[target] = _stamp(target.stat())
            cached[name] = CachedFile(sha256, size, downloads.get(name), packages.get(name))
        entry = Entry(
            component=component,
            version=str(version),
            platform=str(platform),
            files=cached,
            source=source,
            stored=self._clock(),
            verified_by=verified_by,
        )
        path = self._entry_path(component, str(version), str(platform))
        with self._lock():
            write_atomic(path, msgspec.json.format(msgspec.json.encode(entry), indent=1))
        found = self.lookup(component, version, platform)
        if isinstance(found, CacheMiss):
            raise ArtifactError(
                f"{component} {version} failed verification after it was stored in {self.root}: "
                f"{found.damage or 'it was removed immediately'}. Check the disk."
            )
        return found

    def entries(self) -> tuple[EntryUsage, ...]:
        """Return the readable cache index entries, least recently used first."""
        listed = []
        for path in self._index.glob("*/*/*.json"):
            try:
                entry = decode_json(path.read_bytes(), Entry)
                used = path.stat().st_mtime
            except OSError, msgspec.MsgspecError:
                continue
            listed.append(EntryUsage(path, entry, used, sum(f.size for f in entry.files.values())))
        return tuple(sorted(listed, key=lambda item: (item.used, item.entry.component)))

    def entries_for(self, platform: Platform) -> list[Entry]:
        """Return the index entries of one platform in this cache's scope."""
        return [i.entry for i in self.entries() if i.path.name == f"{platform}{self._suffix}"]

    def prune(
        self, max_bytes: int, *, grace: float = PRUNE_GRACE_SECONDS
    ) -> tuple[EntryUsage, ...]:
        """Remove the least recently used artifacts until the cache fits within `max_bytes`.

        Artifacts that were used within the last `grace` seconds are kept. Returns the removed
        entries.
        """
        removed: list[EntryUsage] = []
        now = self._clock()
        with self._lock():
            kept = list(self.entries())
            for candidate in tuple(kept):
                if _total_bytes(kept) <= max_bytes:
                    break
                if now - candidate.used < grace:
                    continue
                candidate.path.unlink(missing_ok=True)
                kept.remove(candidate)
                removed.append(candidate)
            referenced = {cached.sha256 for item in kept for cached in item.entry.files.values()}
            unreferenced = {
                cached.sha256 for item in removed for cached in item.entry.files.values()
            } - referenced
            for path in self._objects.glob("*/*"):
                if not _OBJECT.fullmatch(path.name) or path.parent.name != path.name[:2]:
                    continue  # not created by the cache
                orphan = (
                    path.name not in referenced
                    and now - path.stat().st_mtime >= PRUNE_GRACE_SECONDS
                )
                if path.name in unreferenced or orphan:
                    path.unlink(missing_ok=True)
        self._remove_stale_temporaries(now)
        return tuple(removed)

    def create_staging_directory(self) -> Path:
        """Create a private temporary directory for fetched files that are not in the cache yet. The
        caller must remove it."""
        self.prepare()
        path = self._tmp / f"stage-{os.getpid()}-{secrets.token_hex(4)}"
        path.mkdir(mode=0o700)
        return path

    def _remove_stale_temporaries(self, now: float) -> None:
        """Delete the temporary files that exited processes left in the cache's tmp directory."""
        for path in self._tmp.glob("*"):
            if not _TEMPORARY.fullmatch(path.name):
                continue  # PAWL_CACHE may be shared, so tmp can contain other users' files
            parts = path.name.split("-")
            owner = int(parts[1]) if parts[0] == "stage" and parts[1].isdigit() else 0
            alive = 0 < owner < 2**31 and psutil.pid_exists(owner)
            try:
                old = now - path.stat().st_mtime >= PRUNE_GRACE_SECONDS
            except FileNotFoundError:
                continue
            if alive or (not owner and not old):
                continue
            if path.is_dir():
                remove_tree(path)
            else:
                path.unlink(missing_ok=True)

    def _verification_error(self, path: Path, cached: CachedFile) -> str | None:
        try:
            status = path.stat()
        except OSError:
            return f"is missing its file {path.name[:12]}…"
        if self._verified.get(path) == _stamp(status):
            return None
        if status.st_size != cached.size:
            return f"is damaged: {status.st_size} bytes instead of {cached.size}"
        if (actual := sha256_of(path)) != cached.sha256:
            return f"is damaged: SHA-256 {actual[:12]}… instead of {cached.sha256[:12]}…"
        self._verified[path] = _stamp(status)
        return None

    def _lock(self) -> AbstractContextManager[bool]:
        return flock(self.root / "cache.lock")

    def _object_path(self, sha256: str) -> Path:
        return self._objects / sha256[:2] / sha256

    def _entry_path(self, component: str, version: str, platform: str) -> Path:
        return self._index / component / version / f"{platform}{self._suffix}"


def _stamp(status: os.stat_result) -> tuple[int, int, int]:
    return status.st_ino, status.st_size, status.st_mtime_ns


def _total_bytes(items: list[EntryUsage]) -> int:
    """Return the total size of the cache entries in bytes, counting shared objects once."""
    return sum({f.sha256: f.size for i in items for f in i.entry.files.values()}.values())
