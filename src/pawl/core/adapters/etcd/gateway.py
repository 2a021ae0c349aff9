"""A client for etcd's JSON gateway (grpc-gateway), which decodes only the fields that pawl uses.

The gateway encodes 64-bit integers as strings and omits zero values. Errors are HTTP 4xx or 5xx
responses that contain the gRPC message. Every call goes directly to one member and has a timeout.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import msgspec

from pawl.core.adapters.bounded import (
    LineSplitter,
    read_body,
    request_bounded,
    stream_body,
    stream_request,
)
from pawl.core.adapters.deadlines import describe_request_failure, http_timeout
from pawl.core.adapters.etcd import grpc_hash
from pawl.core.adapters.served_certificate import served_certificate
from pawl.core.adapters.transports import TransportFactory, default_transport, keepalive_transport
from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import compaction
from pawl.core.model.facts.cluster import Certificate
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.access import EtcdConfig


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename=None):
    pass


class Header(_Message, frozen=True, kw_only=True):
    cluster_id: int = 0
    member_id: int = 0
    revision: int = 0


class Downgrade(_Message, frozen=True, kw_only=True):
    enabled: bool = False
    target: str = msgspec.field(name="targetVersion", default="")


class Status(_Message, frozen=True, kw_only=True):
    """The response of `maintenance/status`, which describes the etcd member that was queried."""

    header: Header = Header()
    version: str = ""
    db_size: int = msgspec.field(name="dbSize", default=0)
    db_in_use: int = msgspec.field(name="dbSizeInUse", default=0)
    leader: int = 0
    raft_index: int = msgspec.field(name="raftIndex", default=0)
    applied: int = msgspec.field(name="raftAppliedIndex", default=0)
    term: int = msgspec.field(name="raftTerm", default=0)
    storage_version: str = msgspec.field(name="storageVersion", default="")
    downgrade: Downgrade = msgspec.field(name="downgradeInfo", default=Downgrade())


class MemberEntry(_Message, frozen=True, kw_only=True):
    """One entry of the member list. A member that never started has no name and no client URL."""

    id: int = msgspec.field(name="ID", default=0)
    name: str = ""
    peer_urls: tuple[str, ...] = msgspec.field(name="peerURLs", default=())
    client_urls: tuple[str, ...] = msgspec.field(name="clientURLs", default=())
    learner: bool = msgspec.field(name="isLearner", default=False)


class MemberList(_Message, frozen=True, kw_only=True):
    members: tuple[MemberEntry, ...] = ()


class Alarm(_Message, frozen=True, kw_only=True):
    member: int = msgspec.field(name="memberID", default=0)
    alarm: str = ""


class Alarms(_Message, frozen=True, kw_only=True):
    alarms: tuple[Alarm, ...] = ()


class Range(_Message, frozen=True, kw_only=True):
    header: Header = Header()


class KeyValue(_Message, frozen=True, kw_only=True):
    key: bytes
    value: bytes = b""


class RangePage(_Message, frozen=True, kw_only=True):
    """One page of an etcd range query. `more` is true if more keys follow."""

    kvs: tuple[KeyValue, ...] = ()
    more: bool = False


class HashKV(_Message, frozen=True, kw_only=True):
    hash: int = 0
    compact_revision: int = 0


class Versions(_Message, frozen=True, kw_only=True):
    """The response of etcd's `/version` endpoint. `storage` was added in etcd 3.6."""

    cluster: str = msgspec.field(name="etcdcluster", default="")
    storage: str = ""


class UserList(_Message, frozen=True, kw_only=True):
    users: tuple[str, ...] = ()


class DowngradeResponse(_Message, frozen=True, kw_only=True):
    version: str = ""


class _Chunk(_Message, frozen=True, kw_only=True):
    blob: bytes = b""


class _Line(_Message, frozen=True, kw_only=True):
    result: _Chunk | None = None
    error: Any = None


class _Error(_Message, frozen=True, kw_only=True):
    message: str = ""
    error: Any = ""


BUSY = (408, 499, 503, 504)
"""HTTP statuses of the gRPC codes Canceled, Unavailable and DeadlineExceeded, which etcd returns
for "no leader", "leader changed" and "request timed out" (api/v3rpc/rpctypes/error.go)."""
_USER_REQUIRED = ("user name is empty", "CommonName of client", "etcdserver: permission denied")
"""Parts of the errors that etcd returns only if user authentication is enabled
(api/v3rpc/rpctypes/error.go and server/embed/serve.go)."""


def hex_id(number: int) -> str:
    """Return an etcd member or cluster ID in hexadecimal, as etcdctl prints it."""
    return f"{number:x}"


