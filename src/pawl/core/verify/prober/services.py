"""Service probes, which simulate users of a workload with a new connection for each request.

With `node_port`, the probe acts like a cloud load balancer in front of a NodePort. It polls the API
every second for nodes that are Ready and not being removed, and tries the next node if a connection
is refused. Only the connection is retried: an error after the request was sent counts as a failure.
"""

import asyncio
import ssl
import time
from contextlib import suppress
from urllib.parse import urlsplit, urlunsplit

import msgspec
lazy import httpx2

from pawl.core.kubeconfig.proxies import environment_proxy
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.endpoints import is_ip, with_port
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.api_common import has_ready_condition
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.probe_records import Request
from pawl.core.model.settings.probes import ServiceProbe
from pawl.core.verify.prober.apiclient import ApiClient
from pawl.core.verify.prober.http1 import Http1Connection
from pawl.core.verify.prober.pacing import every
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.transport import (
    AttemptFailed,
    ConnectionLost,
    DialFailed,
    HttpRequest,
    NotProcessed,
    Tunnel,
)
lazy from pawl.core.kubeconfig.http_clients import async_http_client

DIAL_SECONDS = 0.5
_HEADERS = {"connection": "close", "user-agent": "pawl-probe"}
_Target = tuple[str, int, str, ssl.SSLContext | None]
"""The host, port, request path and TLS context of a probe target."""


class NodeList:
    """Tracks the addresses of the nodes that a cloud load balancer would currently use."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self.addresses: tuple[str, ...] = ()

    async def run(self) -> None:
        while True:
            outcome = await self._client.request(
                "nodes", HttpRequest("GET", "/api/v1/nodes?limit=500")
            )
            if outcome.record.ok and outcome.answer is not None:
                with suppress(msgspec.DecodeError):  # keep the known nodes, as after an error
                    nodes = decode_json(outcome.answer.body, _NodeList).items
                    found = tuple(filter(None, map(eligible_address, nodes)))
                    self.addresses = found or self.addresses
            await asyncio.sleep(1.0)


class _NodeList(msgspec.Struct):
    items: tuple[NodePart, ...]


def eligible_address(node: NodePart) -> str:
    """Return the node's internal address if a load balancer would use it, else ""."""
    if node.metadata.deleted:
        return ""
    if external_traffic.exclusion_of(node.metadata.labels or {}, node.spec.taints or ()):
        return ""
    if not has_ready_condition(node.status.conditions):
        return ""
    # The kubelet sets the addresses, and the API does not validate them.
    addresses = (a.address for a in node.status.addresses or () if a.type == "InternalIP")
    return next((ip for ip in addresses if is_ip(ip) and "%" not in ip), "")


class ServiceProber:
    """Sends HTTP GET requests to one Service at a fixed rate and records the results."""

    def __init__(
        self,
        probe: ServiceProbe,
        nodes: NodeList,
        sink: Sink,
        *,
        per_second: float,
        deadline: float,
        tunnel: Tunnel | None = None,
    ) -> None:
        self._tunnel = tunnel
        self._probe = probe
        self._nodes = nodes
        self._sink = sink
        self._per_second = per_second
        self._deadline = deadline
        self._turn = 0
        secure = any(urlsplit(u).scheme == "https" for u in probe.urls)
        self._tls = client_context() if secure else None

    async def run(self) -> None:
        if self._per_second > 0:
            await every(lambda: 1 / self._per_second, self._send_request)

    def _targets(self) -> list[_Target]:
        found: list[_Target]
        if self._probe.node_port:
            addresses, port = self._nodes.addresses, self._probe.node_port
            found = [(a, port, self._probe.path, None) for a in addresses]
        else:
            found = [self._target(u) for u in self._probe.urls]
        self._turn += 1
        cut = self._turn % len(found) if found else 0
        return found[cut:] + found[:cut]

    def _target(self, url: str) -> _Target:
        parts = urlsplit(url)
        tls = self._tls if parts.scheme == "https" else None
        path = urlunsplit(("", "", parts.path or "/", parts.query, ""))
        return parts.hostname or "", parts.port or (443 if tls else 80), path, tls

    async def _send_request(self) -> None:
        targets = self._targets()
        if not targets:
            return
        started_at, started = time.time(), time.monotonic()
        status, error, rules, tries, target = 0, "", [], 0, ""
        try:
            async with asyncio.timeout(self._deadline):
                for host, port, path, tls in targets:
                    tries += 1
                    target = f"{host}:{port}"
                    try:
                        last = tries == len(targets)
                        status = await self._get(host, port, path, tls, last=last)
                        error = "" if status == 200 else f"status {status}"
                        break
                    except (DialFailed, NotProcessed) as failure:
                        error = f"{type(failure).__name__}: {failure}"
                        rules.append("next-node")
                    except AttemptFailed as failure:
                        error = f"{type(failure).__name__}: {failure}"
                        break
        except TimeoutError:
            error = f"no response within {self._deadline:g} s"
        self._sink.write(
            Request(
                at=round(started_at, 4),
                probe=f"service {self._probe.name}",
                op="get",
                ms=round((time.monotonic() - started) * 1000, 2),
                status=status,
                tries=tries,
                rules=tuple(rules),
                error=error,
                target=target,
            )
        )

    async def _get(
        self, host: str, port: int, path: str, tls: ssl.SSLContext | None, *, last: bool
    ) -> int:
        """Send an HTTP GET and return its status code. The connect timeout does not apply if this
        is the `last` address to try."""
        url = f"{'https' if tls else 'http'}://{with_port(host, port)}{path}"
        if self._probe.urls and not self._tunnel and environment_proxy(url):
            return await _get_through_proxy(url, tls)
        try:
            async with asyncio.timeout(None if last else DIAL_SECONDS):
                connection = await Http1Connection.open(host, port, tls, tunnel=self._tunnel)
        except TimeoutError as error:
            raise DialFailed("no connection within 0.5 s") from error
        try:
            return await connection.status(HttpRequest("GET", path, headers=_HEADERS))
        finally:
            connection.close()


async def _get_through_proxy(url: str, tls: ssl.SSLContext | None) -> int:
    """Send an HTTP GET through the environment's proxy, and return its status code."""
    try:
        async with (
            async_http_client(tls, timeout=None) as client,
            client.stream("GET", url, headers=_HEADERS) as response,
        ):
            return response.status_code
    except httpx2.ProxyError as error:
        raise DialFailed(str(error)) from error
    except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
        raise ConnectionLost(type(error).__name__) from error
