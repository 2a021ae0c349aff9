"""A Kubernetes API client that detects user impact. It uses only the standard library."""

import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path

from support.lab.leader_transfers import overlaps_transfer

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
READ_INTERVAL_SECONDS, WRITE_INTERVAL_SECONDS = 0.2, 2.0
TIMEOUT_SECONDS = 30.0
MAX_RETRIES = 10
"""How often client-go repeats a request whose response has a Retry-After header."""


class ApiUser:
    """Creates, lists and watches ConfigMaps for the duration of a `with` block.

    The block fails if a request failed, if the watch missed a ConfigMap, or if the watch's
    connection broke. An API server that shuts down gracefully ends each watch with a complete
    response, so the watch detects an abrupt stop even if no other request is in flight. A write
    may fail during a transfer of etcd's leadership.

    Args:
        address: The IP address of the load balancer.
        pki: The directory with ca.crt, admin.crt and admin.key.
    """

    def __init__(self, address: str, pki: Path) -> None:
        self._address = address
        self._tls = ssl.create_default_context(cafile=pki / "ca.crt")
        self._tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self._label = f"user-{time.time_ns()}"
        self._path = f"{CONFIG_MAPS}?labelSelector={self._label}"
        self._version = json.load(self.request("GET", self._path))["metadata"]["resourceVersion"]
        self._created: set[str] = set()
        self._watched: set[str] = set()
        self.failures: list[str] = []
        self._rejected_writes: list[tuple[float, float]] = []
        """The Unix times at which each write with status 500 began and ended."""
        self.requests = 0
        self._stop_writes, self._stop_reads = threading.Event(), threading.Event()

    def __enter__(self) -> None:
        self._writer = self._repeat(self._create, WRITE_INTERVAL_SECONDS, self._stop_writes)
        self._repeat(self._list, READ_INTERVAL_SECONDS, self._stop_reads)
        self._repeat(self._watch, READ_INTERVAL_SECONDS, self._stop_reads)

    def __exit__(self, error_type: object, *_: object) -> None:
        self._stop_writes.set()
        self._writer.join()
        end = time.monotonic() + TIMEOUT_SECONDS
        while not error_type and self._created - self._watched and time.monotonic() < end:
            time.sleep(0.1)
        self._stop_reads.set()
        if not error_type:
            dropped = sum(overlaps_transfer(*period) for period in self._rejected_writes)
            assert len(self.failures) == dropped, "\n".join(
                ["API requests failed:", *self.failures]
            )
            assert self._created, "nothing was measured"
            stored = json.load(self.request("GET", self._path))["items"]
            assert {item["metadata"]["name"] for item in stored} == self._created == self._watched

    @contextmanager
    def measuring(self) -> Iterator[None]:
        """Send the same requests, but only record them in `requests` and `failures`."""
        self.__enter__()
        try:
            yield
        finally:
            self._stop_writes.set()
            self._stop_reads.set()

    def count_writes(self) -> tuple[int, int]:
        """Return the number of acknowledged ConfigMaps, and how many of them are missing."""
        created = set(self._created)  # The writer may continue during the read.
        stored = json.load(self.request("GET", self._path))["items"]
        return len(created), len(created - {item["metadata"]["name"] for item in stored})

    def _repeat(
        self, operation: Callable[[], None], seconds: float, stop: threading.Event
    ) -> threading.Thread:
        def loop() -> None:
            while not stop.is_set():
                self.requests += 1
                try:
                    operation()
                except Exception as error:
                    self.failures.append(f"{time.strftime('%X')} {operation.__name__}: {error!r}")
                stop.wait(seconds)

        thread = threading.Thread(target=loop, daemon=True)
        thread.start()
        return thread

    def request(self, method: str, path: str, body: str | None = None) -> HTTPResponse:
        """Send a request on a new connection, and raise `HTTPException` unless it succeeds."""
        headers = {"Content-Type": "application/json", "Connection": "close"}
        for _ in range(1 + MAX_RETRIES):
            client = HTTPSConnection(
                self._address, 6443, context=self._tls, timeout=TIMEOUT_SECONDS
            )
            client.request(method, path, body, headers)
            response = client.getresponse()
            if response.status < 300:
                return response
            message = response.read()
            if not (delay := response.getheader("Retry-After")):
                break
            time.sleep(int(delay))
        raise HTTPException(response.status, message)

    def _create(self) -> None:
        name = f"user-{time.time_ns()}"
        body = json.dumps({"metadata": {"name": name, "labels": {self._label: ""}}})
        began = time.time()
        try:
            self.request("POST", CONFIG_MAPS, body).read()
        except HTTPException as error:
            if error.args[:1] == (500,):
                self._rejected_writes.append((began, time.time()))
            raise
        self._created.add(name)

    def _list(self) -> None:
        self.request("GET", "/api/v1/namespaces?resourceVersion=0").read()

    def _watch(self) -> None:
        """Watch until the server ends the response. Like an informer, list again after 410 Gone."""
        rest = b""
        with self.request("GET", f"{self._path}&watch=1&resourceVersion={self._version}") as body:
            while data := body.read1():  # Unlike readline, this raises if the body is truncated.
                *lines, rest = (rest + data).split(b"\n")
                for event in map(json.loads, lines):
                    found = event["object"]
                    if found.get("code") == 410:
                        found = json.load(self.request("GET", self._path))
                    elif event["type"] == "ERROR":
                        raise HTTPException(found)
                    self._watched |= {i["metadata"]["name"] for i in found.get("items", [found])}
                    self._version = found["metadata"]["resourceVersion"]
