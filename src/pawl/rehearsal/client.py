"""A blocking JSON client for the API server and etcd inside the sandbox.

A rehearsal sends thousands of small requests and competes with the control plane for CPU time, so
it uses the standard library's client, with one connection per thread.
"""

import http.client
import ssl
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.rehearsal.credentials import API_PORT, path_of
from pawl.rehearsal.objects import CANARY_NAMESPACE, Json, Key, Observation, Resource
from pawl.rehearsal.waiting import polls

TIMEOUT_SECONDS = 90.0
"""This exceeds the API server's default request timeout of 60 s."""
RETRY_SECONDS = {429: 15.0, 500: 1.0, 503: 5.0, 504: 5.0}
"""How long a request is retried, by status. The API server returns 429 while a cache is filling."""
MIN_ATTEMPTS = 3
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
            decoded = decode_json(data) if data.startswith(b"{") else {"text": data}
        except OSError, http.client.HTTPException, msgspec.DecodeError:
            connection.close()
            return Response(0, {}, [])
        return Response(response.status, decoded, response.headers.get_all("Warning") or [])

    def send(self, method: str, path: str, body: Json | None = None) -> Response:
        """Send a request, and retry it after an error that may be transient."""
        for attempt, elapsed in enumerate(polls(), 1):
            response = self.send_once(method, path, body)
            if not response.status:  # The connection may belong to a previous server.
                response = self.send_once(method, path, body)
            limit = RETRY_SECONDS.get(response.status)
            if limit is None or (elapsed > limit and attempt >= MIN_ATTEMPTS):
                break
        return response

    def map[T, R](self, function: Callable[[T], R], items: Iterable[T]) -> list[R]:
        """Call a function that sends requests for each item, several at a time."""
        return list(self._pool.map(function, items))


def list_objects(api: Client, url: str) -> tuple[int, list[Json]]:
    """Return the HTTP status and all objects of a collection, without their managed field sets."""
    items: list[Json] = []
    token = ""
    while True:
        response = api.send("GET", f"{url}?limit={PAGE_SIZE}&continue={quote(token)}")
        if not response.is_success:
            return response.status, []
        for item in response.body.get("items") or ():
            for entry in item["metadata"].get("managedFields") or ():
                entry.pop("fieldsV1", None)
            items.append(item)
        if not (token := response.body["metadata"].get("continue")):
            return response.status, items


def observe(api: Client) -> Observation:
    """Read every object that the API server serves, except events and Leases, and except the
    objects in the canary's namespace and in namespaces that are being deleted."""
    result = Observation(resources=_discover(api))
    urls = [resource.url() for resource in result.resources.values()]
    lists = dict(zip(result.resources, api.map(partial(list_objects, api), urls), strict=True))
    namespaces = (each["metadata"] for each in lists.get("namespaces", (0, []))[1])
    ignored = {CANARY_NAMESPACE, *(m["name"] for m in namespaces if "deletionTimestamp" in m)}
    for name, (status, items) in lists.items():
        if status != 200:
            result.unlistable[name] = status
        for item in items:
            key = Key(name, item["metadata"].get("namespace", ""), item["metadata"]["name"])
            if key.namespace not in ignored:
                result.objects[key] = item
    return result


def find_unreadable(api: Client, state: Observation) -> list[Key]:
    """Return the stored objects of unlistable resources that also cannot be read one at a time."""
    keys = [key for resource in state.unlistable for key in state.stored_objects(resource)]
    statuses = api.map(lambda key: api.send_once("GET", state.url(key)).status, keys)
    return [key for key, status in zip(keys, statuses, strict=True) if status not in (200, 404)]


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
