"""Tests the `Kube` and `Lease` ports and their readers against a real kube-apiserver and etcd."""

import asyncio
import subprocess
import time
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.add_ons import LiveAddOns
from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.kube import ApiHolders, ApiKube, ApiLease, KubeClient, KubeReader
from pawl.core.adapters.kube.apiserver import read_api_server
from pawl.core.adapters.kube.objects import IgnoredResponse, LeaseObject, WorkloadObject
from pawl.core.adapters.kube.rollouts import rollout_blocker
from pawl.core.adapters.kube.temporary_changes import ApiTemporaryChanges
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.engine.election import Election, LeaseHeld
from pawl.core.engine.lease_watch import LeaseWatch
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.facts.add_ons import KUBE_PROXY, KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.facts.markers import TEMPORARY_CHANGE_PREVIOUS
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.lease import LEASES, LeaseRecord
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import Deleted, Upserted, WatchEvent, WatchLost
from support.binaries import binaries
from support.kube_apiserver import Api, api_server
from support.paths import ROOT
from support.versions import OLD, OLD_MINOR

pytestmark = pytest.mark.anyio


class FixedClock:
    def __init__(self) -> None:
        self.time = time.time()

    def now(self) -> float:
        return self.time

    async def sleep(self, seconds: float) -> None:
        self.time += seconds


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def client(api: Api) -> AsyncIterator[KubeClient]:
    created = KubeClient(api.kubeconfig, api.url, 10.0)
    yield created
    await created.aclose()


@pytest.fixture
async def node(client: KubeClient) -> AsyncIterator[str]:
    body = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
    await client.send("POST", "/api/v1/nodes", body, IgnoredResponse)
    yield "n1"
    await ApiKube(client).delete_node("n1")


async def pod(client: KubeClient, name: str, *tolerations: dict[str, str]) -> None:
    body = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
        "spec": {
            "nodeName": "n1",
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "image": "none"}],
            "tolerations": tolerations,
        },
    }
    await client.send("POST", "/api/v1/namespaces/default/pods", body, IgnoredResponse)


async def only_node(client: KubeClient) -> object:
    hosts = (HostConfig(name="n1", address="198.18.0.101", roles=("worker",)),)
    (found,) = (await KubeReader(client).read(hosts)).nodes
    return found


async def test_api_server_is_read_at_its_own_address(client: KubeClient, api: Api) -> None:
    host = HostConfig(name="cp-1", address="127.0.0.1", roles=("control-plane",))
    server, unread = await read_api_server(client, host, api.port, load=True)
    assert unread == ()
    assert (server.version, server.emulation_version) == (OLD, OLD_MINOR)
    assert server.min_compatibility_version == f"1.{int(OLD_MINOR[2:]) - 1}"
    assert server.ready
    assert {"etcd", "ping"} <= {c.name for c in server.checks}
    assert server.inflight is not None
    silent = HostConfig(name="cp-2", address="127.0.0.9", roles=("control-plane",))
    server, unread = await read_api_server(client, silent, api.port, load=False)
    assert server.version is None
    assert not server.ready
    assert unread


async def test_cordon_is_owned_only_by_the_run_that_set_it(client: KubeClient, node: str) -> None:
    kube = ApiKube(client)
    for _ in range(2):
        assert await kube.cordon(node, "pawl:r1")
    assert (await only_node(client)).cordoned_by == "pawl:r1"  # type: ignore[attr-defined]
    assert not await kube.cordon(node, "pawl:r2")
    await kube.uncordon(node, "pawl:r2")
    assert (await only_node(client)).unschedulable  # type: ignore[attr-defined]
    for _ in range(2):
        await kube.uncordon(node, "pawl:r1")
    found = await only_node(client)
    assert (found.unschedulable, found.cordoned_by) == (False, "")  # type: ignore[attr-defined]


