"""The server side of Terraform's plugin protocol 5, for substitutes of the AWS provider.

The field numbers are those of tfplugin5.proto in terraform-plugin-go 0.28.
"""

import json
import os
from collections.abc import Callable, Iterator, Mapping
from concurrent import futures
from typing import Any

import grpc
import msgspec

REGISTRIES = ("terraform.io", "opentofu.org")
UNKNOWN = msgspec.msgpack.Ext(0, b"\0")
STRINGS = ["map", "string"]
LIST = ["list", "string"]
Attributes = dict[str, str | tuple[str, Any]]
"""The flags of each attribute: r(equired), o(ptional), c(omputed), f(orces replacement), and
recomputed by each u(pdate). Attributes that are not strings also give their type."""
Method = Callable[[dict[int, Any]], bytes]


def message(*fields: tuple[int, Any]) -> bytes:
    """Encode (field number, value) pairs as a protobuf message, omitting empty values."""
    out = b""
    for number, value in fields:
        if isinstance(value, int):
            out += varint(number << 3) + varint(value) if value else b""
        elif value:
            data = value.encode() if isinstance(value, str) else value
            out += varint(number << 3 | 2) + varint(len(data)) + data
    return out


def varint(value: int) -> bytes:
    more = b""
    while value > 127:
        more += bytes([value & 127 | 128])
        value >>= 7
    return more + bytes([value])


def fields(data: bytes) -> dict[int, Any]:
    """Decode a protobuf message into values by field number. The last occurrence of a field
    wins."""
    return dict(decode(data))


def decode(data: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the number and value of each field in a protobuf message."""
    at = 0

    def number() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    while at < len(data):
        tag = number()
        size = number()
        if tag & 7 == 2:
            yield tag >> 3, data[at : at + size]
            at += size
        else:
            yield tag >> 3, size


def load(value: bytes | None) -> Any:
    """Decode a DynamicValue, which contains either MessagePack or JSON."""
    parts = fields(value or b"")
    if 1 in parts:
        return msgspec.msgpack.decode(parts[1])
    return json.loads(parts[2]) if 2 in parts else None


def dump(value: Any) -> bytes:
    return message((1, msgspec.msgpack.encode(value)))


def kind(attribute: str | tuple[str, Any]) -> tuple[str, Any]:
    return attribute if isinstance(attribute, tuple) else (attribute, "string")


def schema(attributes: dict[str, str | tuple[str, Any]]) -> bytes:
    block = b""
    for name, attribute in attributes.items():
        flags, of = kind(attribute)
        block += message(
            (2, message((1, name), (2, json.dumps(of)),
                        (4, "r" in flags), (5, "o" in flags), (6, "c" in flags)))
        )  # fmt: skip
    return message((2, block))


def plan(types: Mapping[str, Attributes], request: dict[int, Any]) -> bytes:
    attributes = types[request[1].decode()]
    prior, new, config = (load(request.get(n)) for n in (2, 3, 4))
    if new is None:
        return message((1, dump(None)), (5, True))
    for name, attribute in attributes.items():
        if "c" in kind(attribute)[0] and config.get(name) is None:
            new[name] = UNKNOWN if prior is None else prior.get(name)
    if new != prior:
        new |= {name: UNKNOWN for name, a in attributes.items() if "u" in kind(a)[0]}
    force = [
        name
        for name, attribute in attributes.items()
        if prior is not None and "f" in kind(attribute)[0] and new.get(name) != prior.get(name)
    ]
    paths = [(2, message((1, message((1, name))))) for name in force]
    return message((1, dump(new)), *paths, (5, True))


def methods(types: Mapping[str, Attributes]) -> dict[str, Method]:
    """Return the methods of a provider, except for ReadResource and ApplyResourceChange."""
    schemas = [(2, message((1, name), (2, schema(a)))) for name, a in types.items()]
    return {
        "GetSchema": lambda _: message((1, schema({"region": "o"})), *schemas),
        "PrepareProviderConfig": lambda r: message((1, r[1])),
        "ValidateResourceTypeConfig": lambda _: b"",
        "Configure": lambda _: b"",
        "GetResourceIdentitySchemas": lambda _: b"",
        "UpgradeResourceState": lambda r: message((1, message((2, fields(r[3])[1])))),
        "PlanResourceChange": lambda r: plan(types, r),
        "Stop": lambda _: b"",
    }


def serve(methods: Mapping[str, Method]) -> tuple[grpc.Server, str]:
    """Start a provider on a free loopback port. Return the server and TF_REATTACH_PROVIDERS."""

    def handler(method: Callable[[dict[int, Any]], bytes]) -> grpc.RpcMethodHandler:
        return grpc.unary_unary_rpc_method_handler(lambda request, _: method(fields(request)))

    handlers = {name: handler(m) for name, m in methods.items()}
    return listen(grpc.method_handlers_generic_handler("tfplugin5.Provider", handlers))


def listen(provider: grpc.GenericRpcHandler) -> tuple[grpc.Server, str]:
    """Like `serve`, for a provider that handles encoded requests."""
    server = grpc.server(futures.ThreadPoolExecutor(64), [provider])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    at = {
        "Protocol": "grpc",
        "ProtocolVersion": 5,
        "Pid": os.getpid(),
        "Test": True,
        "Addr": {"Network": "tcp", "String": f"127.0.0.1:{port}"},
    }
    return server, json.dumps({f"registry.{r}/hashicorp/aws": at for r in REGISTRIES})
