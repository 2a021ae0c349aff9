"""Reading Go build information is safe for any binary that a pod's owner provides."""

import contextlib
import struct

from hypothesis import given
from hypothesis import strategies as st

from pawl.core.formats import go_build_info

HEAD = b"\x7fELF"


@st.composite
def headers(draw: st.DrawFn) -> bytes:
    """Generate a 64-byte ELF header with arbitrary offsets and counts."""
    wide, big = draw(st.booleans()), draw(st.booleans())
    order = ">" if big else "<"
    numbers = draw(st.lists(st.integers(0, 2**64 - 1), min_size=2, max_size=2))
    counts = draw(st.lists(st.sampled_from([0, 1, 2, 511, 65535]), min_size=5, max_size=5))
    start = HEAD + bytes([2 if wide else 1, 2 if big else 1]) + bytes(10)
    if wide:
        return start + bytes(16) + struct.pack(f"{order}QQ6x5H", *numbers, *counts)
    small = [n % 2**32 for n in numbers]
    return start + bytes(12) + struct.pack(f"{order}II6x5H", *small, *counts) + bytes(12)


@given(headers(), st.lists(st.binary(max_size=200), max_size=8), st.binary(max_size=64))
def test_reads_are_bounded_for_any_header(head: bytes, answers: list[bytes], magic: bytes) -> None:
    reader = go_build_info.read()
    data = iter([head, *answers, go_build_info.MAGIC + magic])
    with contextlib.suppress(go_build_info.NotGo, StopIteration):
        at, length = next(reader)
        while True:
            assert 0 <= at < 2**62
            assert 0 <= length <= go_build_info.MAX_READ_BYTES
            at, length = reader.send(next(data, b"")[:length])