@pytest.mark.parametrize("own", ["true", "false", None])
async def test_scale_down_is_disabled_and_the_users_setting_is_restored(
    client: KubeClient, node: str, own: str | None
) -> None:
    kube, path = ApiKube(client), f"/api/v1/nodes/{node}"
    key = "cluster-autoscaler.kubernetes.io/scale-down-disabled"

    async def annotations() -> dict[str, str]:
        return (await client.get(path, NodePart)).metadata.annotations or {}

    await client.done("PATCH", path, {"metadata": {"annotations": {key: own}}}, patch=True)
    before = await annotations()
    await kube.cordon(node, "pawl:r1")
    assert (await annotations())[key] == "true"
    await kube.uncordon(node, "pawl:r1")
    assert await annotations() == before
    for disabled in (True, True, False, False):
        await kube.set_scale_down(node, disabled=disabled)
        assert (await annotations()).get(key) == ("true" if disabled else own)
        (read,) = (await KubeReader(client).read(())).nodes
        assert read.scale_down_disabled_by_pawl is disabled
    assert await annotations() == before


async def test_retained_local_volume_is_found_without_a_claim(
    client: KubeClient, node: str
) -> None:
    term = {
        "matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]
    }
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "local": {"path": "/data"},
        "claimRef": {"namespace": "default", "name": "deleted", "uid": "1"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    await client.done(
        "POST", "/api/v1/persistentvolumes", {"metadata": {"name": "pv"}, "spec": spec}
    )
    facts = await ApiWorkloads(client).read_volumes()
    assert [o.subject for o in local_data_obstacles(facts, [node])] == ["PersistentVolume pv"]


async def test_only_true_conditions_of_a_node_are_read(client: KubeClient, node: str) -> None:
    reported = {"MemoryPressure": "Unknown", "DiskPressure": "True", "PIDPressure": "False"}
    conditions = [{"type": name, "status": status} for name, status in reported.items()]
    path = f"/api/v1/nodes/{node}/status"
    await client.done("PATCH", path, {"status": {"conditions": conditions}}, patch=True)
    (found,) = (n for n in (await KubeReader(client).read(())).nodes if n.name == node)
    assert found.conditions == ("DiskPressure",)


async def test_taints_set_by_others_are_preserved(client: KubeClient, node: str) -> None:
    kube = ApiKube(client)
    old, late = Taint(key="pawl.dev/old"), Taint(key="autoscaler", value="pawl")
    await kube.taint(node, Taint(key="theirs", value="x"))
    await kube.taint(node, Taint(key="autoscaler", value="1790000000"))
    await kube.taint(node, late)
    await kube.untaint(node, late)
    for _ in range(2):
        await kube.taint(node, old)
    keys = {t.key for t in (await only_node(client)).taints}  # type: ignore[attr-defined]
    assert {"theirs", "pawl.dev/old"} <= keys
    for _ in range(2):
        await kube.untaint(node, old)
    taints = {(t.key, t.value) for t in (await only_node(client)).taints}  # type: ignore[attr-defined]
    assert {("theirs", "x"), ("autoscaler", "1790000000")} <= taints
    keys = {t.key for t in (await only_node(client)).taints}  # type: ignore[attr-defined]
    assert "theirs" in keys
    assert "pawl.dev/old" not in keys
    await kube.untaint("absent", old)


async def test_pods_that_tolerate_a_cordon_are_identified(client: KubeClient, node: str) -> None:
    """The scheduler's NodeUnschedulable plugin allows these pods on a cordoned node."""
    kube = ApiKube(client)
    await pod(client, "all", {"operator": "Exists"})
    await pod(client, "typha", {"operator": "Exists", "effect": "NoSchedule"})
    await pod(client, "gpu", {"operator": "Exists", "key": "nvidia.com/gpu"})
    found = await kube.pods_on(node)
    for each in found:
        await kube.evict(each)
    assert {p.name for p in found if p.tolerates_cordon} == {"all", "typha"}


async def test_eviction_uses_the_pod_uid_and_respects_the_pdb(
    client: KubeClient, node: str
) -> None:
    kube = ApiKube(client)
    await pod(client, "web-1")
    (found,) = await kube.pods_on(node)
    other = msgspec.structs.replace(found, uid="0" * 36)
    assert (await kube.evict(other)).ok  # The name belongs to another UID, so this pod is gone.
    assert [p.uid for p in await kube.pods_on(node)] == [found.uid]
    pdb = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    }
    path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
    await client.send("POST", path, pdb, IgnoredResponse)
    status = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    await client.send(
        "PATCH", "/api/v1/namespaces/default/pods/web-1/status", status, IgnoredResponse, patch=True
    )
    result = await kube.evict(found)
    assert not result.ok
    assert result.retry
    assert result.why
    (read,) = (await KubeReader(client).read(())).budgets
    assert (read.name, read.allowed, read.expected) == ("web", 0, 0)  # no controller runs here
    await client.send("DELETE", f"{path}/web", None, IgnoredResponse)
    assert (await kube.evict(found)).ok
    assert (await kube.evict(found)).ok


