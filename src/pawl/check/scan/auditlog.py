"""Aggregate API server audit records into one summary per client and API.

Since Kubernetes 1.19, the API server annotates requests for deprecated APIs with
`k8s.io/deprecated` and `k8s.io/removed-release`. Relevant records can therefore be found with a
substring search, and the others are never parsed. Some alpha APIs are removed without being
deprecated; those are matched by the group and version in `objectRef`.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import ClientCalls
from pawl.core.model.json_input import decode_json
from pawl.core.release_data.rows import minor_sort_key

DEPRECATED = b'"k8s.io/deprecated":"true"'
_TIME = re.compile(rb'"requestReceivedTimestamp":"([^"]{10,40})"')
_MAX_SAMPLES = 5
"""The number of namespaces and source IPs to keep per client, which is enough to locate it."""


def search_patterns(verdicts: ApiVerdicts, running: str) -> tuple[bytes, ...]:
    """Return byte strings such that every relevant audit record contains at least one of them.

    Args:
        running: The cluster's current minor version, or "" if it is unknown.
    """
    patterns = {DEPRECATED: None}
    for row in verdicts.checker.release_data.apis:
        is_removed = row.removed and minor_sort_key(row.removed) <= minor_sort_key(verdicts.target)
        is_annotated = (
            running and row.deprecated and minor_sort_key(row.deprecated) <= minor_sort_key(running)
        )
        if (
            not is_removed
            or is_annotated
            or not row.group
            or not verdicts.is_served(row.api_version, row.kind)
        ):
            continue
        # A single pattern matches all *.k8s.io groups that have this version.
        group = ".k8s.io" if row.group.endswith(".k8s.io") else f'"apiGroup":"{row.group}'
        patterns[f'{group}","apiVersion":"{row.version}"'.encode()] = None
    return tuple(patterns)


def matching_lines(block: bytes, patterns: Sequence[bytes]) -> Iterator[bytes]:
    """Yield each line that contains one of the patterns, or all lines if there are no patterns."""
    if not patterns:
        yield from filter(None, block.split(b"\n"))
    spans: dict[int, int] = {}
    for pattern in patterns:
        offset = block.find(pattern)
        while offset >= 0:
            start = block.rfind(b"\n", 0, offset) + 1
            end = block.find(b"\n", offset)
            end = len(block) if end < 0 else end
            spans[start] = end
            offset = block.find(pattern, end)
    for start, end in sorted(spans.items()):
        yield block[start:end]


def first_timestamp_in(records: bytes) -> str:
    """Return the timestamp of the first audit record without parsing the JSON, or "" if none."""
    match = _TIME.search(records)
    return match[1].decode("ascii", "replace") if match else ""


class _User(msgspec.Struct):
    username: str


class _Ref(msgspec.Struct, rename="camel"):
    resource: str = ""
    namespace: str = ""
    api_group: str = ""
    api_version: str = ""


class _Record(msgspec.Struct, rename="camel"):
    """An audit record. If the host aggregated its records, `count` is the number of requests."""

    user: _User
    count: int = 1
    stage: str = ""
    verb: str = ""
    source_ips: tuple[str, ...] = msgspec.field(name="sourceIPs", default=())
    user_agent: str = ""
    object_ref: _Ref | None = None
    received: str = msgspec.field(name="requestReceivedTimestamp", default="")
    annotations: dict[str, str] | None = None


@dataclass(slots=True)
class _Client:
    verbs: set[str] = field(default_factory=set)
    namespaces: set[str] = field(default_factory=set)
    addresses: set[str] = field(default_factory=set)
    count: int = 0
    last: str = ""
    removed: str = ""
    deprecated: bool = False


class CallAggregator:
    """Aggregates one host's audit records by client and API. Memory use grows only with clients."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._clients: dict[tuple[str, str, str, str], _Client] = {}
        self.unparsable = 0

    def add(self, line: bytes) -> None:
        try:
            record = decode_json(line, _Record)
        except msgspec.DecodeError:
            self.unparsable += 1
            return
        if record.stage == "RequestReceived":
            return
        ref = record.object_ref or _Ref()
        api_version = f"{ref.api_group}/{ref.api_version}" if ref.api_group else ref.api_version
        audit_annotations = record.annotations or {}
        identity = (record.user.username, record.user_agent[:200], api_version, ref.resource)
        client = self._clients.setdefault(identity, _Client())
        client.count += record.count
        client.verbs.add(record.verb)
        for samples, values in (
            (client.namespaces, (ref.namespace,)),
            (client.addresses, record.source_ips),
        ):
            samples.update(v for v in values if v and len(samples) < _MAX_SAMPLES)
        client.last = max(client.last, record.received)
        client.removed = max(client.removed, audit_annotations.get("k8s.io/removed-release", ""))
        client.deprecated |= audit_annotations.get("k8s.io/deprecated") == "true"

    def facts(self) -> tuple[ClientCalls, ...]:
        return tuple(
            ClientCalls(
                host=self._host,
                user=user,
                agent=agent,
                api_version=api_version,
                resource=resource,
                verbs=tuple(sorted(c.verbs)),
                namespaces=tuple(sorted(c.namespaces)),
                addresses=tuple(sorted(c.addresses)),
                count=c.count,
                last=c.last,
                removed=c.removed,
                deprecated=c.deprecated,
            )
            for (user, agent, api_version, resource), c in self._clients.items()
        )
