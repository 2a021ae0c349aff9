"""Serve a simulated cluster's Kubernetes API to pawl's real client, and count the requests.

An httpx2 transport responds from the simulator's state instead of a server. A complete run with the
real readers and watches is therefore deterministic and limited only by CPU time. Writes go directly
to the simulator.
"""

import asyncio
import itertools
import json
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import httpx2
from _fixed_api import certificate, kubeconfig_of

from pawl.core.adapters.kube import ApiKube, KubeClient, KubeReader
from pawl.core.adapters.kube.pods import CORDONED_BY
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.kube import ReplicaStatus
from pawl.core.ports.observer import ALL_PARTS
from pawl.core.ports.pod import Pod
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.kubernetes.kube import SimKube
from pawl.simulator.kubernetes.objects import SimNode, SimPod
from pawl.simulator.kubernetes.pods import TEMPLATE, Deployment
from pawl.simulator.observer import SimObserver
from pawl.simulator.world import World

HASH = "pod-template-hash"
WATCH_DELAY_SECONDS = 0.05
"""Seconds between a change and its watch event."""
Objects = dict[str, dict[str, Any]]


def resource_name(path: str) -> str:
    """Return the resource that a path lists."""
    return path.rpartition("/")[2]


class WorldTransport(httpx2.AsyncBaseTransport):
    """An HTTP transport backed by the simulator. `others` adds static objects, by resource."""

    def __init__(self, world: World, static_objects: dict[str, list[bytes]] | None = None) -> None:
        self._world, self._static_objects = world, static_objects or {}
        self._snapshots: dict[str, dict[str, object]] = {}
        """The object fingerprints that a list or watch returned, by resource version."""
        self._versions = itertools.count(1)
        self._uids: dict[str, str] = {}
        self.lists: Counter[str] = Counter()
        """The number of full list requests without a selector, by path."""
        self.requests = 0
        self.bytes = 0

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        self.requests += 1
        path, query = request.url.path, dict(request.url.params)
        if "watch" in query:
            return httpx2.Response(200, content=self._events(resource_name(path), query))
        *prefix, resource, name = ["", *path.strip("/").split("/")]
        if resource == "nodes" or (prefix[-2:-1] == ["namespaces"] and resource != "namespaces"):
            found = self._get("" if resource == "nodes" else prefix[-1], resource, name)
            return self._respond(_encoded(found)) if found else self._respond(b'{"code":404}', 404)
        namespace = path.split("/namespaces/")[1].split("/")[0] if "/namespaces/" in path else ""
        selectors = {k: query[k] for k in ("labelSelector", "fieldSelector") if k in query}
        if not namespace and not selectors and "continue" not in query:
            self.lists[path] += 1
        objects = [
            _encoded(o)
            for o in self._objects(name).values()
            if (not namespace or o["metadata"]["namespace"] == namespace)
            and _matches_selectors(o, selectors)
        ]
        if not namespace and not selectors:
            objects += self._static_objects.get(name, [])
        start, limit = int(query.get("continue", 0)), int(query.get("limit", 500))
        continue_token = str(start + limit) if start + limit < len(objects) else ""
        version = str(next(self._versions))
        if not selectors:
            self._snapshots[version] = self._fingerprints(name)
        meta = _encoded({"resourceVersion": version, "continue": continue_token})
        items = b",".join(objects[start : start + limit])
        return self._respond(b'{"metadata":%s,"items":[%s]}' % (meta, items))

    def _respond(self, body: bytes, status: int = 200) -> httpx2.Response:
        self.bytes += len(body)
        return httpx2.Response(status, content=body)

    async def _events(self, resource: str, query: dict[str, str]) -> AsyncIterator[bytes]:
        version = query["resourceVersion"]
        end = asyncio.get_running_loop().time() + float(query["timeoutSeconds"])
        while asyncio.get_running_loop().time() < end:
            await asyncio.sleep(WATCH_DELAY_SECONDS)
            before = self._snapshots[version]
            now = self._fingerprints(resource)
            changed = [k for k in now if before.get(k) != now[k]]
            deleted = before.keys() - now.keys()
            if not changed and not deleted:
                continue
            del self._snapshots[version]
            version = str(next(self._versions))
            self._snapshots[version] = now
            for key in changed:
                yield self._event("MODIFIED", self._object(resource, key), version)
            for key in deleted:
                yield self._event("DELETED", _deleted_object(key, before[key]), version)

    def _event(self, kind: str, item: dict[str, Any], version: str) -> bytes:
        item["metadata"]["resourceVersion"] = version
        line = _encoded({"type": kind, "object": item}) + b"\n"
        self.bytes += len(line)
        return line

    # -- simulator state as API objects------------------------------------------------------------

    def _fingerprints(self, resource: str) -> dict[str, object]:
        """Return a fingerprint of each object by key, without building the pod objects."""
        world = self._world
        world.advance()
        if resource != "pods":
            return {k: json.dumps(o) for k, o in self._objects(resource).items()}
        now = world.now
        self._uids = {f"{p.namespace}/{p.name}": p.uid for p in world.pods.pods.values()}
        return {
            f"{p.namespace}/{p.name}": (
                p.uid, p.owner, p.node, p.ready_at <= now, p.ends_at is None,
            )
            for p in world.pods.pods.values()
        }  # fmt: skip

    def _object(self, resource: str, key: str) -> dict[str, Any]:
        if resource != "pods":
            return self._objects(resource)[key]
        return self._pod(self._world.pods.pods[self._uids[key]])

    def _get(self, namespace: str, resource: str, name: str) -> dict[str, Any] | None:
        return self._objects(resource).get(f"{namespace}/{name}")

    def _objects(self, resource: str) -> Objects:
        pods = self._world.pods
        self._world.advance()
        objects: Iterator[dict[str, Any]]
        match resource:
            case "pods":
                objects = (self._pod(p) for p in pods.pods.values())
            case "nodes":
                objects = (self._node(n) for n in pods.nodes.values())
            case "deployments":
                objects = (_deployment(d) for d in pods.deployments)
            case "replicasets":
                objects = (_replica_set(d) for d in pods.deployments)
            case "poddisruptionbudgets":
                objects = (self._pdb(d) for d in pods.deployments if d.minimum is not None)
            case _:
                objects = iter(())
        found = {f"{o['metadata']['namespace']}/{o['metadata']['name']}": o for o in objects}
        return dict(sorted(found.items()))

    def _pod(self, p: SimPod) -> dict[str, Any]:
        app = p.owner.partition("/")[2].removesuffix(f"-{TEMPLATE}")
        labels, owners = {"app": app, HASH: TEMPLATE}, [_owner(p.owner)]
        ready = "True" if p.ready_at <= self._world.now else "False"
        meta = {
            "name": p.name,
            "namespace": p.namespace,
            "uid": p.uid,
            "labels": labels,
            "ownerReferences": owners,
            **({"deletionTimestamp": "2027-01-15T08:00:00Z"} if p.ends_at is not None else {}),
        }
        container = {"name": "app", "image": "app:1", "readinessProbe": {}}
        resources = {"requests": {"cpu": f"{p.cpu}m"}}
        return {
            "metadata": meta,
            "spec": {"nodeName": p.node, "containers": [{**container, "resources": resources}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
        }

    def _node(self, n: SimNode) -> dict[str, Any]:
        ready = "True" if self._world.pods.ready(n) else "Unknown"
        return {
            "metadata": {
                "name": n.name,
                "uid": n.uid,
                "namespace": "",
                "labels": {"kubernetes.io/hostname": n.name},
                "annotations": {CORDONED_BY: n.cordoned_by} if n.cordoned_by else {},
            },
            "spec": {
                "unschedulable": n.unschedulable,
                "taints": [{"key": t.key, "value": t.value, "effect": t.effect} for t in n.taints],
            },
            "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "allocatable": {"cpu": f"{n.cpu}m", "memory": "1Ti", "pods": "10000"},
                "nodeInfo": {"kubeletVersion": f"v{n.kubelet}"},
            },
        }

    def _pdb(self, d: Deployment) -> dict[str, Any]:
        return {
            "metadata": {"name": f"{d.name}-budget", "namespace": d.namespace, "generation": 1},
            "spec": {"minAvailable": d.minimum, "selector": {"matchLabels": {"app": d.name}}},
            "status": {"observedGeneration": 1, "disruptionsAllowed": self._world.pods.allowed(d)},
        }


def _encoded(item: object) -> bytes:
    return json.dumps(item, separators=(",", ":")).encode()


def _deleted_object(key: str, fingerprint: object) -> dict[str, Any]:
    """Return the object to send in the DELETED event of a removed object."""
    namespace, _, name = key.rpartition("/")
    meta: dict[str, Any] = {"name": name, "namespace": namespace}
    if isinstance(fingerprint, tuple):
        uid, owner, *_ = fingerprint
        meta |= {"uid": uid, "ownerReferences": [_owner(owner)] if owner else []}
    return {"metadata": meta}


def _owner(owner: str) -> dict[str, Any]:
    kind, _, name = owner.partition("/")
    return {"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": True}


def _deployment(d: Deployment) -> dict[str, Any]:
    labels = {"app": d.name}
    return {
        "metadata": {"name": d.name, "namespace": d.namespace},
        "spec": {
            "replicas": d.replicas,
            "selector": {"matchLabels": labels},
            "strategy": {"type": "RollingUpdate" if d.surges else "Recreate"},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": []}},
        },
    }


def _replica_set(d: Deployment) -> dict[str, Any]:
    owner = _owner(f"Deployment/{d.name}")
    name = d.owner.partition("/")[2]
    return {
        "metadata": {"name": name, "namespace": d.namespace, "ownerReferences": [owner]},
        "spec": {
            "replicas": d.replicas,
            "selector": {"matchLabels": {"app": d.name, HASH: TEMPLATE}},
        },
    }


def _matches_selectors(o: dict[str, Any], selectors: dict[str, str]) -> bool:
    label_selector = selectors.get("labelSelector", "")
    labels = o["metadata"].get("labels", {})
    for term in filter(None, label_selector.split(",")):
        key, equals, value = term.partition("=")
        if key not in labels or (equals and labels[key] != value):
            return False
    node = selectors.get("fieldSelector", "").removeprefix("spec.nodeName=")
    return not node or o["spec"].get("nodeName") == node


class ApiBackedKube(SimKube):
    """A simulated Kubernetes port that reads and watches through pawl's real API client."""

    def __init__(self, session: SimSession, client: KubeClient) -> None:
        super().__init__(session.process)
        self._api_kube = ApiKube(client)
        self.watch = self._api_kube.watch  # type: ignore[method-assign]

    async def pods_on(self, node: str) -> tuple[Pod, ...]:
        await self._call_api()
        return await self._api_kube.pods_on(node)

    async def replica_status(self, workload: str) -> ReplicaStatus:
        await self._call_api()
        return await self._api_kube.replica_status(workload)

    async def volumes_attached(self, node: str) -> int:
        await self._call_api()
        return await self._api_kube.volumes_attached(node)


class ApiBackedObserver(SimObserver):
    """A simulated observer that also sends the API requests that the real observer would send."""

    def __init__(self, session: SimSession, client: KubeClient) -> None:
        super().__init__(session.process)
        self._reader = KubeReader(client)

    async def observe(self, known: Any = None, sample: Any = None) -> Any:
        await self._reader.read((), names=sample.nodes if sample else None)
        return await super().observe(known, sample)

    async def refresh(
        self, state: Any, *hosts: str, parts: Any = ALL_PARTS, nodes: Any = None
    ) -> Any:
        if "nodes" in parts:
            await self._reader.refresh((), state, nodes)
        elif nodes and not all([await self._read_node(state.node(name)) for name in nodes]):
            await self._reader.refresh((), state)
        return await super().refresh(state, *hosts, parts=parts, nodes=nodes)

    async def _read_node(self, known: Any) -> Any:
        if known is None:
            return None
        host = HostConfig(name=known.host, address=known.host, roles=("worker",))
        return await self._reader.read_node(known, host)


def session_over_api(
    cluster: SimCluster, directory: Path, static_objects: dict[str, list[bytes]] | None = None
) -> tuple[SimSession, WorldTransport]:
    """Return a session that uses pawl's real API client, and its transport."""
    certificate(directory)
    transport = WorldTransport(cluster.world, static_objects)
    kubeconfig = kubeconfig_of(directory, "https://simulated")
    client = KubeClient(kubeconfig, "", 30.0, transport_factory=lambda _, **_options: transport)
    session = cluster.session()
    session.kube = ApiBackedKube(session, client)
    session.workloads = ApiWorkloads(client)  # type: ignore[assignment]
    session.observer = ApiBackedObserver(session, client)
    return session, transport