async def test_watch_reports_pod_creation_and_deletion(client: KubeClient, node: str) -> None:
    kube = ApiKube(client)
    seen: list[WatchEvent] = []

    async def until(kind: type, name: str) -> Pod:
        async with asyncio.timeout(10):
            while True:
                for c in seen:
                    item = getattr(c, "item", None)
                    if type(c) is kind and isinstance(item, Pod) and item.name == name:
                        return item
                await asyncio.sleep(0.02)

    watch = asyncio.create_task(kube.watch(seen.append))
    try:
        async with asyncio.timeout(10):
            while {c.what for c in seen} < {"pods", "nodes", "budgets", "volumes"}:
                await asyncio.sleep(0.02)
        await pod(client, "seen-1")
        created = await until(Upserted, "seen-1")
        assert (created.node, created.ready) == (node, False)
        await kube.evict(created)
        assert (await until(Deleted, "seen-1")).uid == created.uid
        await kube.evict(created)  # gone already
        await kube.cordon(node, "pawl:r1")
        async with asyncio.timeout(10):
            while not any(isinstance(c, Upserted) and c.what == "nodes" for c in seen):
                await asyncio.sleep(0.02)
        assert not [c for c in seen if isinstance(c, WatchLost)]
    finally:
        watch.cancel()
        await asyncio.gather(watch, return_exceptions=True)


async def test_temporary_changes_are_marked_and_reverted(client: KubeClient) -> None:
    """No controllers run here, so only the stored objects are checked."""
    temporary_changes = ApiTemporaryChanges(client)
    labels = {"app": "lent"}
    pdbs = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
    pdb = {"metadata": {"name": "lent"}, "spec": {"selector": {"matchLabels": labels}}}
    await client.send("POST", pdbs, pdb, IgnoredResponse)
    before = await client.get(f"{pdbs}/lent", dict[str, Any])
    assert await temporary_changes.active() == ()
    for _ in range(2):
        await temporary_changes.allow_unhealthy("default", "lent", "pawl:r-1")
    now = await client.get(f"{pdbs}/lent", dict[str, Any])
    assert now["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"
    change = await temporary_changes.active()
    assert {(x.kind, x.name, x.previous) for x in change} == {
        ("always-allow", "default/PodDisruptionBudget/lent", ""),
    }
    for x in change * 2:
        await temporary_changes.revert(x)
    assert await temporary_changes.active() == ()
    after = await client.get(f"{pdbs}/lent", dict[str, Any])
    assert after["spec"] == before["spec"]
    assert after["metadata"].get("labels") == before["metadata"].get("labels")


async def test_tampered_marker_is_still_removed(client: KubeClient) -> None:
    """Every drain and `pawl runs abort` revert all marked changes, so a bad marker must not fail
    them."""
    temporary_changes = ApiTemporaryChanges(client)
    pdbs = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
    await client.send("POST", pdbs, {"metadata": {"name": "over"}}, IgnoredResponse)
    await temporary_changes.allow_unhealthy("default", "over", "pawl:r-1")
    forged = {"metadata": {"labels": {TEMPORARY_CHANGE_PREVIOUS: "x"}}}
    await client.send("PATCH", f"{pdbs}/over", forged, IgnoredResponse, patch=True)
    (change,) = await temporary_changes.active()
    await temporary_changes.revert(change)
    assert await temporary_changes.active() == ()
    assert not (await client.get(f"{pdbs}/over", dict[str, Any]))["spec"]


async def test_daemonset_rollout_is_reported_until_it_completes(
    client: KubeClient,
) -> None:
    """No controllers run here, so the test writes the status itself."""
    labels = {"app": "proxy"}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "c", "image": "none"}]},
    }
    spec = {"selector": {"matchLabels": labels}, "template": template}
    sets = "/apis/apps/v1/namespaces/default/daemonsets"

    async def rolled_out() -> str | None:
        found = await client.find(f"{sets}/proxy", WorkloadObject)
        return rollout_blocker("DaemonSet", found) if found else None

    assert await rolled_out() is None, "the DaemonSet does not exist"
    await client.send("POST", sets, {"metadata": {"name": "proxy"}, "spec": spec}, IgnoredResponse)
    assert "has not observed the change yet" in await rolled_out()
    counts = {"currentNumberScheduled": 3, "numberMisscheduled": 0, "desiredNumberScheduled": 3}
    for updated, ready, expected in ((1, 3, "1 of 3"), (3, 2, "1 pod is unavailable"), (3, 3, "")):
        now = {"numberReady": ready, "updatedNumberScheduled": updated}
        body = {"status": {"observedGeneration": 1, **counts, **now}}
        await client.send("PATCH", f"{sets}/proxy/status", body, IgnoredResponse, patch=True)
        assert expected in (await rolled_out() or expected)
        assert bool(expected) is bool(await rolled_out())


