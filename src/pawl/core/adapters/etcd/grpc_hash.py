"""Encode and decode the gRPC messages of HashKV, for etcd releases whose JSON gateway lacks it.

Both messages consist of a few integers, so no protobuf library is needed. Sources:
api/etcdserverpb/rpc.proto in etcd, https://protobuf.dev/programming-guides/encoding/, and
doc/PROTOCOL-HTTP2.md in grpc/grpc.
"""

import io

PATH = "/etcdserverpb.Maintenance/HashKV"
HEADERS = {"content-type": "application/grpc", "te": "trailers"}
_VARINT, _LENGTH_DELIMITED = 0, 2
_REVISION, _HASH, _COMPACT_REVISION = 1, 2, 3
"""The protobuf field numbers of `revision` in HashKVRequest, and of `hash` and `compact_revision`
in HashKVResponse."""


def encode_request(revision: int) -> bytes:
    """Return the body of a gRPC request for the hash of an etcd member's data at a revision."""
    message = bytearray([_REVISION << 3 | _VARINT])
    while revision > 0x7F:
        message.append(revision & 0x7F | 0x80)
        revision >>= 7
    message.append(revision)
    return _frame(bytes(message))


def decode_response(body: bytes) -> tuple[int, int]:
    """Decode etcd's gRPC HashKV response into the hash and the compaction revision, which is -1
    before the first compaction.

    Raises:
        ValueError: The body is not one complete, uncompressed HashKVResponse.
    """
    message = body[5:]
    if not message or body != _frame(message):
        raise ValueError("not a gRPC message")
    stream, fields = io.BytesIO(message), {}
    while stream.tell() < len(message):
        number, wire_type = divmod(_read_varint(stream), 8)
        value = _read_varint(stream)
        if wire_type == _VARINT:
            fields[number] = value - (1 << 64) if value >> 63 else value
        elif wire_type == _LENGTH_DELIMITED and stream.tell() + value <= len(message):
            stream.seek(value, io.SEEK_CUR)
        else:
            raise ValueError(f"invalid field {number}")
    return fields.get(_HASH, 0), fields.get(_COMPACT_REVISION, 0)


def _frame(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4) + message


def _read_varint(stream: io.BytesIO) -> int:
    value = 0
    for shift in range(0, 64, 7):
        if not (byte := stream.read(1)):
            break
        value |= (byte[0] & 0x7F) << shift
        if byte[0] < 0x80:
            return value
    raise ValueError("invalid integer")
