"""The prober looks for each write that etcd has acknowledged, and leaves none behind."""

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


class Held(Gateway):
    """A member of etcd that is a dict; `most` is how many keys one deletion had at most."""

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


def test_each_acknowledged_write_is_looked_for_and_all_are_removed_page_by_page(
    tmp_path: Path,
) -> None:
    acked = [bytearray([1]) * (2 * PAGE_SIZE + 1), bytearray([1]) * PAGE_SIZE]
    acked[1][5] = 0  # it had failed, and may be there or not
    keys = {key_of(RUN, w, n): value_of(RUN, w, n) for w in (0, 1) for n in range(len(acked[w]))}
    keys[key_of(RUN, 1, PAGE_SIZE)] = "was on its way at the end"
    del keys[key_of(RUN, 1, 5)], keys[key_of(RUN, 0, PAGE_SIZE)]
    keys[key_of(RUN, 0, 2 * PAGE_SIZE)] = "another"
    member = Held(keys | {f"{PREFIX}another/0/0": "stays"})
    sink = Sink(tmp_path / "evidence")
    asyncio.run(read_back([("a", member)], RUN, acked, sink))
    sink.close()
    [told] = parse((tmp_path / "evidence").read_bytes().splitlines())
    assert isinstance(told, ReadBack)
    assert (told.acked, told.lost, told.wrong) == (3 * PAGE_SIZE, 1, 1)
    assert told.first_lost == key_of(RUN, 0, PAGE_SIZE)
    rows = [(writer, 0, len(own)) for writer, own in enumerate(acked)]
    assert asyncio.run(try_delete_keys([("a", member)], RUN, rows)) is None
    assert member.keys == {f"{PREFIX}another/0/0": "stays"}
    assert member.most <= PAGE_SIZE
