"""Caches Kubernetes API lists while a plan is created.

Cluster observation, workload move planning, add-on detection and the scan each decode different
fields of the same objects. While the cache is enabled, each page is requested only once. This
reduces API server load, and all checks evaluate the same snapshot.

Pages are stored compressed; 20,000 pods add about 20 MB to the process (bench/status.py). A request
for metadata returns full objects if another reader needs them in full. For ConfigMaps, which can be
large, only metadata is cached, so readers of their data must run first. For Helm releases, only the
chart is cached, so readers of their manifests must also run first.
"""

from __future__ import annotations

import asyncio
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec

from pawl.adapters.kube.objects import METADATA_LIST, Chart, ListMeta
from pawl.workloads.kinds import PATHS

_VALUES = PATHS["ConfigMap"]
_WHOLE = frozenset(PATHS.values()) - {_VALUES}
_FASTEST = 1

Key = tuple[str, str, str, str]
"""The cache key of a page: API path, label selector, field selector and continue token."""


class _Bare(msgspec.Struct, frozen=True):
    metadata: msgspec.Raw


class _Page(msgspec.Struct, frozen=True):
    items: tuple[_Bare, ...] | None = None
    metadata: ListMeta = ListMeta()


class ListCache:
    """A cache of Kubernetes list pages, which is active only inside a `gathering` block."""

    def __init__(self) -> None:
        self.open = False
        self._whole: dict[Key, bytes] = {}
        self._metadata: dict[Key, bytes] = {}
        self.charts: dict[str, Chart] = {}
        """Cached Helm charts, by the API path of their release revision."""
        self._asking: defaultdict[Key, asyncio.Lock] = defaultdict(asyncio.Lock)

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
        self._whole.clear()
        self._metadata.clear()
        self.charts.clear()

    async def page(
        self,
        path: str,
        query: Mapping[str, str],
        accept: str,
        ask: Callable[[str], Awaitable[bytes]],
    ) -> bytes:
        """Return one page of a list, from the cache if possible. Errors are not cached.

        On a cache miss, call `ask` with the Accept header to request the page from the API.
        """
        labels, fields = query.get("labelSelector", ""), query.get("fieldSelector", "")
        key = path, labels, fields, query.get("continue", "")
        async with self._asking[key]:
            metadata_only = accept == METADATA_LIST
            compressed = self._whole.get(key) or (
                self._metadata.get(key) if metadata_only else None
            )
            if compressed is not None:
                return zlib.decompress(compressed)
            if metadata_only and path not in _WHOLE:
                body = await ask(accept)
                self._metadata[key] = zlib.compress(body, _FASTEST)
                return body
            body = await ask("application/json")
            if path == _VALUES:
                with suppress(msgspec.DecodeError):  # the caller reports the decoding error
                    metadata_page = msgspec.json.encode(msgspec.json.decode(body, type=_Page))
                    self._metadata[key] = zlib.compress(metadata_page, _FASTEST)
            else:
                self._whole[key] = zlib.compress(body, _FASTEST)
            return body
