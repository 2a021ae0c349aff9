"""Reads the revision and the member list from an etcd database file or snapshot, without etcd.

`etcdutl snapshot status` is no substitute: it needs the file lock, reads every page, and ignores
the compaction revision. The file is a bbolt B+tree, little-endian on every supported architecture.
Sources: internal/common/{page,meta,bucket}.go in etcd-io/bbolt, and server/storage/schema in etcd.
"""

import struct
from collections.abc import Awaitable, Callable

import msgspec

from pawl.core.model.json_input import decode_json

ReadBytes = Callable[[int, int], Awaitable[bytes]]
"""Returns the bytes of a file, given an offset and a length."""

_PAGE = struct.Struct("<8xHHI")  # flags, elements, overflow pages
_META = struct.Struct("<16xI4xI4xQ24xQ")  # magic, page size, root page, transaction
_BRANCH = struct.Struct("<8xQ")  # child page
_LEAF = struct.Struct("<4xIII")  # key offset, key length, value length
_BUCKET = struct.Struct("<Q8x")  # root page, or 0 if the only page follows inline
_MAGIC, _BRANCH_FLAG, _LEAF_FLAG = 0xED0CDAED, 1, 2
MAX_PAGES, MAX_PAGE_BYTES, MAX_KEY_BYTES, MAX_REVISION = 32, 32 << 20, 64, 1 << 62
"""Limits for a corrupt or hostile file. A valid one needs about ten page reads."""


class Database(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of an etcd database.

    Attributes:
        key_revision: The revision of the newest key, to which `--bump-revision` is added.
        revision: The revision at which etcd starts. It is higher if the newest key was compacted.
        peer_urls: The peer URLs of all members, sorted.
    """

    key_revision: int
    revision: int
    peer_urls: tuple[str, ...]


class _Member(msgspec.Struct):
    peer_urls: list[str] = msgspec.field(name="peerURLs")


async def read_database(read: ReadBytes) -> Database:
    """Return the summary of a database that no process is writing to.

    Raises:
        ValueError: The file is not a valid etcd database.
    """
    try:
        magic, page_size, root, transaction = _META.unpack(await read(0, _META.size))
        if magic != _MAGIC:
            raise ValueError("it has no bbolt header")
        magic, _, other_root, other_transaction = _META.unpack(await read(page_size, _META.size))
        if magic == _MAGIC and other_transaction > transaction:
            root = other_root
        tree = _Tree(read, page_size)
        buckets = await tree.entries(_BUCKET.pack(root))
        newest = max(await tree.entries(buckets[b"key"], last_leaf=True), default=b"")
        compacted = (await tree.entries(buckets[b"meta"])).get(b"scheduledCompactRev", b"")
        stored = (await tree.entries(buckets[b"members"])).values()
        urls = {url for m in stored for url in decode_json(m, _Member).peer_urls}
    except (struct.error, LookupError, OverflowError, msgspec.DecodeError) as error:
        raise ValueError("it is truncated or corrupt") from error
    key_revision = int.from_bytes(newest[:8])
    revision = max(key_revision, int.from_bytes(compacted[:8]))
    if revision > MAX_REVISION:
        raise ValueError("its revision is out of range")
    return Database(key_revision=key_revision, revision=revision, peer_urls=tuple(sorted(urls)))


class _Tree:
    def __init__(self, read: ReadBytes, page_size: int) -> None:
        self._read = read
        self._page_size = page_size
        self._pages_read = 0

    async def entries(
        self, bucket: bytes | memoryview, *, last_leaf: bool = False
    ) -> dict[bytes, memoryview]:
        """Return a bucket's keys and values, or only those in its last leaf page."""
        (root,) = _BUCKET.unpack_from(bucket)
        page = await self._page(root) if root else bucket[_BUCKET.size :]
        flags, count, _ = _PAGE.unpack_from(page)
        offsets = range(_PAGE.size, _PAGE.size + count * _LEAF.size, _LEAF.size)
        found: dict[bytes, memoryview] = {}
        if flags == _BRANCH_FLAG:
            for offset in offsets[-1:] if last_leaf else offsets:
                child = _BUCKET.pack(*_BRANCH.unpack_from(page, offset))
                found |= await self.entries(child, last_leaf=last_leaf)
        elif flags == _LEAF_FLAG:
            for offset in offsets:
                start, key_size, value_size = _LEAF.unpack_from(page, offset)
                entry = memoryview(page)[offset + start :]
                found[bytes(entry[:key_size][:MAX_KEY_BYTES])] = entry[key_size:][:value_size]
        else:
            raise ValueError("it has an invalid page")
        return found

    async def _page(self, number: int) -> bytes:
        self._pages_read += 1
        if self._pages_read > MAX_PAGES or self._page_size > MAX_PAGE_BYTES:
            raise ValueError("it has an invalid page tree")
        page = await self._read(number * self._page_size, self._page_size)
        size = (_PAGE.unpack_from(page)[2] + 1) * self._page_size
        if size > MAX_PAGE_BYTES:
            raise ValueError("it has an oversized page")
        return page if size == len(page) else await self._read(number * self._page_size, size)
