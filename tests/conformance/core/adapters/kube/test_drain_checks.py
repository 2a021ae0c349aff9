"""Tests the exclusion label, the storage table and dry-run evictions with a real kube-apiserver."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import anyio
import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.adapters.kube.storage import read_storage
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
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
    await create(client, "/api/v1/nodes", "n1")
    yield client
    await client.aclose()


async def create(client: KubeClient, path: str, name: str, **fields: Any) -> None:
    await client.done("POST", path, {"metadata": {"name": name}, **fields}, 409)


async def set_labels(client: KubeClient, path: str, labels: Object) -> None:
    await client.done("PATCH", path, {"metadata": {"labels": labels}}, patch=True)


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
    await create(client, NAMESPACES, "s")
    spec = {"nodeName": "n1", "containers": [{"name": "osd", "image": "ceph:19"}]}
    await create(client, f"{NAMESPACES}/s/pods", "db", spec=spec)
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


async def test_dry_run_eviction_reports_denials_and_keeps_the_pod(client: KubeClient) -> None:
    kube, path = ApiKube(client), f"{NAMESPACES}/shop/pods/web"
    await create(client, NAMESPACES, "shop")
    spec = {"nodeName": "n1", "containers": [{"name": "web", "image": "web:1"}]}
    await create(client, f"{NAMESPACES}/shop/pods", "web", spec=spec)
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    await client.done("PATCH", f"{path}/status", {"status": status}, patch=True)
    budgets = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets"
    await create(client, budgets, "web", spec={"selector": {}, "maxUnavailable": 1})
    pod = await client.get(path, Object)

    async def denial_with(allowed: int) -> str | None:
        status = {"observedGeneration": 1, "disruptionsAllowed": allowed}
        await client.done("PATCH", f"{budgets}/web/status", {"status": status}, patch=True)
        return await kube.eviction_denial("shop/web")

    assert "disruption budget web" in (await denial_with(0) or "")
    assert await denial_with(1) is None
    assert (await client.get(f"{budgets}/web", Object))["status"]["disruptionsAllowed"] == 1
    assert await client.get(path, Object) == pod
    assert await kube.eviction_denial("shop/deleted") is None

    admission = "/apis/admissionregistration.k8s.io/v1"
    rule = {
        "apiGroups": [""],
        "apiVersions": ["*"],
        "operations": ["CREATE"],
        "resources": ["pods/eviction"],
    }
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "false", "message": "change freeze"}],
    }
    await create(client, f"{admission}/validatingadmissionpolicies", "freeze", spec=policy)
    binding = {"policyName": "freeze", "validationActions": ["Deny"]}
    await create(client, f"{admission}/validatingadmissionpolicybindings", "freeze", spec=binding)
    with anyio.fail_after(60):
        while (denial := await kube.eviction_denial("shop/web")) is None:
            await anyio.sleep(0.1)
    assert "change freeze" in denial