async def test_mirror_pods_are_read_as_one_add_on(client: KubeClient) -> None:
    pods, names = "/api/v1/namespaces/kube-system/pods", []
    for name, node, tag in (("ccm", "a", "1.9.0"), ("ccm", "b", "1.10.0"), ("ccm-x", "a", "2.0.0")):
        names.append(f"{name}-{node}")
        owner = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": node, "controller": True}
        mirror = {"kubernetes.io/config.mirror": "1"}
        pod = {
            "metadata": {"name": names[-1], "ownerReferences": [owner], "annotations": mirror},
            "spec": {"nodeName": node, "containers": [{"name": "c", "image": f"ccm:{tag}"}]},
        }
        await client.send("POST", pods, pod, IgnoredResponse)
        ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
        await client.send("PATCH", f"{pods}/{names[-1]}/status", ready, IgnoredResponse, patch=True)
    reader = KubeReader(client, ("kube-system/Pod/ccm",))
    (found,) = (await reader.read(())).add_ons
    for name in names:
        await client.send("DELETE", f"{pods}/{name}", {"gracePeriodSeconds": 0}, IgnoredResponse)
    assert (found.images, found.instances) == ((("c", "ccm:1.10.0"),), 2)
    assert "1 of 2 instances" in found.rolling
    assert (await reader.read(())).add_ons == ()


async def test_add_ons_are_read_and_their_images_are_updated(
    client: KubeClient, tmp_path: Path
) -> None:
    """kubespray labels the CoreDNS that it installs, and another tool may manage kube-proxy."""
    add_ons = LiveAddOns(client, directory=tmp_path, kubeconfig=tmp_path, log=tmp_path / "log")
    assert await add_ons.read(KUBE_PROXY) is None
    labels = {"k8s-app": "a"}
    first = {"name": "c", "image": "proxy:v1.37.0", "args": ["--kept"]}
    template = {
        "metadata": {"labels": labels},
        "spec": {"containers": [first, {"name": "sidecar", "image": "logs:1"}]},
    }
    spec = {"selector": {"matchLabels": labels}, "template": template}
    apps = "/apis/apps/v1/namespaces/kube-system"
    proxy = {"metadata": {"name": "kube-proxy"}, "spec": spec}
    await client.send("POST", f"{apps}/daemonsets", proxy, IgnoredResponse)
    kept = {"addonmanager.kubernetes.io/mode": "Reconcile"}
    dns = {"metadata": {"name": "coredns", "labels": kept}, "spec": spec}
    await client.send("POST", f"{apps}/deployments", dns, IgnoredResponse)

    old = (("c", "proxy:v1.36.0"), ("sidecar", "logs:1"))
    await add_ons.set_images(KUBE_PROXY, old)
    seen = (await KubeReader(client, tuple(KUBEADM_ADD_ONS)).read(())).add_ons
    assert seen == tuple([await add_ons.read(workload) for workload in KUBEADM_ADD_ONS])
    assert [a.externally_managed for a in seen] == [False, True]
    assert seen[0].images == old
    assert seen[0].rolling == f"{KUBE_PROXY}: its controller has not observed the change yet"
    now = await client.get(f"{apps}/daemonsets/kube-proxy", dict[str, Any])
    assert now["spec"]["template"]["spec"]["containers"][0]["args"] == ["--kept"]
    await check_proxy_pods(client, add_ons, now)


