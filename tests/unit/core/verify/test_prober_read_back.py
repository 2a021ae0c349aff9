"""The prober verifies every write that etcd acknowledged, and then deletes its keys."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any

from pawl.core.report.evidence import ReadBack, parse
from pawl.core.verify.prober.etcd import PAGE_SIZE, read_back, try_delete_keys
from pawl.core.verify.prober.etcdclient import PREFIX, Gateway, b64, key_of, unb64, value_of
from pawl.core.verify.prober.sink import Sink

RUN = "upgrade-1-2-3"


class FakeMember(Gateway):
    """A dict-backed etcd member. `most` is the largest number of keys in a single deletion."""

    def __init__(self, keys: dict[str, str]) -> None:
        super().__init__("198.18.0.1", 2379, ssl.create_default_context())
        self.keys, self.most = keys, 0

    async def call(self, path: str, body: Any, timeout: float) -> dict[str, Any]:
        start, end = unb64(body["key"]), unb64(body["range_end"])
        found = {k: v for k, v in self.keys.items() if start <= k < end}
        if path.endswith("deleterange"):
            self.keys = {k: v for k, v in self.keys.items() if k not in found}
            self.most = max(self.most, len(found))
        pairs = [{"key": b64(k), "value": b64(v)} for k, v in found.items()]
        return {"header": {"revision": "7"}, "kvs": pairs}


def test_acknowledged_writes_are_verified_and_deleted_in_pages(
    tmp_path: Path,
) -> None:
    acked = [bytearray([1]) * (2 * PAGE_SIZE + 1), bytearray([1]) * PAGE_SIZE]
    acked[1][5] = 0  # this write failed, so its key may or may not exist
    keys = {key_of(RUN, w, n): value_of(RUN, w, n) for w in (0, 1) for n in range(len(acked[w]))}
    keys[key_of(RUN, 1, PAGE_SIZE)] = "was on its way at the end"
    del keys[key_of(RUN, 1, 5)], keys[key_of(RUN, 0, PAGE_SIZE)]
    keys[key_of(RUN, 0, 2 * PAGE_SIZE)] = "another"
    member = FakeMember(keys | {f"{PREFIX}another/0/0": "stays"})
    sink = Sink(tmp_path / "evidence")
    asyncio.run(read_back([("a", member)], RUN, acked, sink))
    sink.close()
    [result] = parse((tmp_path / "evidence").read_bytes().splitlines())
    assert isinstance(result, ReadBack)
    assert (result.acked, result.lost, result.wrong) == (3 * PAGE_SIZE, 1, 1)
    assert result.first_lost == key_of(RUN, 0, PAGE_SIZE)
    rows = [(writer, 0, len(own)) for writer, own in enumerate(acked)]
    assert asyncio.run(try_delete_keys([("a", member)], RUN, rows)) is None
    assert member.keys == {f"{PREFIX}another/0/0": "stays"}
    assert member.most <= PAGE_SIZE
