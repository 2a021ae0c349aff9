"""Observing and probing a cluster when only a kubeconfig is available."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.app.check.api_only import open_kubeconfig
from pawl.app.watched import config_for_kubeconfig, open_watched
from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.hosts import Inventory
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.observer.live import LiveObserver
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.machines import HostConfig, WorkersConfig
from pawl.core.verify.prober.prober import read_config
from pawl.simulator.cluster import SimCluster
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio
NODE = {
    "metadata": {"name": "cp-1"},
    "spec": {"unschedulable": True},
    "status": {
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": "v1.36.0"},
    },
}
VERSION = {"gitVersion": "v1.37.0"}


class NoEtcd:
    async def read(self, hosts: object) -> tuple[tuple[()], tuple[()]]:
        return (), ()


def mirror(component: str, image: str, ready: str = "True") -> dict[str, object]:
    return {
        "metadata": {
            "name": f"{component}-cp-1",
            "annotations": {"kubernetes.io/config.mirror": "1"},
        },
        "spec": {
            "nodeName": "cp-1",
            "containers": [{"name": component, "image": f"registry.k8s.io/{image}"}],
        },
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
    }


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


async def test_control_plane_versions_are_read_from_static_pods(tmp_path: Path) -> None:
    pods = {
        "items": [
            mirror("etcd", "etcd:3.6.8-0"),
            mirror("kube-apiserver", "kube-apiserver:v1.37.0"),
            mirror("kube-scheduler", "kube-scheduler:v1.36.0", ready="False"),
            mirror("kube-controller-manager", "x:v1.0.0") | {"metadata": {"name": "not-static"}},
        ]
    }
    routes = {
        "/version": (200, VERSION),
        "/api/v1/nodes": (200, {"items": [NODE]}),
        "/api/v1/namespaces/kube-system/pods": (200, pods),
    }
    async with (
        fake_api(tmp_path, routes) as (api, kubeconfig),
        open_watched(None, kubeconfig, tmp_path / "report") as cluster,
    ):
        state = await cluster.observer.refresh(await cluster.observer.observe())
        requests = [a for a in api.requests if a.path.endswith("kube-system/pods")]
    assert {a.query["labelSelector"] for a in requests} == {"tier=control-plane"}
    assert [(m.host, m.version, m.healthy) for m in state.members] == [("cp-1", "3.6.8", True)]
    assert [(s.host, s.version) for s in state.api_servers] == [("cp-1", "1.37.0")]
    assert [(c.component, c.healthy) for c in state.controllers] == [("kube-scheduler", False)]
    assert [(n.kubelet, n.unschedulable) for n in state.nodes] == [("1.36.0", True)]


async def test_version_is_read_from_the_api_endpoint_without_static_pods(tmp_path: Path) -> None:
    routes = {
        "/version": (200, VERSION),
        "/api/v1/nodes": (200, {"items": [NODE]}),
        "/api/v1/namespaces/kube-system/pods": (200, {"items": []}),
    }
    async with (
        fake_api(tmp_path, routes) as (api, kubeconfig),
        open_watched(None, kubeconfig, tmp_path / "report") as cluster,
    ):
        state = await cluster.observer.observe()
        assert [(s.host, s.version) for s in state.api_servers] == [("at the endpoint", "1.37.0")]
        routes.pop("/version")
        api.routes["/version"] = (503, {"message": "starting"})
        with pytest.raises(Unreachable):
            await cluster.observer.refresh(state)


async def test_prober_config_has_the_kubeconfig_path_but_not_its_contents(tmp_path: Path) -> None:
    async with fake_api(tmp_path, {}) as (api, kubeconfig), open_kubeconfig(kubeconfig) as cluster:
        config = config_for_kubeconfig(kubeconfig, cluster.config)
    assert (config.cluster, config.api.kubeconfig) == ("t", str(kubeconfig))
    assert config.api.endpoint == f"https://127.0.0.1:{api.port}"
    assert config.with_role("etcd") == ()
    file = tmp_path / "cluster.json"
    file.write_bytes(msgspec.json.encode(config))
    assert read_config(file) == config
