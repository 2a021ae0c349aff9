"""Read the storage versions of objects directly from etcd.

Only resources that may be stored in an unreadable version are read, and none of them contain
secrets. Keys are paged with serializable range requests, which one member serves without quorum.
Only the apiVersion at the start of each value is decoded.
"""

from collections.abc import Sequence

import msgspec

from pawl.check.scan.facts import ScanFact, ScannedCount, UnavailableSource, UnreadableObjects
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.adapters.etcd.gateway import Gateway, RangePage
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.flags import value_of
from pawl.core.model.json_input import decode_json

PAGE_LIMIT = 200
MAX_EXAMPLES = 3
PROTOBUF, ENCRYPTED = b"k8s\x00", b"k8s:enc:"
"""Prefixes of stored values, from apimachinery's runtime/serializer/protobuf and apiserver's
storage/value/encrypt. Custom resources and very old objects are JSON and start with "{"."""
DEFAULT_PREFIX = "/registry"


class UnknownStorageVersion(Exception):
    """The apiVersion of a value in etcd cannot be determined. The message gives the reason."""


class StorageLayout(msgspec.Struct, frozen=True, kw_only=True):
    """Where an API server stores its objects in etcd.

    Attributes:
        prefix: The etcd key prefix.
        overridden_resources: The resources ("group/resource") that are stored in a separate etcd
            cluster.
    """

    prefix: str = DEFAULT_PREFIX
    overridden_resources: tuple[str, ...] = ()


def layout_from_flags(flags: Sequence[str]) -> StorageLayout:
    """Return the etcd storage layout that an API server's flags configure."""
    overrides = value_of(flags, "--etcd-servers-overrides") or ""
    return StorageLayout(
        prefix="/" + (value_of(flags, "--etcd-prefix") or DEFAULT_PREFIX).strip("/"),
        overridden_resources=tuple(
            o.partition("#")[0].strip("/") for o in overrides.split(",") if o
        ),
    )


async def read(
    gateway: Gateway,
    urls: Sequence[str],
    store: StorageLayout,
    suspects: Sequence[AtRiskResource],
    limit: int = PAGE_LIMIT,
) -> tuple[ScanFact, ...]:
    """Find objects that etcd stores in a version that the target Kubernetes release cannot read.

    Objects are fetched from the first reachable member, `limit` at a time. If one resource fails,
    the others are still checked.
    """
    facts: list[ScanFact] = []
    unchecked: dict[str, list[str]] = {}
    for suspect in suspects:
        if f"{suspect.group}/{suspect.resource}" in store.overridden_resources:
            reason = "the data is in a separate etcd cluster (--etcd-servers-overrides)"
            unchecked.setdefault(reason, []).append(suspect.name)
            continue
        try:
            found, why = await _scan_resource(gateway, urls, store, suspect, limit)
        except PawlError as error:
            facts.append(UnavailableSource(where=f"etcd/{suspect.name}", why=str(error)))
            if isinstance(error, Unreachable):
                break  # no member is reachable, so the other resources would fail too
            continue
        facts += found
        if why:
            unchecked.setdefault(why, []).append(suspect.name)
    facts += [
        UnavailableSource(
            where="etcd", why=f"cannot determine the storage version of {', '.join(names)}: {why}"
        )
        for why, names in unchecked.items()
    ]
    return tuple(facts)


async def _scan_resource(
    gateway: Gateway, urls: Sequence[str], store: StorageLayout, suspect: AtRiskResource, limit: int
) -> tuple[list[ScanFact], str]:
    """Read the objects of one resource from etcd, and return the scan results for the API versions
    in which they are stored. Also return an error message if a value could not be decoded."""
    root = f"{store.prefix}/{suspect.resource}/".encode()
    start, end = root, root[:-1] + bytes([root[-1] + 1])
    counts: dict[str, int] = {}
    examples: dict[str, list[str]] = {}
    total, decode_error = 0, ""
    while True:
        page = await _read_page(gateway, urls, start, end, limit)
        for pair in page.kvs:
            total += 1
            try:
                version = stored_api_version(pair.value)
            except UnknownStorageVersion as error:
                decode_error = str(error)
                continue
            if version in suspect.versions:
                counts[version] = counts.get(version, 0) + 1
                if len(keys := examples.setdefault(version, [])) < MAX_EXAMPLES:
                    keys.append(pair.key[len(root) :].decode(errors="replace"))
        if not page.more or not page.kvs:
            break
        start = page.kvs[-1].key + b"\0"
    facts: list[ScanFact] = [ScannedCount(what="values in etcd", objects=total)] if total else []
    facts += [
        UnreadableObjects(
            resource=suspect.resource,
            kind=suspect.kind,
            api_version=version,
            count=count,
            examples=tuple(examples[version]),
        )
        for version, count in sorted(counts.items())
    ]
    return facts, decode_error


async def _read_page(
    gateway: Gateway, urls: Sequence[str], start: bytes, end: bytes, limit: int
) -> RangePage:
    error = Unreachable("no etcd member is known")
    for url in urls:
        try:
            return await gateway.page(url, start, end, limit)
        except Unreachable as member_error:
            error = member_error
    raise error


def stored_api_version(value: bytes) -> str:
    """Return the apiVersion of a value in etcd. Raises `UnknownStorageVersion` if it cannot be
    decoded."""
    if value.startswith(PROTOBUF):
        # Field 1 of runtime.Unknown is the TypeMeta, and field 1 of TypeMeta is the apiVersion.
        try:
            return _first_field(_first_field(value[len(PROTOBUF) :])).decode()
        except (IndexError, ValueError) as error:
            raise UnknownStorageVersion("the value is not valid protobuf") from error
    if value.startswith(b"{"):
        try:
            return decode_json(value, _TypeMeta).api_version
        except msgspec.DecodeError as error:
            raise UnknownStorageVersion("the value is not valid JSON") from error
    if value.startswith(ENCRYPTED):
        raise UnknownStorageVersion("the value is encrypted at rest")
    raise UnknownStorageVersion("the value has an unsupported encoding")


class _TypeMeta(msgspec.Struct, rename="camel"):
    api_version: str = ""


def _first_field(message: bytes) -> bytes:
    """Return field 1 of a protobuf message. The field must be first and length-delimited."""
    if message[0] != 0x0A:
        raise ValueError("field 1 does not come first")
    length, offset = _varint(message, 1)
    if offset + length > len(message):
        raise IndexError("the message is truncated")
    return message[offset : offset + length]


def _varint(message: bytes, offset: int) -> tuple[int, int]:
    number = shift = 0
    while True:
        byte = message[offset]
        number |= (byte & 0x7F) << shift
        offset, shift = offset + 1, shift + 7
        if byte < 0x80:
            return number, offset
