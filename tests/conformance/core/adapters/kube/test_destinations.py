"""Reads the destinations in the objects of a real kube-apiserver."""

from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from support.kube_apiserver import Api, api_server

pytestmark = pytest.mark.anyio

ADDRESS, DEFAULT = "192.0.2.1", "namespaces/default"
SLICES = f"/apis/discovery.k8s.io/v1/{DEFAULT}/endpointslices"
MANUAL = {"addresses": [ADDRESS]}
OBJECTS: list[tuple[str, str, dict[str, Any]]] = [
    (f"/api/v1/{DEFAULT}/configmaps", "proxy", {"data": {"a": f"server: https://{ADDRESS}:6443"}}),
    (f"/api/v1/{DEFAULT}/configmaps", "names", {"data": {"a": f"certSANs:\n- {ADDRESS}\n"}}),
    (
        f"/api/v1/{DEFAULT}/services",
        "web",
        {"spec": {"externalIPs": [ADDRESS], "ports": [{"port": 80}]}},
    ),
    (SLICES, "etcd", {"addressType": "IPv4", "endpoints": [MANUAL]}),
    (
        SLICES,
        "kubelet",
        {"addressType": "IPv4", "endpoints": [MANUAL | {"targetRef": {"kind": "Node"}}]},
    ),
    (
        "/api/v1/nodes",
        "n1",
        {"status": {"addresses": [{"type": "ExternalIP", "address": ADDRESS}]}},
    ),
]


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Api]:
    with api_server(tmp_path) as created:
        yield created


async def test_only_settings_that_nothing_updates_use_an_address(api: Api) -> None:
    async with aclosing(KubeClient(api.kubeconfig, api.url, 30.0)) as client:
        for path, name, content in OBJECTS:
            await client.done("POST", path, {"metadata": {"name": name}, **content})
        found = await ApiKube(client).destinations(["localhost"], has_api=True)
        offline = await ApiKube(client).destinations([], has_api=False)
    assert (found.unread, found.node_addresses) == ("", {"n1": (ADDRESS,)})
    assert {name for name, hosts in found.uses.items() if ADDRESS in hosts} == {
        "ConfigMap default/proxy",
        "Service default/web",
        "EndpointSlice default/etcd",
    }
    assert "127.0.0.1" in found.uses["DNS name localhost"]
    assert "EndpointSlice default/kubernetes" not in found.uses
    assert offline.uses["the kubeconfig"] == found.uses["the kubeconfig"] != set()