class Gateway:
    """Calls the JSON gateway of individual etcd members, identified by their client URL.

    `timeout` is the default timeout of a call, in seconds. `transport_factory` creates the HTTP
    transport.
    """

    def __init__(
        self,
        config: EtcdConfig,
        timeout: float,
        transport_factory: TransportFactory = default_transport,
    ) -> None:
        self._new_context = partial(
            etcd_context, Path(config.ca), Path(config.cert), Path(config.key)
        )
        context = self._new_context()
        self._transport_factory = transport_factory
        self._timeout = timeout
        self._client = httpx2.AsyncClient(
            verify=context,
            trust_env=False,
            timeout=http_timeout(timeout),
            transport=transport_factory(context) or keepalive_transport(context),
        )

    async def members(self, url: str) -> MemberList:
        """Return the etcd member list, using a linearizable read. etcd 3.4 may otherwise return
        stale data."""
        return await self.call(url, "cluster/member/list", {"linearizable": True}, MemberList)

    async def status(self, url: str) -> Status:
        return await self.call(url, "maintenance/status", {}, Status)

    async def alarms(self, url: str) -> Alarms:
        return await self.call(url, "maintenance/alarm", {"action": "GET"}, Alarms)

    async def read(self, url: str) -> Range:
        """Perform a linearizable read from an etcd member and return the response header. The key
        that is read need not exist.

        Success proves that the member has quorum, which a serializable read does not require.
        """
        request = {"key": "cGF3bA==", "count_only": True}  # "pawl"
        return await self.call(url, "kv/range", request, Range)

    async def page(self, url: str, start: bytes, end: bytes, limit: int) -> RangePage:
        """Return the keys and values in the range [start, end) from one etcd member, using a
        serializable read."""
        request = {"key": start, "range_end": end, "limit": limit, "serializable": True}
        return await self.call(url, "kv/range", request, RangePage)

    async def hash_kv(self, url: str, revision: int, timeout: float) -> HashKV:
        """Return the hash (HashKV) of an etcd member's keys up to a revision.

        The gateway serves HashKV from etcd 3.5.10 on (etcd-io/etcd#16490); older members are
        queried with gRPC on the same port.
        """
        request = {"revision": str(revision)}
        try:
            return await self.call(url, "maintenance/hashkv", request, HashKV, timeout)
        except EtcdRefused as error:
            if error.status != 404:
                raise
        return await self._grpc_hash_kv(url, revision, timeout)

    async def _grpc_hash_kv(self, url: str, revision: int, timeout: float) -> HashKV:
        context = self._new_context()  # a separate one, because a client sets its ALPN protocols
        try:
            async with httpx2.AsyncClient(
                verify=context,
                http2=True,
                trust_env=False,
                timeout=http_timeout(timeout),
                transport=self._transport_factory(context, http2=True),
            ) as client:
                response = await request_bounded(
                    client,
                    "POST",
                    url + grpc_hash.PATH,
                    timeout,
                    content=grpc_hash.encode_request(revision),
                    headers=grpc_hash.HEADERS,
                )
        except (httpx2.HTTPError, OSError) as error:
            raise self._unreachable(url, error, timeout) from error
        try:
            value, compact_revision = grpc_hash.decode_response(response.content)
        except ValueError as error:
            # The client does not expose trailers, which hold the cause. Usually the revision was
            # just compacted, so a retry can succeed.
            message = f"etcd at {url} returned no hash for revision {revision}"
            raise EtcdBusy(message, "no hash", response.status_code) from error
        return HashKV(hash=value, compact_revision=compact_revision)

    async def hashed_revision(self, url: str) -> int:
        """Return the revision for which an etcd member has cached the hash of its data (HashKV), or
        0 if there is none."""
        metrics = await self.metrics(url)
        try:
            return compaction.hashed_revision(metrics)
        except ValueError as error:
            raise Unreachable(f"etcd at {url} returned metrics that pawl cannot parse") from error

    async def metrics(self, url: str) -> str:
        """Return an etcd member's metrics in the Prometheus text format."""
        return (await self._request("GET", f"{url}/metrics", None, self._timeout)).text

    async def certificate(self, url: str) -> Certificate | None:
        return await served_certificate(self._client, url, self._timeout)

    async def versions(self, url: str) -> Versions:
        response = await self._request("GET", f"{url}/version", None, self._timeout)
        return self._decode(url, response, Versions)

    async def call[S: msgspec.Struct](
        self,
        url: str,
        method: str,
        request: dict[str, Any],
        response_type: type[S],
        timeout: float | None = None,
    ) -> S:
        """POST a request to a method of etcd's JSON gateway, and decode the response.

        Raises:
            Unreachable: The member did not return a valid response.
            EtcdRefused: etcd returned an error.
        """
        body = msgspec.json.encode(request)
        response = await self._request("POST", f"{url}/v3/{method}", body, timeout or self._timeout)
        return self._decode(url, response, response_type)

    async def snapshot(self, url: str, timeout: float) -> AsyncGenerator[bytes]:
        """Stream a snapshot from an etcd member. `timeout` is passed to `bounded.stream_body`.

        The caller must close the generator (see `contextlib.aclosing`). Errors that occur while the
        caller stores the data are not reported as etcd errors.
        """
        path = f"{url}/v3/maintenance/snapshot"
        try:
            async with stream_request(
                self._client, "POST", path, timeout, content=b"{}", timeout=http_timeout(timeout)
            ) as response:
                if response.status_code != 200:
                    self._raise_error(url, await read_body(response, timeout))
                async for chunk in self._chunks(url, stream_body(response, timeout)):
                    yield chunk
        except (httpx2.HTTPError, OSError) as error:  # ssl.SSLError is an OSError
            raise self._unreachable(url, error, timeout) from error

    async def _chunks(self, url: str, stream: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        lines = LineSplitter(f"etcd at {url}")
        async for data in stream:
            for line in lines.feed(data):
                if line.strip():
                    yield self._chunk(url, line)
        if lines.rest.strip():
            yield self._chunk(url, bytes(lines.rest))

    @staticmethod
    def _chunk(url: str, line: bytes) -> bytes:
        try:
            decoded = decode_json(line, _Line)
        except msgspec.DecodeError as error:
            raise Unreachable(f"etcd at {url} sent a malformed snapshot: {error}") from error
        if decoded.result is None:
            raise Unreachable(f"etcd at {url} aborted the snapshot: {decoded.error}")
        return decoded.result.blob

    async def _request(
        self, method: str, url: str, body: bytes | None, timeout: float
    ) -> httpx2.Response:
        for is_last_attempt in (False, True):
            try:
                response = await request_bounded(
                    self._client, method, url, timeout, content=body, timeout=http_timeout(timeout)
                )
            except (httpx2.RemoteProtocolError, httpx2.ReadError, httpx2.WriteError) as error:
                # The member closed a pooled connection when it last stopped, so retry once. All
                # calls that change state are safe to repeat (see the etcd port).
                if is_last_attempt:
                    raise self._unreachable(url, error, timeout) from error
            except (httpx2.HTTPError, OSError) as error:  # ssl.SSLError is an OSError
                raise self._unreachable(url, error, timeout) from error
            else:
                if response.status_code != 200:
                    self._raise_error(url, response)
                return response
        raise AssertionError("unreachable")

    @staticmethod
    def _unreachable(url: str, error: Exception, timeout: float) -> Unreachable:
        return Unreachable(f"etcd at {describe_request_failure(url, error, timeout)}")

    @staticmethod
    def _raise_error(url: str, response: httpx2.Response) -> None:
        try:
            body = decode_json(response.content, _Error)
            text = body.message or str(body.error)
        except msgspec.DecodeError:
            text = f"HTTP {response.status_code}"
            if response.status_code == 404:  # etcd 3.4 disables it if it has a configuration file
                text += "; check that etcd runs with `enable-grpc-gateway: true`"
        if any(marker in response.text for marker in _USER_REQUIRED):
            message = f"etcd at {url} has user authentication enabled (`etcdctl auth enable`)"
            raise EtcdUserRequired(message, text, response.status_code)
        kind = EtcdBusy if response.status_code in BUSY else EtcdRefused
        raise kind(f"etcd at {url} returned an error: {text}", text, response.status_code)

    @staticmethod
    def _decode[S: msgspec.Struct](
        url: str, response: httpx2.Response, response_type: type[S]
    ) -> S:
        try:
            # strict=False: the gateway's numbers are strings.
            return decode_json(response.content, response_type, strict=False)
        except msgspec.DecodeError as error:
            raise Unreachable(f"etcd at {url} returned an invalid response: {error}") from error

    async def aclose(self) -> None:
        await self._client.aclose()


class EtcdRefused(StepFailed):
    """etcd returned an error. `text` is etcd's message and `status` is the HTTP status."""

    def __init__(self, message: str, text: str, status: int) -> None:
        self.text = text
        self.status = status
        super().__init__(message)


class EtcdUserRequired(EtcdRefused):
    """etcd rejected the request because user authentication is enabled."""


class EtcdBusy(EtcdRefused, Unreachable):
    """etcd is temporarily unavailable, for example because it has no leader or a stalled disk.

    As with an unreachable member, the outcome of the request is unknown.
    """