async def check_proxy_pods(client: KubeClient, add_ons: LiveAddOns, proxy: dict[str, Any]) -> None:
    """Play the controller of a kube-proxy DaemonSet that is in its second generation."""
    pods = "/api/v1/namespaces/kube-system/pods"
    owner = {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "kube-proxy", "controller": True}
    owner["uid"] = proxy["metadata"]["uid"]
    current, other = proxy["spec"]["template"]["spec"]["containers"], [{"name": "c", "image": "x"}]
    cases = {"old": ("1", other), "rewritten": ("2", other), "reverted": ("1", current)}
    for name, (generation, containers) in cases.items():
        labels = {"k8s-app": "kube-proxy", "pod-template-generation": generation}
        meta = {"name": name, "labels": labels, "ownerReferences": [owner]}
        body = {"metadata": meta, "spec": {"nodeName": name, "containers": containers}}
        await client.done("POST", pods, body)
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        await client.done("PATCH", f"{pods}/{name}/status", {"status": ready}, patch=True)

    async def read(**status: int) -> dict[str, str | None]:
        path = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy/status"
        await client.done("PATCH", path, {"status": status}, patch=True)
        return await add_ons.proxy_pods()

    assert await read(desiredNumberScheduled=3, numberAvailable=3, observedGeneration=1) == {}
    assert await read(numberAvailable=1, observedGeneration=2) == {}
    assert await read(numberAvailable=2) == {"old": "old", "rewritten": None, "reverted": None}
    await add_ons.delete_proxy_pods(["absent", "old"])
    assert await read() == {}  # The status does not reflect the terminating pod.
    for name in cases:
        await client.done("DELETE", f"{pods}/{name}", {"gracePeriodSeconds": 0})


async def test_kubeadm_config_records_the_running_version(client: KubeClient) -> None:
    """Otherwise kubeadm rejects the cluster two minor versions later. Other fields are
    preserved."""
    kube = ApiKube(client)
    assert await kube.kubeadm_config() == ""
    await kube.set_kubeadm_version("1.37.0")  # The ConfigMap does not exist yet.
    held = "kind: ClusterConfiguration\nkubernetesVersion: v{}\nnetworking: {{}}\n"
    where = "/api/v1/namespaces/kube-system/configmaps"
    data = {"ClusterConfiguration": held.format("1.35.4")}
    body = {"metadata": {"name": "kubeadm-config"}, "data": data}
    await client.send("POST", where, body, IgnoredResponse)
    for version, named in (("1.37.0", "1.37.0"), ("1.36.2", "1.37.0")):
        await kube.set_kubeadm_version(version)
        now = await client.get(f"{where}/kubeadm-config", dict[str, Any])
        assert now["data"] == {"ClusterConfiguration": held.format(named)}
        assert await kube.kubeadm_config() == held.format(named)


async def test_revert_preserves_a_later_change_by_another_client(client: KubeClient) -> None:
    temporary_changes = ApiTemporaryChanges(client)
    path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/lent"
    await temporary_changes.allow_unhealthy("default", "lent", "pawl:r-1")
    (change,) = await temporary_changes.active()
    assert (change.kind, change.previous, change.owner) == ("always-allow", "", "pawl:r-1")
    await client.send(
        "PATCH",
        path,
        {"spec": {"unhealthyPodEvictionPolicy": "IfHealthyBudget"}},
        IgnoredResponse,
        patch=True,
    )
    await temporary_changes.revert(change)
    now = await client.get(path, dict[str, Any])
    assert now["spec"]["unhealthyPodEvictionPolicy"] == "IfHealthyBudget"
    assert await temporary_changes.active() == ()
    await client.send("DELETE", path, None, IgnoredResponse)
    await temporary_changes.revert(change)  # The PDB is gone, so there is nothing to revert.


def hook(name: str, resource: str, group: str = "", **more: object) -> dict[str, object]:
    return {
        "name": f"{name}.example.com",
        "clientConfig": {"service": {"namespace": "hooks", "name": "guard"}},
        "rules": [
            {
                "apiGroups": [group],
                "apiVersions": ["*"],
                "resources": [resource],
                "operations": ["CREATE"],
            }
        ],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "namespaceSelector": {"matchLabels": {"guarded": "yes"}},
        **more,
    }


