"""Observing the nodes of a cluster through the Kubernetes API."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.hosts import Inventory
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.observer.live import LiveObserver
from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.machines import HostConfig, WorkersConfig
from pawl.simulator.cluster import SimCluster
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio


class NoEtcd:
    async def read(self, hosts: object) -> tuple[tuple[()], tuple[()]]:
        return (), ()


async def test_windows_and_virtual_nodes_are_unmanaged(tmp_path: Path) -> None:
    """Virtual kubelets report their own versions, and some can be recognized only by label."""

    def node(name: str, kubelet: str = "v1.36.0", system: str = "linux", **labels: str) -> object:
        info = {"kubeletVersion": kubelet, "operatingSystem": system}
        return {"metadata": {"name": name, "labels": labels}, "status": {"nodeInfo": info}}

    nodes = [
        node("worker-1", type="fast"),
        node("win-1", system="windows"),
        node("aci", "v1.19.10-vk-azure-aci-1.6.1"),
        node("far", type="virtual-kubelet"),
    ]
    none: Any = None
    async with fake_api(tmp_path, {"/api/v1/nodes": (200, {"items": nodes})}) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 10.0)
        observer = LiveObserver(
            SimCluster().config,
            inventory=Inventory([]),
            hosts=none,
            etcd=NoEtcd(),  # type: ignore[arg-type]
            kube=client,
            balancer=None,
            clock=SystemClock(),
        )
        try:
            state = await observer.observe()
            later = await observer.refresh(state, parts=frozenset({"nodes"}))
        finally:
            await client.aclose()
    assert [n.name for n in state.nodes] == [n.name for n in later.nodes] == ["worker-1"]
    unmanaged = {"win-1": "Windows", "aci": "virtual", "far": "virtual"}
    assert {n.name: n.unmanaged_kind for n in later.unmanaged_nodes} == unmanaged


async def test_worker_list_follows_the_nodes_and_survives_an_api_outage(tmp_path: Path) -> None:
    class AnyHost:
        async def read(self, host: HostConfig, known: Host | None = None) -> Host:
            return Host(name=host.name, address=host.address, roles=host.roles, pool=host.pool)

    def nodes(*names: str) -> tuple[int, object]:
        return 200, {"items": [{"metadata": {"name": n, "labels": {"pool": "gpu"}}} for n in names]}

    workers = WorkersConfig(from_api=True, pool_label="pool")
    observed = []
    async with fake_api(tmp_path, {}) as (api, kubeconfig):
        client = KubeClient(kubeconfig, "", 10.0)
        observer = LiveObserver(
            msgspec.structs.replace(SimCluster().config, workers=workers),
            inventory=Inventory([]),
            hosts=AnyHost(),  # type: ignore[arg-type]
            etcd=NoEtcd(),  # type: ignore[arg-type]
            kube=client,
            balancer=None,
            clock=SystemClock(),
        )
        try:
            for response in (nodes("a", "b"), nodes("b", "c"), (403, {"code": 403})):
                api.routes["/api/v1/nodes"] = response
                observed.append(await observer.observe())
        finally:
            await client.aclose()
    assert [[h.name for h in s.hosts] for s in observed] == [["a", "b"], ["b", "c"], ["b", "c"]]
    assert [(n.host, observed[1].pool_of(n)) for n in observed[1].nodes] == [
        ("b", "gpu"),
        ("c", "gpu"),
    ]
    assert "nodes" in {u.source for u in observed[2].unread}
