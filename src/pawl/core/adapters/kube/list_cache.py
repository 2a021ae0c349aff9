"""Caches Kubernetes API lists while a plan is created.

Cluster observation, workload move planning, add-on detection and the scan each decode different
fields of the same objects. While the cache is enabled, each page is requested only once. This
reduces API server load, and all checks evaluate the same snapshot.

Pages are stored compressed; 20,000 pods add about 20 MB to the process. A request
for metadata returns full objects if another reader needs them in full. For ConfigMaps, which can be
large, only metadata is cached, so readers of their data must run first. For Helm releases, only the
chart is cached, so readers of their manifests must also run first.
"""

import asyncio
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec

from pawl.core.adapters.kube.objects import METADATA_LIST, Chart, Page
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.kinds import PATHS

_CONFIG_MAPS_PATH = PATHS["ConfigMap"]
_FULL_OBJECT_PATHS = frozenset(PATHS.values()) - {_CONFIG_MAPS_PATH}
_COMPRESSION_LEVEL = 1

Key = tuple[str, str, str, str]
"""The cache key of a page: API path, label selector, field selector and continue token."""


class _MetadataOnly(msgspec.Struct, frozen=True):
    metadata: msgspec.Raw


class ListCache:
    """A cache of Kubernetes list responses, which is active only inside the `gathering` context
    manager."""

    def __init__(self) -> None:
        self.open = False
        self._full_pages: dict[Key, bytes] = {}
        self._metadata_pages: dict[Key, bytes] = {}
        self.charts: dict[str, Chart] = {}
        """Cached Helm charts, by the API path of their release revision."""
        self._locks: defaultdict[Key, asyncio.Lock] = defaultdict(asyncio.Lock)

    @contextmanager
    def gathering(self) -> Iterator[None]:
        """Cache list responses until the end of the `with` block."""
        self.open = True
        try:
            yield
        finally:
            self.open = False
            self.forget()

    def forget(self) -> None:
        """Clear the cache, so that the next requests go to the API."""
        self._full_pages.clear()
        self._metadata_pages.clear()
        self.charts.clear()

    async def page(
        self,
        path: str,
        query: Mapping[str, str],
        accept: str,
        fetch: Callable[[str], Awaitable[bytes]],
    ) -> bytes:
        """Return one page of a list, from the cache if possible. Errors are not cached.

        On a cache miss, call `fetch` with the Accept header to request the page from the API.
        """
        labels, fields = query.get("labelSelector", ""), query.get("fieldSelector", "")
        key = path, labels, fields, query.get("continue", "")
        async with self._locks[key]:
            metadata_only = accept == METADATA_LIST
            compressed = self._full_pages.get(key) or (
                self._metadata_pages.get(key) if metadata_only else None
            )
            if compressed is not None:
                return zlib.decompress(compressed)
            if metadata_only and path not in _FULL_OBJECT_PATHS:
                body = await fetch(accept)
                self._metadata_pages[key] = zlib.compress(body, _COMPRESSION_LEVEL)
                return body
            body = await fetch("application/json")
            if path == _CONFIG_MAPS_PATH:
                with suppress(msgspec.DecodeError):  # the caller reports the decoding error
                    metadata_page = msgspec.json.encode(decode_json(body, Page[_MetadataOnly]))
                    self._metadata_pages[key] = zlib.compress(metadata_page, _COMPRESSION_LEVEL)
            else:
                self._full_pages[key] = zlib.compress(body, _COMPRESSION_LEVEL)
            return body
