"""Measure a lab externally: pod availability with watches, and user impact with requests.

`Measurement` runs in its own thread with its own connections, and does not depend on pawl's
reports.
"""

import asyncio
import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import httpx2
from _pod_availability import Pod, PodAvailability
from _traffic import ProbeStats, RedisConnections, send_messages, send_requests

from lab import workloads
from lab.cluster import Lab
from lab.probe import READY_TIMEOUT, NotReady, wait
from lab.roles.load_balancer import NODE_PORTS

NAMESPACE = workloads.NAMESPACE
SOLO, ECHO, REDIS = 30090, 30091, 30092
"""NodePorts of the Services that are added for the measurement."""
RATE = 8.0
"""Requests per second for each probe. The rate is low because the lab shares the same CPU cores."""
SOCKETS = 3
PROXY_SYNC_SECONDS = 2.0
"""Seconds after which a Ready pod is assumed to be reachable through its node. kube-proxy syncs at
most once per second (--iptables-min-sync-period), and drops the connections until then."""
HEARTBEAT_SECONDS, STALL_SECONDS = 0.1, 1.0
"""The heartbeat interval, and the heartbeat delay that indicates CPU starvation, in seconds."""
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"


def fixtures() -> list[workloads.Object]:
    """Return a single-replica app whose PDB blocks all evictions, and direct NodePort Services."""
    solo = workloads._deployment("solo", 1, {})
    solo["spec"]["template"]["spec"]["containers"][0]["image"] = "pawl.lab/web:1"
    pdb = workloads._pdb("solo")
    pdb["spec"] = {"minAvailable": 1, "selector": {"matchLabels": {"app": "solo"}}}
    return [
        pdb,
        _node_port_service("solo", "solo", SOLO, 8080),
        _node_port_service("echo", "web", ECHO, 8080),
        _node_port_service("redis-direct", "redis", REDIS, 6379),
        solo,
    ]


def _node_port_service(name: str, app: str, port: int, target: int) -> workloads.Object:
    service = workloads._service(name, target, port)
    service["spec"]["externalTrafficPolicy"] = "Local"
    service["spec"]["selector"] = {"app": app}
    return service


class Api:
    """A blocking admin client that retries while the lab's API server is unavailable."""

    def __init__(self, lab: Lab) -> None:
        pki: Path = lab.pki.directory
        self.context = ssl.create_default_context(cafile=str(pki / "ca.crt"))
        self.context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self.url = f"https://{lab.spec.network.load_balancer}:6443"
        self._client = httpx2.Client(verify=self.context, trust_env=False, timeout=15)

    def __call__(self, method: str, path: str, body: Any = None) -> Any:
        content_type = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        target = f"{path}?fieldManager=bench&force=true" if method == "PATCH" else path
        results: list[Any] = []

        def try_request() -> bool:
            try:
                response = self._client.request(
                    method, self.url + target, json=body, headers={"content-type": content_type}
                )
                results.append(response.raise_for_status().json())
            except httpx2.HTTPError as error:
                raise NotReady(str(error)) from error
            return True

        wait(f"{method} {path}", try_request)
        return results[0]

    def apply(self, items: Sequence[workloads.Object]) -> None:
        for item in items:
            self("PATCH", workloads.api_path(item), item)

    def wait_for_rollouts(self, seconds: float = READY_TIMEOUT) -> None:
        """Wait until all pods of the namespace's Deployments and StatefulSets are Ready."""
        end = time.monotonic() + seconds
        while True:
            items = [
                item
                for kind in ("deployments", "statefulsets")
                for item in self("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}")["items"]
            ]
            waiting = [i["metadata"]["name"] for i in items if not _is_rolled_out(i)]
            if not waiting:
                return
            assert time.monotonic() < end, f"not Ready: {waiting}"
            time.sleep(0.3)

    def wait_for_node_ports(self, seconds: float = READY_TIMEOUT) -> None:
        """Wait until each pod is reachable through its node's NodePort.

        A node and its pods become Ready shortly before kube-proxy routes to them. Connections
        refused in that interval are not caused by a workload move.
        """
        end = time.monotonic() + seconds
        for app, port in (("solo", SOLO), ("web", ECHO), ("redis", REDIS)):
            for pod in self("GET", f"{PODS}?labelSelector=app={app}")["items"]:
                address = (pod["status"]["hostIP"], port)
                while not _accepts_connections(address):
                    assert time.monotonic() < end, f"{app}: cannot connect to {address}"
                    time.sleep(0.1)


