"""A cache of Kubernetes API lists that watches keep current.

A list is reset (`reset`), filled (`put`) and marked as current (`mark_current`). Watch events then
update it (`put`, `drop`). When its watch disconnects, the list is stale (`mark_stale`) until the
watch resumes. After a 410 Gone response, the list is reset and read again.

A run that drains a thousand nodes needs all workloads a thousand times. It already watches them, so
each list is requested only once. Readers query the API directly while a list is stale, and always
before they modify an object.

Objects are stored as compressed raw JSON, because each reader decodes different fields. 5,000 pods
of 7 kB each take 5 MB (bench/drain_api_load.py).
"""

import zlib
from collections.abc import Iterator, Mapping

import anyio
import msgspec

from pawl.core.model.json_input import decode_json

_COMPRESSION_LEVEL = 1


class Meta(msgspec.Struct, frozen=True, kw_only=True, rename="camel", gc=False):
    name: str = ""
    namespace: str = ""
    resource_version: str = ""


class ObjectIdentity(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The identifying metadata of any Kubernetes object."""

    metadata: Meta = Meta()

    @property
    def key(self) -> str:
        """Return "namespace/name", the key by which the API sorts lists."""
        return f"{self.metadata.namespace}/{self.metadata.name}"


class _CachedList:
    """The cached Kubernetes objects of one resource kind. The `settled` event is set once the
    initial list request has succeeded or failed."""

    def __init__(self) -> None:
        self.settled = anyio.Event()
        self.current = False
        self.received_at = float("-inf")
        self.refused: Exception | None = None
        self.objects: dict[str, bytes] = {}
        self.versions: dict[str, str] = {}


class WatchCache:
    """Caches watched Kubernetes lists by API path. The cache is empty if no watch is running."""

    def __init__(self) -> None:
        self._lists: dict[str, _CachedList] = {}

    def reset(self, path: str) -> None:
        """Clear the cached objects of a Kubernetes resource before it is listed again. Callers that
        read the cache wait until the new list is complete."""
        known = self._lists.get(path)
        if known is None or known.settled.is_set():
            self._lists[path] = _CachedList()
        else:
            known.objects.clear()
            known.versions.clear()

    def mark_current(self, path: str) -> bool:
        """Mark a cached Kubernetes list as up to date, and return whether it was out of date
        before."""
        found = self._lists[path]
        was_current, found.current, found.refused = found.current, True, None
        found.received_at = anyio.current_time()
        found.settled.set()
        return not was_current

    def put(self, path: str, item: bytes) -> None:
        found, identity = self._lists[path], decode_json(item, ObjectIdentity)
        found.objects[identity.key] = zlib.compress(item, _COMPRESSION_LEVEL)
        found.versions[identity.key] = identity.metadata.resource_version

    def drop(self, path: str, item: bytes) -> None:
        found, key = self._lists[path], decode_json(item, ObjectIdentity).key
        found.objects.pop(key, None)
        found.versions.pop(key, None)

    def versions(self, path: str) -> Mapping[str, str] | None:
        """Return the resource versions by "namespace/name", or None if the list is not current."""
        found = self._lists.get(path)
        return found.versions if found and found.current else None

    def received_at(self, path: str) -> float:
        """Return the time of the last list, event or bookmark of a watched path."""
        return self._lists[path].received_at

    def mark_stale(self, path: str, refused: Exception | None = None) -> None:
        """Mark a cached Kubernetes list as stale because its watch has failed.

        If `refused` is given, readers receive that error instead of repeating the request.
        """
        found = self._lists[path]
        found.current, found.refused = False, refused
        found.settled.set()

    def clear(self) -> None:
        """Discard all cached Kubernetes lists after the watches have stopped, and wake up the
        callers that are waiting for a list."""
        for found in self._lists.values():
            found.settled.set()
        self._lists.clear()

    def snapshot(self, path: str) -> Iterator[bytes]:
        """Return the cached objects of a list in API order, unaffected by later watch events."""
        objects = sorted(self._lists[path].objects.items())
        return (zlib.decompress(item) for _, item in objects)

    def is_watched(self, path: str) -> bool:
        return path in self._lists

    async def objects(self, path: str) -> Iterator[bytes] | None:
        """Return the cached objects of a Kubernetes list, or None if no watch is keeping the list
        up to date.

        If the API rejected the list request, raise that error.
        """
        found = self._lists.get(path)
        if found is None:
            return None
        await found.settled.wait()
        if found.refused is not None:
            raise found.refused
        return self.snapshot(path) if found.current and self._lists.get(path) is found else None
