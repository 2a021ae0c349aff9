"""Tests application availability against a real API server. The test acts as the controllers."""

import asyncio
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import anyio
import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient, KubeReader
from pawl.core.adapters.kube.applications import read_unavailable_apis
from pawl.core.adapters.kube.objects import micro_time
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.kube.kinds import PATHS
from pawl.core.ports.watch import APPLICATION_KINDS
from pawl.core.verify.availability.applications import Applications, Availability, Circumstances
from support.kube_apiserver import api_server
from support.watch_events import until

pytestmark = pytest.mark.anyio
PODS = "/api/v1/namespaces/default/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
POD_SPEC = {"containers": [{"name": "c", "image": "none"}]}
WEB, DATABASE, PRIMARY = "default/Deployment/web", "default/Cluster/pg", "default/Service/pg-rw"
METRICS = "v1beta1.metrics.k8s.io"


class WatchedCluster:
    def __init__(self, client: KubeClient) -> None:
        self.client, self.applications = client, Applications()

    def __getitem__(self, subject: str) -> Availability:
        return self.applications.availability(subject, Circumstances(now=0, unix_time=time.time()))

    async def create(self, path: str, **body: Any) -> Any:
        return await self.client.send("POST", path, body, dict)

    async def patch(self, path: str, **body: Any) -> None:
        await self.client.send("PATCH", path, body, dict, patch=True)

    async def start_pod(self, name: str, api_version: str, kind: str) -> Any:
        owner = {"apiVersion": api_version, "kind": kind, "name": name, "uid": "1"}
        meta = {"name": name, "labels": {"pod-template-hash": "abc"}}
        owners = {"ownerReferences": [owner | {"controller": True}]}
        pod = await self.create(PODS, metadata=meta | owners, spec=POD_SPEC)
        await self.set_status(name, "True")
        return pod["metadata"]["uid"]

    async def set_status(self, pod: str, ready: str, **container: Any) -> None:
        conditions, containers = [{"type": "Ready", "status": ready}], [{"name": "c", **container}]
        status = {"phase": "Running", "conditions": conditions, "containerStatuses": containers}
        await self.patch(f"{PODS}/{pod}/status", status=status)


async def check_deployment(cluster: WatchedCluster) -> None:
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": POD_SPEC}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    await cluster.create(DEPLOYMENTS, metadata={"name": "web"}, spec=spec)
    await cluster.start_pod("web-abc", "apps/v1", "ReplicaSet")
    await until(lambda: cluster[WEB].problem == "has 1 of 1 pods Ready")
    await cluster.patch(f"{DEPLOYMENTS}/web", spec={"replicas": 2})
    await until(lambda: cluster[WEB].desired == 2)
    assert not cluster[WEB].is_rolling
    restarted = {"metadata": {"annotations": {"restarted": "now"}}}
    await cluster.patch(f"{DEPLOYMENTS}/web", spec={"template": restarted})
    await until(lambda: cluster[WEB].is_rolling)
    now = micro_time(time.time())
    crash = {"terminated": {"exitCode": 1, "startedAt": now, "finishedAt": now}}
    await cluster.set_status("web-abc", "True", restartCount=2, lastState=crash)
    await until(lambda: cluster[WEB].problem == "has 1 of 2 pods Ready, and 1 in a crash loop")
    await cluster.client.done("DELETE", f"{DEPLOYMENTS}/web", None)
    await until(lambda: cluster[WEB].desired == 0)


async def check_custom_controller(cluster: WatchedCluster) -> None:
    uid = await cluster.start_pod("pg", "postgresql.cnpg.io/v1", "Cluster")
    meta = {"name": "pg-rw-x", "labels": {"kubernetes.io/service-name": "pg-rw"}}
    endpoint = {"addresses": ["198.18.0.9"], "targetRef": {"kind": "Pod", "uid": uid}}
    await cluster.create(SLICES, metadata=meta, addressType="IPv4", endpoints=[endpoint])
    await until(lambda: cluster[PRIMARY].stable)
    unready = endpoint | {"conditions": {"ready": False}}
    await cluster.patch(f"{SLICES}/pg-rw-x", endpoints=[unready])
    await until(lambda: cluster[PRIMARY].is_down)
    assert (cluster[PRIMARY].workloads, cluster[DATABASE].healthy) == ((DATABASE,), 1)
    await cluster.set_status("pg", "False", state={"waiting": {"reason": "CrashLoopBackOff"}})
    await until(lambda: cluster[DATABASE].problem == "has 0 of 1 pods Ready, and 1 in a crash loop")
    workloads = (await KubeReader(cluster.client).read(())).workloads
    assert [(w.kind, w.name, w.ready, w.desired) for w in workloads] == [("Cluster", "pg", 0, 1)]


async def check_local_service(cluster: WatchedCluster) -> None:
    subject = "default/Service/edge"
    for name, labels in (("cp", {LOAD_BALANCER_EXCLUSION: ""}), ("worker", {})):
        await cluster.create(PATHS["Node"], metadata={"name": name, "labels": labels})
    spec = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]}
    await cluster.create(
        "/api/v1/namespaces/default/services", metadata={"name": "edge"}, spec=spec
    )
    meta = {"name": "edge-x", "labels": {"kubernetes.io/service-name": "edge"}}
    endpoint = {"addresses": ["198.18.0.8"], "nodeName": "cp"}
    await cluster.create(SLICES, metadata=meta, addressType="IPv4", endpoints=[endpoint])
    await until(lambda: "do not use (cp)" in cluster[subject].problem)
    labels = {"app": "speaker"}
    container = {"name": "c", "image": "none", "args": ["--ignore-exclude-lb"]}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    speaker = {"selector": {"matchLabels": labels}, "template": template}
    daemonsets = "/apis/apps/v1/namespaces/default/daemonsets"
    await cluster.create(daemonsets, metadata={"name": "speaker"}, spec=speaker)
    await until(lambda: cluster[subject].healthy)
    await cluster.client.done("DELETE", f"{daemonsets}/speaker", None)
    await until(lambda: cluster[subject].is_down)


async def check_api_service(cluster: WatchedCluster) -> None:
    spec = {
        "group": "metrics.k8s.io",
        "version": "v1beta1",
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "service": {"namespace": "default", "name": "metrics"},
    }
    await cluster.create(PATHS["APIService"], metadata={"name": METRICS}, spec=spec)
    await until(lambda: "ServiceNotFound" in cluster[f"APIService/{METRICS}"].problem)
    assert [api.name for api in await read_unavailable_apis(cluster.client)] == [METRICS]


async def test_availability_follows_the_api_and_is_unknown_without_it(tmp_path: Path) -> None:
    async with anyio.create_task_group() as group:
        with ExitStack() as stack:
            api = await asyncio.to_thread(stack.enter_context, api_server(tmp_path))
            client = KubeClient(api.kubeconfig, api.url, 30.0)
            cluster, cache = WatchedCluster(client), WatchCache(ApiKube(client))
            cache.start(group, cluster.applications.update)
            await until(lambda: cache.failure(APPLICATION_KINDS) is None)
            await check_deployment(cluster)
            await check_custom_controller(cluster)
            await check_local_service(cluster)
            await check_api_service(cluster)
            assert await client.followed.objects(PATHS["ConfigMap"]) is None
            await cache.begin(group)
            assert await client.followed.objects(PATHS["ConfigMap"]) is not None
        await until(lambda: cache.failure(APPLICATION_KINDS))
        group.cancel_scope.cancel()
    await client.aclose()
