"""Measures a lab externally: pod availability with watches, and user impact with requests.

`Measurement` runs in its own thread with its own connections, and does not depend on pawl's
reports.
"""

from __future__ import annotations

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
from _movement import Movement, Pod
from _traffic import Lane, Redis, http, websocket

from lab import workloads
from lab.cluster import Lab
from lab.probe import READY_TIMEOUT, NotReady, wait
from lab.roles.load_balancer import NODE_PORTS

NAMESPACE = workloads.NAMESPACE
SOLO, ECHO, REDIS = 30090, 30091, 30092
"""NodePorts of the Services that are added for the measurement."""
RATE = 8.0
"""Requests per second in each lane. The rate is low because the lab shares the same CPU cores."""
SOCKETS = 3
BEAT, STILL = 0.1, 1.0
"""The heartbeat interval, and the heartbeat delay that indicates CPU starvation, in seconds."""
AFTERMATH = 5.0
"""Seconds for which a stall can still have effects: three readiness probes, 1 s apart."""
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"


def fixtures() -> list[workloads.Object]:
    """Return a single-replica app whose PDB blocks all evictions, and direct NodePort Services."""
    solo = workloads._deployment("solo", 1, {})
    solo["spec"]["template"]["spec"]["containers"][0]["image"] = "pawl.lab/web:1"
    budget = workloads._pdb("solo")
    budget["spec"] = {"minAvailable": 1, "selector": {"matchLabels": {"app": "solo"}}}
    return [
        budget,
        _node_port_service("solo", "solo", SOLO, 8080),
        _node_port_service("echo", "web", ECHO, 8080),
        _node_port_service("redis-door", "redis", REDIS, 6379),
        solo,
    ]


def _node_port_service(name: str, app: str, port: int, target: int) -> workloads.Object:
    service = workloads._service(name, target, port)
    service["spec"]["externalTrafficPolicy"] = "Local"
    service["spec"]["selector"] = {"app": app}
    return service


class Api:
    """A blocking admin client for the lab's API that retries while the API server is
    unavailable."""

    def __init__(self, lab: Lab) -> None:
        pki: Path = lab.pki.directory
        self.context = ssl.create_default_context(cafile=str(pki / "ca.crt"))
        self.context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self.url = f"https://{lab.spec.network.load_balancer}:6443"
        self._client = httpx2.Client(verify=self.context, trust_env=False, timeout=15)

    def __call__(self, method: str, path: str, body: Any = None) -> Any:
        kind = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        asked = f"{path}?fieldManager=bench&force=true" if method == "PATCH" else path
        found: list[Any] = []

        def answered() -> bool:
            try:
                answer = self._client.request(
                    method, self.url + asked, json=body, headers={"content-type": kind}
                )
                found.append(answer.raise_for_status().json())
            except httpx2.HTTPError as error:
                raise NotReady(str(error)) from error
            return True

        wait(f"{method} {path}", answered)
        return found[0]

    def apply(self, items: Sequence[workloads.Object]) -> None:
        for item in items:
            self("PATCH", workloads.api_path(item), item)

    def settled(self, seconds: float = READY_TIMEOUT) -> None:
        """Wait until all pods of the namespace's Deployments and StatefulSets are Ready."""
        end = time.monotonic() + seconds
        while True:
            found = [
                item
                for kind in ("deployments", "statefulsets")
                for item in self("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}")["items"]
            ]
            waiting = [i["metadata"]["name"] for i in found if not _rolled(i)]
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
                door = (pod["status"]["hostIP"], port)
                while not _accepts_connections(door):
                    assert time.monotonic() < end, f"{app}: cannot connect to {door}"
                    time.sleep(0.1)


def _accepts_connections(door: tuple[str, int]) -> bool:
    try:
        socket.create_connection(door, timeout=1).close()
    except OSError:
        return False
    return True


def _rolled(item: dict[str, Any]) -> bool:
    status, wanted = item.get("status", {}), item["spec"]["replicas"]
    return bool(
        status.get("observedGeneration", 0) >= item["metadata"]["generation"]
        and status.get("readyReplicas", 0) == status.get("replicas", 0) == wanted
        and status.get("updatedReplicas", wanted) == wanted
    )


