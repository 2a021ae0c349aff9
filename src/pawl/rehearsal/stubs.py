"""Simulates the kubelets and the webhook servers, which do not exist in the sandbox."""

import contextlib
import http.client
import http.server
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.rehearsal.client import Client
from pawl.rehearsal.credentials import WEBHOOK_PORT, path_of
from pawl.rehearsal.objects import Json, Observation, controller_of, field, is_ready
from pawl.rehearsal.processes import start_thread

_LONG_AGO = "2000-01-01T00:00:00Z"
"""The time at which simulated pods became ready, so that `minReadySeconds` causes no wait."""


class Kubelets:
    """Starts new pods and completes deletions on the nodes that are Ready in the snapshot.

    The snapshot's pods keep their status. If no pod of an owner is ready in the snapshot, its new
    pods do not become ready either. Pods never finish.
    """

    def __init__(self, snapshot: Observation) -> None:
        self._nodes = {key.name for key, node in snapshot.of("nodes").items() if is_ready(node)}
        pods = [pod for pod in snapshot.of("pods").values() if pod["spec"].get("nodeName")]
        self._existing = {pod["metadata"]["uid"] for pod in pods}
        self._unready_owners = {controller_of(pod).get("uid") for pod in pods}
        self._unready_owners -= {controller_of(pod).get("uid") for pod in pods if is_ready(pod)}

    def run(self, api: Client) -> None:
        """Handle pods forever, and reconnect whenever the API server restarts."""
        pool = ThreadPoolExecutor(16)  # One thread would fall behind the controllers.
        while True:
            time.sleep(0.5)
            with (
                contextlib.closing(api.connect(timeout=None)) as connection,
                contextlib.suppress(OSError, http.client.HTTPException, msgspec.DecodeError),
            ):
                connection.request("GET", "/api/v1/pods?watch=true")
                for line in connection.getresponse():
                    event = decode_json(line)
                    is_change = event.get("type") in ("ADDED", "MODIFIED")
                    if is_change and (request := self.request_for(event["object"])):
                        pool.submit(api.send, *request)

    def request_for(self, pod: Json) -> tuple[str, str, Json] | None:
        """Return the method, path and body of the kubelet's request for a pod, if it needs one."""
        metadata = pod["metadata"]
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        identity = {"uid": metadata["uid"]}
        if pod["spec"].get("nodeName") not in self._nodes:
            return None
        if metadata.get("deletionGracePeriodSeconds"):
            return "DELETE", path, {"gracePeriodSeconds": 0, "preconditions": identity}
        if metadata["uid"] in self._existing or field(pod, "status", "phase") != "Pending":
            return None
        ready = str(controller_of(pod).get("uid") not in self._unready_owners)
        gates = (gate["conditionType"] for gate in pod["spec"].get("readinessGates") or ())
        conditions = dict.fromkeys(("PodScheduled", "Initialized"), "True")
        conditions |= dict.fromkeys(("ContainersReady", "Ready", *gates), ready)
        status = {
            "phase": "Running",
            "conditions": [
                {"type": name, "status": value, "lastTransitionTime": _LONG_AGO}
                for name, value in conditions.items()
            ],
        }
        return "PATCH", f"{path}/status", {"metadata": identity, "status": status}


class Webhooks:
    """Responds to all admission, conversion, authentication and authorization webhook requests.

    Attributes:
        calls: The API server's own requests to webhooks that `register` named, as (webhook,
            resource).
    """

    def __init__(self) -> None:
        self.calls: set[tuple[str, str]] = set()
        self._names: dict[str, str] = {}

    def register(self, name: str = "") -> str:
        """Return a URL for a webhook. If it has a name, the API server's calls are recorded."""
        path = f"/{len(self._names)}"
        self._names[path] = name
        return f"https://127.0.0.1:{WEBHOOK_PORT}{path}"

    def respond(self, path: str, review: Json) -> Json:
        """Allow a request, convert objects by changing only `apiVersion`, or reject a token."""
        reply = {"apiVersion": review["apiVersion"], "kind": review["kind"]}
        if not (request := review.get("request")):
            is_token = review["kind"] == "TokenReview"
            return reply | {"status": {"authenticated": False} if is_token else {"allowed": True}}
        if review["kind"] == "ConversionReview":
            version = {"apiVersion": request["desiredAPIVersion"]}
            converted = [each | version for each in request["objects"]]
            response = {"result": {"status": "Success"}, "convertedObjects": converted}
            return reply | {"response": {"uid": request["uid"], **response}}
        name, resource = self._names.get(path), request["resource"]["resource"]
        is_own = field(request, "userInfo", "username") == "system:apiserver"
        if name and is_own and resource != "events":
            self.calls.add((name, resource))
        return reply | {"response": {"uid": request["uid"], "allowed": True}}

    def serve(self) -> None:
        """Start the HTTPS server in the background."""
        respond = self.respond

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_POST(self) -> None:
                review = decode_json(self.rfile.read(int(self.headers["Content-Length"])))
                body = msgspec.json.encode(respond(self.path.partition("?")[0], review))
                head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d"
                self.wfile.write(head % len(body) + b"\r\n\r\n" + body)

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 1024

            def handle_error(self, *_: Any) -> None:
                """Ignore connection errors, which occur whenever an API server is stopped."""

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(path_of("server.crt"), path_of("server.key"))
        server = Server(("127.0.0.1", WEBHOOK_PORT), Handler)
        server.socket = tls.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        start_thread(server.serve_forever)
