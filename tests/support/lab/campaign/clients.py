"""Records which etcd members and API servers serve requests. Uses only the standard library."""

import json
import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from support.lab.campaign.checker import API, BALANCER, ETCD, Sample

INTERVAL_SECONDS = 0.5
TIMEOUT_SECONDS = 2.0


def _tls(pki: Path, ca: str, client: str) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=pki / f"{ca}.crt")
    context.load_cert_chain(pki / f"{client}.crt", pki / f"{client}.key")
    return context


def _encode(text: str) -> str:
    return b64encode(text.encode()).decode()


def poll_balancer(request: Callable[[], bool], servers: int, ticks: Iterable[object]) -> None:
    """Send one request at each tick, or one for each server at once after a failure.

    Other clients also advance the round robin, so single requests can all reach one failed server.
    """
    failures = 0
    with ThreadPoolExecutor(servers) as threads:
        for _ in ticks:
            sent = [threads.submit(request) for _ in range(servers if failures else 1)]
            failures = sum(not each.result() for each in sent)


class Clients:
    """Writes to each etcd member, and reads from each API server and the load balancer.

    Args:
        addresses: The IP addresses of the control plane hosts and of `BALANCER`.
        source: The local address, which differs from pawl's.
        pki: The lab's certificate directory.
    """

    def __init__(self, addresses: Mapping[str, str], source: str, pki: Path) -> None:
        self._addresses, self._source = addresses, source
        self._members = [host for host in addresses if host != BALANCER]
        self._tls = {2379: _tls(pki, "etcd-ca", "pawl-etcd-client"), 6443: _tls(pki, "ca", "admin")}
        self.samples: list[Sample] = []
        self.acknowledged: set[str] = set()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send requests for the duration of a `with` block."""
        stop = threading.Event()

        def repeat(component: str, host: str) -> None:
            with closing(self._connect(component, host, TIMEOUT_SECONDS)) as connection:
                while not stop.wait(INTERVAL_SECONDS):
                    if not self._sample(component, host, connection):
                        connection.close()

        def read_through_balancer() -> bool:  # The balancer picks a server per connection.
            with closing(self._connect(API, BALANCER, TIMEOUT_SECONDS)) as connection:
                return self._sample(API, BALANCER, connection)

        ticks, servers = iter(lambda: stop.wait(INTERVAL_SECONDS), True), len(self._members)
        with ThreadPoolExecutor(2 * len(self._addresses)) as threads:
            loops = [threads.submit(repeat, c, host) for c in (ETCD, API) for host in self._members]
            loops.append(threads.submit(poll_balancer, read_through_balancer, servers, ticks))
            try:
                yield
            finally:
                stop.set()
            for loop in loops:
                loop.result()

    def stored(self) -> dict[str, set[str]]:
        """Return the written keys that each etcd member has."""
        query = {"key": _encode("/campaign/"), "range_end": _encode("/campaign0")}
        keys = {}
        for host in self._members:
            with closing(self._connect(ETCD, host, 60)) as connection:
                reply = _request(connection, "/v3/kv/range", query)
            keys[host] = {kv["key"] for kv in reply.get("kvs", ())}
        return keys

    def _sample(self, component: str, host: str, connection: HTTPSConnection) -> bool:
        """Send and record one request, and return whether it succeeded."""
        request = self._write if component == ETCD else _read
        start, ok = time.time(), True
        try:
            request(connection)
        except OSError, HTTPException:
            ok = False
        self.samples.append(Sample(component, host, start, time.time(), ok))
        return ok

    def _write(self, connection: HTTPSConnection) -> None:
        key = _encode(f"/campaign/{connection.host}/{time.time_ns()}")
        _request(connection, "/v3/kv/put", {"key": key})
        self.acknowledged.add(key)

    def _connect(self, component: str, host: str, timeout: float) -> HTTPSConnection:
        port = 2379 if component == ETCD else 6443
        return HTTPSConnection(
            self._addresses[host],
            port,
            context=self._tls[port],
            timeout=timeout,
            source_address=(self._source, 0),
        )


def _read(connection: HTTPSConnection) -> None:
    _request(connection, "/api/v1/namespaces/default")  # a linearizable read from etcd


def _request(connection: HTTPSConnection, path: str, body: object = None) -> Any:
    connection.request("POST" if body else "GET", path, json.dumps(body) if body else None)
    response = connection.getresponse()
    if response.status != 200:
        raise HTTPException(response.status)
    return json.load(response)