class Measurement:
    """Observes the lab from `start` to `stop`. Results are in `movement`, `lanes` and `redis`."""

    def __init__(self, lab: Lab, api: Api, old: Sequence[str], surging: Sequence[str]) -> None:
        self._lab, self._api = lab, api
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._over = asyncio.Event()
        self._ready = threading.Event()
        self._error: BaseException | None = None
        self.nodes: dict[str, str] = {}
        """node -> address."""
        self.lanes = {n: Lane(n) for n in ("web", "backend", "solo", "websocket")}
        self.redis = Redis()
        self.holes = 0
        """The number of times that a watch ended and was resumed. No events are lost."""
        self.still: list[tuple[float, float]] = []
        """(start, end) of each interval in which the host, and therefore the lab, was stalled."""
        items = [
            i
            for kind in ("deployments", "statefulsets")
            for i in api("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}")["items"]
        ]
        desired = {i["metadata"]["name"]: int(i["spec"]["replicas"]) for i in items}
        budgets = {}
        for b in api("GET", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets")[
            "items"
        ]:
            app, spec = b["spec"]["selector"]["matchLabels"]["app"], b["spec"]
            if "minAvailable" in spec:
                budgets[app] = int(spec["minAvailable"])
            else:
                budgets[app] = desired[app] - int(spec["maxUnavailable"])
        self.movement = Movement(
            old=frozenset(old),
            desired=desired,
            budgets=budgets,
            surging=frozenset(surging),
            began=time.monotonic(),
        )

    def start(self) -> None:
        self._thread.start()
        if not self._ready.wait(30) or self._error is not None:
            raise RuntimeError("the measurement did not begin") from self._error

    def stop(self) -> None:
        self._loop.call_soon_threadsafe(self._over.set)
        self._thread.join(30)
        self.movement.until(time.monotonic())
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
            self.movement.began = time.monotonic()
            self.movement.first(listed["items"])
            nodes = (await client.get("/api/v1/nodes")).json()
            for n in nodes["items"]:
                self._node("ADDED", n)
            tasks = [
                self._events(client, PODS, listed, self._pod),
                self._events(client, "/api/v1/nodes", nodes, self._node),
                http(self.lanes["web"], self._balanced("web"), RATE),
                http(self.lanes["backend"], self._balanced("backend"), RATE),
                http(self.lanes["solo"], self._door("solo", SOLO), RATE),
                *(
                    websocket(self.lanes["websocket"], self._door("web", ECHO, i), 2.0)
                    for i in range(SOCKETS)
                ),
                self.redis.watch(self._door("redis", REDIS)),
                self._beat(),
            ]
            running = [asyncio.create_task(t) for t in tasks]
            self._ready.set()
            over = asyncio.create_task(self._over.wait())
            done, _ = await asyncio.wait([over, *running], return_when=asyncio.FIRST_COMPLETED)
            for task in (over, *running):
                task.cancel()
            await asyncio.gather(over, *running, return_exceptions=True)
            for task in done - {over}:
                task.result()

    async def _beat(self) -> None:
        last = time.monotonic()
        while True:
            await asyncio.sleep(BEAT)
            now = time.monotonic()
            if now - last - BEAT > STILL:
                self.still.append((last, now))
            last = now

    def stood_still(self, began: float, ended: float) -> bool:
        """Return whether the interval overlaps or closely follows a host stall, which invalidates
        it."""
        return any(began < to + AFTERMATH and ended > at for at, to in self.still)

    async def _events(
        self,
        client: httpx2.AsyncClient,
        path: str,
        listed: dict[str, Any],
        take: Callable[[str, dict[str, Any]], None],
    ) -> None:
        version = listed["metadata"]["resourceVersion"]
        while True:
            asked = {"watch": "1", "resourceVersion": version, "allowWatchBookmarks": "true"}
            try:
                async with client.stream("GET", path, params=asked) as stream:
                    stream.raise_for_status()
                    async for line in stream.aiter_lines():
                        event = json.loads(line)
                        if event["type"] == "ERROR":
                            raise RuntimeError(f"the watch of {path} was lost: {event['object']}")
                        version = event["object"]["metadata"]["resourceVersion"]
                        if event["type"] != "BOOKMARK":
                            take(event["type"], event["object"])
            except httpx2.HTTPError:
                await asyncio.sleep(0.1)
            self.holes += 1

    def _pod(self, kind: str, item: dict[str, Any]) -> None:
        self.movement.event(time.monotonic(), kind, item)

    def _node(self, kind: str, item: dict[str, Any]) -> None:
        if kind == "DELETED":
            self.nodes.pop(item["metadata"]["name"], None)
            return
        for a in item["status"].get("addresses", ()):
            if a["type"] == "InternalIP":
                self.nodes[item["metadata"]["name"]] = a["address"]

    def _balanced(self, name: str) -> Callable[[], Sequence[tuple[str, int]]]:
        address = str(self._lab.spec.network.load_balancer)
        return lambda: [(address, NODE_PORTS[name])]

    def _door(self, app: str, port: int, cut: int = 0) -> Callable[[], Sequence[tuple[str, int]]]:
        """Return a function that lists nodes with a serving pod, falling back to terminating
        pods."""

        def targets() -> Sequence[tuple[str, int]]:
            pods = [p for p in self.movement.pods.values() if p.app == app and p.ready]
            found = self._places([p for p in pods if not p.leaving]) or self._places(pods)
            turn = cut % len(found) if found else 0
            return [(a, port) for a in [*found[turn:], *found[:turn]]]

        return targets

    def _places(self, pods: Sequence[Pod]) -> list[str]:
        names = dict.fromkeys(p.node for p in pods)
        return [self.nodes[n] for n in names if n in self.nodes]
