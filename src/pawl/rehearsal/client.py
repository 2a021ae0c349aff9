"""A blocking JSON client for the API server and etcd inside the sandbox.

A rehearsal sends thousands of small requests and competes with the control plane for CPU time, so
it uses the standard library's client, with one connection per thread.
"""

from __future__ import annotations

import http.client
import ssl
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

import msgspec

from pawl.rehearsal.credentials import API_PORT, path_of
from pawl.rehearsal.objects import CANARY_NAMESPACE, Json, Key, Observation, Resource

T = TypeVar("T")
R = TypeVar("R")
TIMEOUT_SECONDS = 90.0
"""This exceeds the API server's default request timeout of 60 s."""
RETRY_DELAYS = (0.2, 1.0, 3.0)
PAGE_SIZE = 500
_NOT_OBSERVED = ("events", "leases", "leasecandidates", "secrets")


class Response(NamedTuple):
    """An HTTP response. `status` is 0 if the server did not respond."""

    status: int
    body: Json
    warnings: list[str]

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_transient(self) -> bool:
        return self.status in (0, 429) or self.status >= 500


class Client:
    """A client for one port on the loopback interface, with TLS if the port is the API server's."""

    def __init__(self, port: int = API_PORT) -> None:
        self._port = port
        self._local = threading.local()
        self._pool = ThreadPoolExecutor(4)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(path_of("ca.crt"))
        self._tls.load_cert_chain(path_of("admin.crt"), path_of("admin.key"))

    def connect(self, timeout: float | None = TIMEOUT_SECONDS) -> http.client.HTTPConnection:
        """Return a new connection."""
        if self._port != API_PORT:
            return http.client.HTTPConnection("127.0.0.1", self._port, timeout)
        return http.client.HTTPSConnection(
            "127.0.0.1", API_PORT, timeout=timeout, context=self._tls
        )

    def send_once(self, method: str, path: str, body: Json | None = None) -> Response:
        """Send a request. A PATCH is a JSON merge patch, which keeps all other fields unchanged."""
        if not hasattr(self._local, "connection"):
            self._local.connection = self.connect()
        connection = self._local.connection
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            encoded = None if body is None else msgspec.json.encode(body)
            connection.request(method, path, encoded, {"Content-Type": kind})
            response = connection.getresponse()
            data = response.read()
            decoded = msgspec.json.decode(data) if data.startswith(b"{") else {"text": data}
        except (OSError, http.client.HTTPException, msgspec.DecodeError):
            connection.close()
            return Response(0, {}, [])
        return Response(response.status, decoded, response.headers.get_all("Warning") or [])

    def send(self, method: str, path: str, body: Json | None = None) -> Response:
        """Send a request, and retry it after a transient error while the server is running."""
        response = self.send_once(method, path, body)
        for delay in RETRY_DELAYS:
            if not response.is_transient:
                break
            time.sleep(delay if response.status else 0)
            response = self.send_once(method, path, body)
        return response

    def map(self, function: Callable[[T], R], items: Iterable[T]) -> list[R]:
        """Call a function that sends requests for each item, several at a time."""
        return list(self._pool.map(function, items))


def list_objects(api: Client, url: str) -> tuple[int, list[Json]]:
    """Return the HTTP status and all objects of a collection, without their managed fields."""
    items: list[Json] = []
    token = ""
    while True:
        response = api.send("GET", f"{url}?limit={PAGE_SIZE}&timeout=30s&continue={quote(token)}")
        if not response.is_success:
            return response.status, []
        for item in response.body.get("items") or ():
            item["metadata"].pop("managedFields", None)
            items.append(item)
        if not (token := response.body["metadata"].get("continue")):
            return response.status, items


def observe(api: Client) -> Observation:
    """Read every object that the API server serves, except events, Leases and the canary."""
    result = Observation(resources=_discover(api))
    lists = api.map(lambda each: list_objects(api, each.url()), result.resources.values())
    for name, (status, items) in zip(result.resources, lists, strict=True):
        if status != 200:
            result.unlistable[name] = status
        for item in items:
            key = Key(name, item["metadata"].get("namespace", ""), item["metadata"]["name"])
            if key.namespace != CANARY_NAMESPACE:
                result.objects[key] = item
    return result


def _discover(api: Client) -> dict[str, Resource]:
    def describe(version: str) -> Any:
        path = "/api/v1" if version == "v1" else f"/apis/{version}"
        return api.send("GET", path).body.get("resources") or ()

    groups = api.send("GET", "/apis").body.get("groups") or ()
    # Each group lists its preferred version first.
    versions = ["v1", *(each["groupVersion"] for group in groups for each in group["versions"])]
    resources: dict[str, Resource] = {}
    for version, entries in zip(versions, api.map(describe, versions), strict=True):
        for entry in entries:
            resource = Resource(api_version=version, plural=entry["name"], kind=entry["kind"])
            is_stored = {"list", "watch"} <= set(entry.get("verbs") or ())
            is_built_in = version == "v1" or resource.name.endswith(".k8s.io")
            if is_stored and not (is_built_in and resource.plural in _NOT_OBSERVED):
                resources.setdefault(resource.name, resource)
    return resources
