"""Reads the connections that redis_client.go has recorded in Redis. It shares no code with pawl."""

import json
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import NamedTuple

STRATEGIES = ("fixed", "backoff")


class Connection(NamedTuple):
    """One connection to Redis. Times are Unix milliseconds.

    Attributes:
        at: The time at which Redis recorded it.
        sessions: The number of the client's earlier connections.
        failures: The number of failed attempts that preceded it.
        started: The time at which the client started.
    """

    at: int
    strategy: str
    sessions: int
    failures: int
    started: int


def read_connections(address: str, port: int) -> list[Connection]:
    """Return the connections to the current Redis process, or none if it does not respond."""
    command = ["redis-cli", "-h", address, "-p", str(port), "--json"]
    command += ["XRANGE", "connections", "-", "+"]
    connections = []
    with suppress(subprocess.SubprocessError):
        done = subprocess.run(command, capture_output=True, timeout=3, check=True)
        for key, fields in json.loads(done.stdout):
            strategy, *numbers = fields[1::2]
            connections.append(Connection(int(key.partition("-")[0]), strategy, *map(int, numbers)))
    return connections


@contextmanager
def observe(address: str, port: int) -> Iterator[dict[int, list[Connection]]]:
    """Collect the connections of each Redis process, keyed by the time of its first connection.

    Redis loses its data when it moves, so it is polled.
    """
    processes: dict[int, list[Connection]] = {}
    stop = threading.Event()

    def poll() -> None:
        while not stop.wait(1):
            if connections := read_connections(address, port):
                processes[connections[0].at] = connections

    with ThreadPoolExecutor(1) as threads:
        polling = threads.submit(poll)
        try:
            yield processes
        finally:
            stop.set()
            polling.result()


def summarize(connections: list[Connection], strategy: str) -> dict[str, float]:
    """Return the reconnection statistics for one move of Redis and one strategy."""
    own = [c for c in connections if c.sessions and c.strategy == strategy]
    return {
        "reconnections": len(own),
        "failed attempts": sum(c.failures for c in own),
        "peak per second": max((sum(0 <= b.at - a.at < 1000 for b in own) for a in own), default=0),
        "seconds to the last": max((c.at - connections[0].at for c in own), default=0) / 1000,
    }
