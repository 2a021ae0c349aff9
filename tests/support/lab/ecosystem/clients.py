"""Clients that measure application outages. They share no code with pawl and never retry."""

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from typing import Any

import psycopg

INGRESS_PORT, DATABASE_PORT = 30090, 30432
INTERVAL_SECONDS = 0.25
TIMEOUT_SECONDS = 3
MAX_HANG_SECONDS = 60
"""The time for which all requests of a client can hang before it delays any other request."""
OUTAGE_SECONDS = 2.0
"""A longer period without a successful response is an outage."""
Request = Callable[[], None]
"""Sends one request on a new connection, and raises an exception if it fails."""


def http_get(address: str, path: str, port: int = INGRESS_PORT) -> None:
    """Send a request to a NodePort, by default that of the ingress controller."""
    with closing(HTTPConnection(address, port, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", path)
        if (status := connection.getresponse().status) != 200:
            raise HTTPException(f"status {status}")


class Database:
    """Writes rows to the PostgreSQL primary, and remembers the committed ones."""

    def __init__(self, address: str) -> None:
        self._address = address
        self.committed: set[int] = set()

    def write(self) -> None:
        key = time.time_ns()
        with self._connect() as connection:
            connection.execute("insert into writes values (%s)", [key])
            self.committed.add(key)

    def lost_writes(self) -> set[int]:
        with self._connect() as connection:
            return self.committed - {key for (key,) in connection.execute("select id from writes")}

    def _connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(
            f"postgresql://app@{self._address}:{DATABASE_PORT}/app?sslmode=disable",
            autocommit=True,
            connect_timeout=TIMEOUT_SECONDS,
            keepalives_idle=TIMEOUT_SECONDS,
            tcp_user_timeout=TIMEOUT_SECONDS * 1000,
        )


def succeeds(request: Request) -> bool:
    try:
        request()
    except OSError, HTTPException, psycopg.Error:
        return False
    return True


@dataclass
class Responses:
    """The Unix times at which one client started, received responses and stopped."""

    start: float = field(default_factory=time.time)
    end: float = 0.0
    succeeded: list[float] = field(default_factory=list)
    failed: list[float] = field(default_factory=list)

    def outages(self) -> list[tuple[float, float]]:
        """Return the start and the end of each outage."""
        times = sorted([self.start, *self.succeeded, self.end])
        return [(start, end) for start, end in pairwise(times) if end - start > OUTAGE_SECONDS]


@contextmanager
def traffic(
    requests: Mapping[str, Request], interval: float = INTERVAL_SECONDS
) -> Iterator[dict[str, Responses]]:
    """Send each request every `interval` seconds. One that hangs does not delay the next."""
    results = {name: Responses() for name in requests}
    stop = threading.Event()

    def send(name: str) -> None:
        times = results[name].succeeded if succeeds(requests[name]) else results[name].failed
        times.append(time.time())

    def schedule() -> None:
        while not stop.wait(interval):
            for name in requests:
                threads.submit(send, name)

    with ThreadPoolExecutor(len(requests) * int(MAX_HANG_SECONDS / interval)) as threads:
        scheduler = threads.submit(schedule)
        try:
            yield results
        finally:
            stop.set()
            scheduler.result()
            for responses in results.values():
                responses.end = time.time()