def _accepts_connections(address: tuple[str, int]) -> bool:
    try:
        socket.create_connection(address, timeout=1).close()
    except OSError:
        return False
    return True


def _is_rolled_out(item: dict[str, Any]) -> bool:
    status, desired = item.get("status", {}), item["spec"]["replicas"]
    return bool(
        status.get("observedGeneration", 0) >= item["metadata"]["generation"]
        and status.get("readyReplicas", 0) == status.get("replicas", 0) == desired
        and status.get("updatedReplicas", desired) == desired
    )


class Measurement:
    """Measures pod availability, request failures and Redis connections until it is stopped."""

    def __init__(self, lab: Lab, api: Api, old: Sequence[str], surging: Sequence[str]) -> None:
        self._lab, self._api = lab, api
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._stop_requested = asyncio.Event()
        self._ready = threading.Event()
        self._error: BaseException | None = None
        self.nodes: dict[str, str] = {}
        """The address of each node, by node name."""
        self.probes = {n: ProbeStats(n) for n in ("web", "backend", "solo", "websocket")}
        self.redis = RedisConnections()
        self.watch_restarts = 0
        """The number of times that a watch ended and was resumed. No events are lost."""
        self.stalls: list[tuple[float, float]] = []
        """(start, end) of each interval in which the host, and therefore the lab, was stalled."""
        items = [
            i
            for kind in ("deployments", "statefulsets")
            for i in api("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}")["items"]
        ]
        desired = {i["metadata"]["name"]: int(i["spec"]["replicas"]) for i in items}
        min_healthy = {}
        for b in api("GET", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets")[
            "items"
        ]:
            app, spec = b["spec"]["selector"]["matchLabels"]["app"], b["spec"]
            if "minAvailable" in spec:
                min_healthy[app] = int(spec["minAvailable"])
            else:
                min_healthy[app] = desired[app] - int(spec["maxUnavailable"])
        self.availability = PodAvailability(
            old_nodes=frozenset(old),
            desired=desired,
            min_healthy=min_healthy,
            surging=frozenset(surging),
            started_at=time.monotonic(),
        )

    def start(self) -> None:
        self._thread.start()
        if not self._ready.wait(30) or self._error is not None:
            raise RuntimeError("the measurement did not start") from self._error

    def stop(self) -> None:
        self._loop.call_soon_threadsafe(self._stop_requested.set)
        self._thread.join(30)
        self.availability.advance_to(time.monotonic())
        if self._error is not None:
            raise self._error

    def _run(self) -> None:
        try:
            self._loop.run_until_complete(self._watch())
        except BaseException as error:  # `stop` raises it in the caller's thread
            self._error = error
        finally:
            self._ready.set()

    async def _watch(self) -> None:
        async with httpx2.AsyncClient(
            verify=self._api.context,
            trust_env=False,
            base_url=self._api.url,
            timeout=httpx2.Timeout(10, read=None),
        ) as client:
            listed = (await client.get(PODS)).json()
            self.availability.started_at = time.monotonic()
            self.availability.record_initial_pods(listed["items"])
            nodes = (await client.get("/api/v1/nodes")).json()
            for n in nodes["items"]:
                self._on_node_event("ADDED", n)
            tasks = [
                self._stream_events(client, PODS, listed, self._on_pod_event),
                self._stream_events(client, "/api/v1/nodes", nodes, self._on_node_event),
                send_requests(self.probes["web"], self._load_balancer_targets("web"), RATE),
                send_requests(self.probes["backend"], self._load_balancer_targets("backend"), RATE),
                send_requests(self.probes["solo"], self._node_port_targets("solo", SOLO), RATE),
                *(
                    send_messages(
                        self.probes["websocket"], self._node_port_targets("web", ECHO, i), 2.0
                    )
                    for i in range(SOCKETS)
                ),
                self.redis.watch(self._node_port_targets("redis", REDIS)),
                self._detect_stalls(),
            ]
            running = [asyncio.create_task(t) for t in tasks]
            self._ready.set()
            stop_task = asyncio.create_task(self._stop_requested.wait())
            done, _ = await asyncio.wait([stop_task, *running], return_when=asyncio.FIRST_COMPLETED)
            for task in (stop_task, *running):
                task.cancel()
            await asyncio.gather(stop_task, *running, return_exceptions=True)
            for task in done - {stop_task}:
                task.result()

    async def _detect_stalls(self) -> None:
        last = time.monotonic()
        while True:
            await asyncio.sleep(HEARTBEAT_SECONDS)
            now = time.monotonic()
            if now - last - HEARTBEAT_SECONDS > STALL_SECONDS:
                self.stalls.append((last, now))
            last = now

    async def _stream_events(
        self,
        client: httpx2.AsyncClient,
        path: str,
        listed: dict[str, Any],
        on_event: Callable[[str, dict[str, Any]], None],
    ) -> None:
        version = listed["metadata"]["resourceVersion"]
        while True:
            params = {"watch": "1", "resourceVersion": version, "allowWatchBookmarks": "true"}
            try:
                async with client.stream("GET", path, params=params) as stream:
                    stream.raise_for_status()
                    async for line in stream.aiter_lines():
                        event = json.loads(line)
                        if event["type"] == "ERROR":
                            raise RuntimeError(f"the watch of {path} was lost: {event['object']}")
                        version = event["object"]["metadata"]["resourceVersion"]
                        if event["type"] != "BOOKMARK":
                            on_event(event["type"], event["object"])
            except httpx2.HTTPError:
                await asyncio.sleep(0.1)
            self.watch_restarts += 1

    def _on_pod_event(self, kind: str, item: dict[str, Any]) -> None:
        self.availability.record_event(time.monotonic(), kind, item)

    def _on_node_event(self, kind: str, item: dict[str, Any]) -> None:
        if kind == "DELETED":
            self.nodes.pop(item["metadata"]["name"], None)
            return
        for a in item["status"].get("addresses", ()):
            if a["type"] == "InternalIP":
                self.nodes[item["metadata"]["name"]] = a["address"]

    def _load_balancer_targets(self, name: str) -> Callable[[], Sequence[tuple[str, int]]]:
        address = str(self._lab.spec.network.load_balancer)
        return lambda: [(address, NODE_PORTS[name])]

    def _node_port_targets(
        self, app: str, port: int, offset: int = 0
    ) -> Callable[[], Sequence[tuple[str, int]]]:
        """Return a function that lists the NodePorts of an app's serving pods.

        If kube-proxy may not route to any of them yet, the function lists all Ready pods, including
        terminating ones. A load balancer would wait for the health check of the new pod's node.
        """

        def targets() -> Sequence[tuple[str, int]]:
            pods = [p for p in self.availability.pods.values() if p.app == app and p.ready]
            synced_at = time.monotonic() - PROXY_SYNC_SECONDS
            routed = [p for p in pods if p.is_serving and (p.ready_at or 0.0) <= synced_at]
            addresses = self._node_addresses(routed) or self._node_addresses(pods)
            shift = offset % len(addresses) if addresses else 0
            return [(a, port) for a in [*addresses[shift:], *addresses[:shift]]]

        return targets

    def _node_addresses(self, pods: Sequence[Pod]) -> list[str]:
        names = dict.fromkeys(p.node for p in pods)
        return [self.nodes[n] for n in names if n in self.nodes]
