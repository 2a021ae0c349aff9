"""Tests the image check, the exclusion label and the storage table with a real kube-apiserver."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import Any

import anyio
import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.adapters.kube.image_test import COMMAND
from pawl.core.adapters.kube.storage import read_storage
from pawl.core.engine.concurrent import with_background_task
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts.markers import IMAGE_CHECK, LOAD_BALANCER_EXCLUSION
from support.kube_apiserver import Api, api_server

pytestmark = pytest.mark.anyio

Object = dict[str, Any]
NAMESPACES, NODE = "/api/v1/namespaces", "/api/v1/nodes/n1"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def client(api: Api) -> AsyncIterator[KubeClient]:
    client = KubeClient(api.kubeconfig, api.url, 30.0)
    images = [{"names": ["docker.io/library/cached:1"]}]
    await create(client, "/api/v1/nodes", "n1", status={"images": images})
    await create(client, f"{NAMESPACES}/kube-system/serviceaccounts", "default")
    yield client
    await client.aclose()


async def create(client: KubeClient, path: str, name: str, **fields: Any) -> None:
    await client.done("POST", path, {"metadata": {"name": name}, **fields}, 409)


async def set_labels(client: KubeClient, path: str, labels: Object) -> None:
    await client.done("PATCH", path, {"metadata": {"labels": labels}}, patch=True)


async def create_pod(client: KubeClient, namespace: str, image: str, **container: Any) -> None:
    """Create the pod "db", and then restrict its namespace."""
    path = f"{NAMESPACES}/{namespace}"
    await create(client, NAMESPACES, namespace)
    await create(client, f"{path}/serviceaccounts", "default")
    containers = [{"name": "db", "image": image, "args": ["migrate"], **container}]
    spec = {"nodeName": "n1", "containers": containers, "imagePullSecrets": [{"name": "login"}]}
    await create(client, f"{path}/pods", "db", spec=spec)
    await set_labels(client, path, {"pod-security.kubernetes.io/enforce": "restricted"})


async def check(client: KubeClient, namespace: str, reason: str) -> tuple[Verdict, Object]:
    """Test the images with a kubelet that reports `reason`. Return the test pod too, if any."""
    seen: Object = {}

    async def list_pods() -> list[Object]:
        return await client.list_all("/api/v1/pods", Object, {"labelSelector": IMAGE_CHECK})

    async def kubelet() -> None:
        while not (pods := await list_pods()):
            await anyio.sleep(0.05)
        seen.update(pods[0])
        path = NAMESPACES + "/{namespace}/pods/{name}/status".format(**seen["metadata"])
        statuses = [{"name": "image-0", "state": {"waiting": {"reason": reason}}}]
        await client.done("PATCH", path, {"status": {"containerStatuses": statuses}}, patch=True)

    verdict = await with_background_task(
        kubelet, lambda: ApiKube(client).test_images(f"{namespace}/db", "n1", 4.0, lambda: None)
    )
    assert await list_pods() == []
    return verdict, seen


async def test_cached_image_needs_a_pull_only_with_policy_always(client: KubeClient) -> None:
    await create_pod(client, "cached", "cached:1")
    assert await check(client, "cached", "ErrImagePull") == (HOLDS, {})
    await create_pod(client, "always", "cached:1", imagePullPolicy="Always")
    verdict, pod = await check(client, "always", "ErrImagePull")
    assert verdict == Violated("cached:1 (ErrImagePull: )")
    (container,) = pod["spec"]["containers"]
    assert (container["command"], container.get("args")) == ([COMMAND], None)
    assert pod["spec"]["imagePullSecrets"] == [{"name": "login"}]


async def test_full_quota_moves_the_test_to_kube_system(client: KubeClient) -> None:
    await create_pod(client, "full", "db:1")
    quotas, one = f"{NAMESPACES}/full/resourcequotas", {"pods": "1"}
    await create(client, quotas, "pods", spec={"hard": one})
    status = {"status": {"hard": one, "used": one}}
    await client.done("PATCH", f"{quotas}/pods/status", status, patch=True)
    verdict, pod = await check(client, "full", "RunContainerError")
    assert (verdict, pod["metadata"]["namespace"]) == (HOLDS, "kube-system")
    verdict, _ = await check(client, "full", "ErrImagePull")  # The pull secret is missing there.
    assert isinstance(verdict, Unknown)
    assert "exceeded quota" in verdict.reason


@pytest.mark.parametrize(("before", "during"), [(None, "pawl"), ("", "")])
async def test_only_pawls_own_exclusion_label_is_removed(
    client: KubeClient, before: str | None, during: str
) -> None:
    await set_labels(client, NODE, {LOAD_BALANCER_EXCLUSION: before})
    for excluded, expected in ((True, during), (False, before)):
        await ApiKube(client).set_load_balancer_exclusion("n1", excluded=excluded)
        labels = (await client.get(NODE, Object))["metadata"].get("labels", {})
        assert labels.get(LOAD_BALANCER_EXCLUSION) == expected


async def test_storage_resources_are_found_in_any_served_version(client: KubeClient) -> None:
    assert await read_storage(client) == ()
    await create_pod(client, "s", "ceph:19")
    await set_labels(client, f"{NAMESPACES}/s/pods/db", {"app": "rook-ceph-osd"})
    ceph = {"health": "HEALTH_WARN", "details": {"PG_DEGRADED": {}, "RECENT_CRASH": {}}}
    objects: dict[str, Object] = {
        "longhorn.io/v1beta2/Volume": {"status": {"robustness": "degraded"}},
        "longhorn.io/v1beta1/Replica": {"spec": {"volumeName": "x", "nodeID": "gone"}},
        "ceph.rook.io/v1/CephCluster": {"status": {"ceph": ceph}},
        "openebs.io/v1beta3/DiskPool": {"spec": {"node": "n1"}, "status": "malformed"},
    }
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for key, fields in objects.items():
        group, version, kind = key.split("/")
        plural = f"{kind.lower()}s"
        spec = {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
        }
        definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        await create(client, definitions, f"{plural}.{group}", spec=spec)
        path = f"/apis/{group}/{version}/namespaces/s/{plural}"
        with anyio.fail_after(60):
            while await client.find(path, Object, 429) is None:
                await anyio.sleep(0.1)
        await create(client, path, "x", apiVersion=f"{group}/{version}", kind=kind, **fields)
    assert {(i.subject, i.node) for i in await read_storage(client)} == {
        ("Longhorn volume s/x (degraded)", ""),
        ("Longhorn volume s/x (on deleted node gone)", ""),
        ("Rook Ceph cluster s/x (PG_DEGRADED)", ""),
        ("Rook Ceph daemon s/db", "n1"),
        ("Mayastor pool s/x", "n1"),
        ("Mayastor pool s/x (no status)", ""),
    }
