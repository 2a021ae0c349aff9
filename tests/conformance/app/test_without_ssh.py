"""pawl's commands against a real API server and etcd, without any access to hosts.

No kubelet runs, so the tests create the Nodes and mirror pods in each installer's format.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.discovery.read import tls_server_name
from pawl.app.discovery.without_ssh import discover_without_ssh
from pawl.app.wiring import open_session
from pawl.core.adapters.kube import ApiKube
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.transports import default_transport
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.ports.observer import Sample
from support.fake_api_server import fake_api
from support.kube_apiserver import Api, api_server
from support.versions import NEW, OLD

PODS = "/api/v1/namespaces/kube-system/pods"
pytestmark = pytest.mark.anyio
REMOVED_GATE = "--feature-gates=TTLAfterFinished=true"
CONTAINERS: dict[str, list[dict[str, Any]]] = {
    "kube-apiserver": [  # kOps has a log wrapper and a sidecar.
        {"name": "healthcheck", "args": ["/ko-app/kube-apiserver-healthcheck", "--ca-cert=/ca"]},
        {
            "name": "kube-apiserver",
            "command": ["/go-runner"],
            "args": ["--also-stdout", "/usr/local/bin/kube-apiserver", "--v=2", REMOVED_GATE],
        },
    ],
    "kube-scheduler": [
        {
            "name": "scheduler",
            "command": ["kube-scheduler", "--bind-address=$(IP)", "--master=$(OTHER)"],
            "env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        }
    ],
    "etcd-manager-main": [
        {"name": "etcd-manager", "command": ["/etcd-manager", "--cluster-name=etcd"]}
    ],
}


async def populate(api: Api) -> None:
    ready = [{"type": "Ready", "status": "True"}]
    async with aclosing(KubeClient(api.kubeconfig, "", 30.0)) as client:
        for name, address, role in (
            ("cp", "127.0.0.1", "control-plane"),
            ("web", "127.0.0.9", "node"),
        ):
            node = {
                "metadata": {"name": name, "labels": {f"node-role.kubernetes.io/{role}": ""}},
                "status": {
                    "addresses": [{"type": "InternalIP", "address": address}],
                    "conditions": ready,
                    "nodeInfo": {"kubeletVersion": f"v{OLD}"},
                },
            }
            await client.send("POST", "/api/v1/nodes", node, IgnoredResponse)
            owner = {
                "apiVersion": "v1",
                "kind": "Node",
                "name": name,
                "uid": "1",
                "controller": True,
            }
            for component, containers in CONTAINERS.items():  # A worker's pods must be ignored.
                image, pod_name = f"example.test/{component}:v{OLD}", f"{component}-{name}"
                statuses = [
                    {"name": c["name"], "ready": True, "imageID": "i@sha256:1"} for c in containers
                ]
                pod = {
                    "metadata": {
                        "name": pod_name,
                        "annotations": {"kubernetes.io/config.mirror": "1"},
                        "ownerReferences": [owner],
                    },
                    "spec": {
                        "nodeName": name,
                        "containers": [c | {"image": image} for c in containers],
                    },
                    "status": {"hostIP": address, "containerStatuses": statuses},
                }
                await client.send("POST", PODS, pod, IgnoredResponse)
                await client.send("PUT", f"{PODS}/{pod_name}/status", pod, IgnoredResponse)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        anyio.run(populate, created)
        yield created


def pawl(directory: Path, *arguments: object, code: int = 0) -> str:
    argv = [sys.executable, "-m", "pawl", *map(str, arguments)]
    result = subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stderr if code else result.stdout


def test_init_status_and_plan_need_only_a_kubeconfig(api: Api, tmp_path: Path) -> None:
    assert "1 control-plane, 1 worker" in pawl(tmp_path, "init", "--no-ssh", "-k", api.kubeconfig)
    assert yaml.safe_load((tmp_path / "pawl.yaml").read_text()).keys() == {"cluster", "api"}
    state = json.loads(pawl(tmp_path, "status", "-o", "json"))
    assert [(a["host"], a["version"], a["ready"]) for a in state["api_servers"]] == [
        ("cp", OLD, True)
    ]
    assert [(c["host"], c["healthy"]) for c in state["controllers"]] == [("cp", True)]
    assert [i["flags"] for host in state["hosts"] for i in host["installed"]] == [
        ["--v=2", REMOVED_GATE],
        ["--bind-address=127.0.0.1"],
    ]
    server, scheduler = state["hosts"][0]["installed"]
    assert (server["image_id"], scheduler["has_unknown_flags"]) == ("i@sha256:1", True)
    assert [c["where"] for c in state["hosts"][0]["certificates"]] == [api.url]
    assert "Not checked: etcd" in pawl(tmp_path, "status")
    refusal = pawl(tmp_path, "plan", "--to", NEW, code=2)
    for expected in ("PAWL-H050", "PAWL-U001", "PAWL-H052", "Not checked: kubelet configuration"):
        assert expected in refusal
    for unexpected in ("PAWL-H001", "PAWL-H002", "PAWL-N016", "PAWL-U012", "PAWL-S000"):
        assert unexpected not in refusal
    assert "etcd: is missing" in pawl(tmp_path, "etcd", "snapshot", code=4)


async def test_api_server_is_read_from_its_mirror_pod_without_direct_access(
    api: Api, tmp_path: Path
) -> None:
    access = {"endpoint": api.url, "kubeconfig": str(api.kubeconfig), "port": 1, "direct": False}
    (tmp_path / "pawl.yaml").write_text(json.dumps({"cluster": "t", "api": access}))
    async with open_session(tmp_path / "pawl.yaml") as session:
        first = await session.observe()
        for state in (first, await session.observer.refresh(first, parts=frozenset({"api"}))):
            assert not state.unread
            assert [(a.host, a.version, a.ready) for a in state.api_servers] == [("cp", OLD, True)]


async def test_scoped_reads_return_the_same_nodes_as_a_list(api: Api, tmp_path: Path) -> None:
    access = {"endpoint": api.url, "kubeconfig": str(api.kubeconfig), "port": 1, "direct": False}
    (tmp_path / "pawl.yaml").write_text(json.dumps({"cluster": "t", "api": access}))
    async with open_session(tmp_path / "pawl.yaml") as session, anyio.create_task_group() as group:
        observer, first = session.observer, await session.observe()
        group.start_soon(session.kube.watch, lambda _: None, anyio.sleep_forever)
        try:
            for name in ("cp", "web"):
                await session.kube.cordon(name, "test")
            state = await observer.refresh(first, "web", parts=frozenset(), nodes=["web"])
            assert [node.unschedulable for node in state.nodes] == [False, True]
            with anyio.fail_after(60):
                while not state.nodes[0].unschedulable:
                    state = await observer.observe(state, Sample(hosts=(), nodes=()))
            listed = await observer.observe(first)
            assert (state.nodes, state.hosts, state.unread) == (listed.nodes, listed.hosts, ())
            recreated = replace(first, nodes=tuple(replace(n, uid="old") for n in first.nodes))
            state = await observer.refresh(recreated, parts=frozenset(), nodes=["web"])
            assert state.nodes == listed.nodes
        finally:
            for name in ("cp", "web"):
                await session.kube.uncordon(name, "test")
        group.cancel_scope.cancel()


async def test_snapshot_is_verified_locally_and_restore_prints_the_procedure(
    api: Api, tmp_path: Path
) -> None:
    pki = api.crt.parent
    (pki / "admin.key").chmod(0o600)
    etcd = (
        *("--etcd-endpoints", f"https://localhost:{api.etcd_port}", "--etcd-ca", pki / "ca.crt"),
        *("--etcd-cert", pki / "admin.crt", "--etcd-key", pki / "admin.key"),
    )
    pawl(tmp_path, "init", "--no-ssh", "-k", api.kubeconfig, *etcd)
    tool = pki / "bin/etcdutl"
    async with open_session(tmp_path / "pawl.yaml") as session:
        state = await session.observe()
        assert not state.unread
        assert [(m.host, m.healthy) for m in state.members] == [("cp", True)]
        saved = await session.etcd.snapshot("cp", tmp_path / "backups", "t")
        assert "keys at revision" in await session.etcd.test_restore(saved, tool, 120.0)
        procedure = pawl(tmp_path, "etcd", "restore", saved.path, "--yes", code=2)
        command = next(line for line in procedure.splitlines() if "etcdutl snapshot" in line)
        (tmp_path / "snapshot.db").hardlink_to(saved.path)
        await anyio.run_process([tool, *command.split()[1:]], cwd=tmp_path)
        assert (tmp_path / "restored/member/snap/db").exists()
        with pytest.raises(StepFailed, match="was expected"):
            await session.etcd.test_restore(replace(saved, revision=10**9), tool, 120.0)
        saved.path.write_bytes(saved.path.read_bytes()[:-32] + bytes(32))
        with pytest.raises(StepFailed, match="sha256"):
            await session.etcd.test_restore(saved, tool, 120.0)
    assert {path.name for path in saved.path.parent.iterdir()} == {saved.path.name, ".gitignore"}


async def test_init_finds_stacked_etcd_through_the_machines_of_a_kubeadm_cluster(
    api: Api, tmp_path: Path
) -> None:
    pki, path = api.crt.parent, "/api/v1/namespaces/kube-system/configmaps"
    (pki / "admin.key").chmod(0o600)
    etcd = (
        *("--etcd-endpoints", f"https://localhost:{api.etcd_port}", "--etcd-ca", pki / "ca.crt"),
        *("--etcd-cert", pki / "admin.crt", "--etcd-key", pki / "admin.key"),
    )
    data = {"ClusterConfiguration": f"kubernetesVersion: v{OLD}\netcd: {{local: {{}}}}\n"}
    async with aclosing(KubeClient(api.kubeconfig, "", 30.0)) as client:
        body = {"metadata": {"name": "kubeadm-config"}, "data": data}
        await client.send("POST", path, body, IgnoredResponse)
        try:
            pawl(tmp_path, "init", "--no-ssh", "-k", api.kubeconfig, *etcd)
        finally:
            await client.done("DELETE", f"{path}/kubeadm-config", None)
    async with open_session(tmp_path / "pawl.yaml") as session:
        assert session.config.has_joining_members
        state = await session.observe()
    assert [(m.host, m.healthy) for m in state.members] == [("cp", True)]


@pytest.mark.parametrize(("address", "direct"), [("127.0.0.2", True), ("127.0.0.3", False)])
async def test_init_finds_unlabeled_api_servers_and_tests_direct_access(
    tmp_path: Path, address: str, direct: bool
) -> None:
    node = {"metadata": {"name": "a"}, "status": {"addresses": [{"address": address}]}}
    routes: Any = {"/api/v1/nodes": (200, {"items": [node]}), "/version": (200, {})}
    async with fake_api(tmp_path, routes) as (fake, kubeconfig):
        servers = {"endpoints": [{"addresses": [address]}], "ports": [{"port": fake.port}]}
        routes["/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"] = (
            200,
            {"items": [servers]},
        )
        found = await discover_without_ssh(kubeconfig, "", None)
    assert [(h.name, h.roles) for h in found.hosts] == [("a", ("control-plane",))]
    assert found.config["api"].get("direct", True) is direct


async def test_tls_server_name_applies_only_to_direct_requests(tmp_path: Path) -> None:
    async with (
        fake_api(tmp_path, {"/version": (200, b"ok")}, only_for="kubernetes") as (fake, kubeconfig),
        aclosing(KubeClient(kubeconfig, "", 30.0, direct_server_name="kubernetes")) as client,
    ):
        assert await client.raw("/version", base=f"https://127.0.0.2:{fake.port}") == b"ok"
        with pytest.raises(Unreachable, match="certificate"):
            await client.raw("/version")
        url = f"https://127.0.0.2:{fake.port}"
        assert await tls_server_name(client.login, url, default_transport) == "kubernetes"


async def test_plan_records_are_stored_in_the_cluster(api: Api) -> None:
    async with aclosing(KubeClient(api.kubeconfig, "", 30.0)) as client:
        kube = ApiKube(client)
        assert await kube.read_record("pawl-plans") == {}
        for digest, status in (("a", "running"), ("b", "running"), ("a", "ended")):
            await kube.write_record("pawl-plans", {digest: status})
        assert await kube.read_record("pawl-plans") == {"a": "ended", "b": "running"}