async def test_webhooks_that_can_block_a_drain_are_read(client: KubeClient) -> None:
    """Covers the failure policy, matched resources and the webhook's own
    namespace."""
    labels = {"guarded": "yes"}
    named = {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["hooks"]}
    await client.send(
        "POST",
        "/api/v1/namespaces",
        {"metadata": {"name": "hooks", "labels": labels}},
        IgnoredResponse,
    )
    hooks = [
        hook("pods", "pods"),
        hook("subresources", "pods/*"),
        hook("all", "*", "*"),
        hook("exempt", "pods", namespaceSelector={"matchExpressions": [named]}),
        hook("widgets", "widgets", "example.com"),
        hook("open", "pods", failurePolicy="Ignore"),
    ]
    path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    await client.send("POST", path, {"metadata": {"name": "g"}, "webhooks": hooks}, IgnoredResponse)
    try:
        facts = await ApiWorkloads(client).read()
    finally:
        await client.send("DELETE", f"{path}/g", None, IgnoredResponse)
    found = {w.name.split("/")[1].split(".")[0]: w for w in facts.hooks if w.fails_closed}
    assert found.keys() == {"pods", "subresources", "all", "exempt", "widgets"}
    assert found["pods"].service == "hooks/guard"
    assert found["pods"].resources == ("pods",)
    assert found["subresources"].resources == ("pods", "pods/binding", "pods/eviction")
    assert {"pods", "leases", "replicasets"} <= set(found["all"].resources)
    assert found["widgets"].resources == ()
    assert found["pods"].namespaces.matches(facts.namespaces["hooks"])
    assert not found["exempt"].namespaces.matches(facts.namespaces["hooks"])


async def test_lease_write_uses_compare_and_swap(client: KubeClient) -> None:
    lease = ApiLease(client, SystemClock())
    assert await lease.read() is None
    created = await lease.write(LeaseRecord(holder="a", epoch=5, duration=12.0), None)
    assert created == await lease.read()
    assert created is not None
    assert (created.holder, created.epoch, created.duration) == ("a", 5, 12.0)
    other = LeaseRecord(holder="b", epoch=6, duration=12.0)
    assert await lease.write(other, None) is None, "the Lease already exists"
    renewed = await lease.write(created, created)
    assert renewed is not None
    assert await lease.write(other, created) is None, "the Lease has changed since it was read"
    assert await lease.read() == renewed
    taken = await lease.write(other, renewed)
    assert taken is not None
    await client.send("DELETE", f"{LEASES}/pawl", None, IgnoredResponse)
    assert await lease.write(taken, taken) is None, "the Lease was deleted"
    assert await lease.read() is None


async def test_deleted_lease_is_recreated(client: KubeClient) -> None:
    election = Election(LeaseWatch(ApiLease(client, SystemClock())), "a")
    assert await election.acquire(lambda now: 6) == 7
    await client.send("DELETE", f"{LEASES}/pawl", None, IgnoredResponse)
    assert await election.renew() == 7
    with pytest.raises(LeaseHeld, match="a is working on this cluster"):
        await Election(LeaseWatch(ApiLease(client, SystemClock())), "b").acquire(lambda now: now)
    await election.release()
    assert (
        await Election(LeaseWatch(ApiLease(client, SystemClock())), "b").acquire(lambda now: now)
        == 8
    )
    await client.send("DELETE", f"{LEASES}/pawl", None, IgnoredResponse)


async def test_leader_lease_is_released_only_for_the_given_holder(
    client: KubeClient,
) -> None:
    holders = ApiHolders(client, FixedClock())
    assert await holders.holder("kube-scheduler") is None
    body = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": "kube-scheduler", "namespace": "kube-system"},
        "spec": {
            "holderIdentity": "cp-1_4f2a",
            "leaseDurationSeconds": 15,
            "leaseTransitions": 3,
        },
    }
    await client.send("POST", LEASES, body, IgnoredResponse)
    assert await holders.holder("kube-scheduler") == "cp-1_4f2a"
    assert not await holders.free("kube-scheduler", "cp-2_77aa")
    assert await holders.holder("kube-scheduler") == "cp-1_4f2a"
    assert await holders.free("kube-scheduler", "cp-1_4f2a")
    assert await holders.holder("kube-scheduler") == ""
    read = await client.get(f"{LEASES}/kube-scheduler", LeaseObject)
    assert (read.spec.duration, read.spec.transitions) == (1, 3)


async def test_lease_write_that_etcd_rejects_counts_as_unreachable(
    api: Api, client: KubeClient
) -> None:
    election = Election(LeaseWatch(ApiLease(client, SystemClock())), "full")
    await election.acquire(lambda now: now)

    def alarm(action: str) -> None:
        body = {"action": action, "memberID": "1", "alarm": "NOSPACE"}
        request = urllib.request.Request(
            f"{api.etcd}/v3/maintenance/alarm", data=msgspec.json.encode(body)
        )
        urllib.request.urlopen(request, timeout=5).read()

    alarm("ACTIVATE")
    try:
        with pytest.raises(Unreachable, match="space"):
            await election.renew()
    finally:
        alarm("DEACTIVATE")
    await election.renew()
    await election.release()


async def test_client_fails_over_to_a_reachable_api_server(api: Api) -> None:
    client = KubeClient(api.kubeconfig, "https://127.0.0.9:1", 5.0, lambda: [api.url])
    assert (await KubeReader(client).read(())).unread == ()
    await client.aclose()
    alone = KubeClient(api.kubeconfig, "https://127.0.0.9:1", 5.0)
    with pytest.raises(Unreachable):
        await ApiKube(alone).pods_on("n1")
    facts = await KubeReader(alone).read(())
    assert {"nodes", "pods"} <= {u.source for u in facts.unread}
    await alone.aclose()


@pytest.mark.parametrize("text", ["clusters: []\n", "", "[]\n", "a: [\n", "clusters: 3\n"])
def test_invalid_kubeconfig_gives_a_clear_error(tmp_path: Path, text: str) -> None:
    (tmp_path / "k").write_text(text)
    with pytest.raises(ConfigError, match="kubeconfig"):
        KubeClient(tmp_path / "k", "https://127.0.0.1:1", 1.0)


def test_web_ui_manifests_are_accepted_in_a_restricted_namespace(api: Api, tmp_path: Path) -> None:
    """The manifests in deploy/web-ui also pass strict field validation."""
    kubectl = binaries("kubectl", OLD, tmp_path) / "kubectl"
    manifests = ROOT / "deploy/web-ui"

    def result(*words: object) -> str:
        argv = [kubectl, f"--kubeconfig={api.kubeconfig}", *words]
        done = subprocess.run(argv, capture_output=True, text=True)
        return done.stdout + done.stderr

    result("create", "namespace", "pawl")
    result("label", "namespace", "pawl", "pod-security.kubernetes.io/warn=restricted")
    output = result("apply", "--dry-run=server", "--validate=strict", "-f", manifests)
    assert output.splitlines() == [
        f"{created} created (server dry run)"
        for created in ("service/web-ui", "deployment.apps/web-ui")
    ]


@pytest.mark.parametrize(
    ("kind", "name", "workload"),
    [("ReplicaSet", "app-5d9c", "default/Rollout/app"), ("Cluster", "pg", "default/Cluster/pg")],
)
async def test_pod_of_any_controller_waits_for_a_node_only_once_it_is_unschedulable(
    client: KubeClient, kind: str, name: str, workload: str
) -> None:
    """No scheduler runs here, which is like a slow scheduler."""
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": "1", "controller": True}
    labels = {"rollouts-pod-template-hash": "5d9c"}
    body = {
        "metadata": {"name": name, "labels": labels, "ownerReferences": [owner]},
        "spec": {"containers": [{"name": "c", "image": "none"}]},
    }
    pods, kube = "/api/v1/namespaces/default/pods", ApiKube(client)
    await client.send("POST", pods, body, IgnoredResponse)
    status = await kube.replica_status(workload)
    assert (status.desired, status.starting, status.pending) == (1, (name,), "")
    failed = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no"}
    patch = {"status": {"conditions": [failed]}}
    await client.send("PATCH", f"{pods}/{name}/status", patch, IgnoredResponse, patch=True)
    status = await kube.replica_status(workload)
    assert (status.starting, status.pending) == ((), f"{name} is Pending: no")
