"""Tests the pod network check against a real kube-apiserver, and its Corefile with real CoreDNS."""

import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import anyio
import pytest

from lab.kubeadm.releases import COREDNS
from pawl.core.adapters.kube import ApiKube, KubeClient, network_test_pod
from pawl.core.adapters.kube.cluster_dns import find_cluster_dns
from pawl.core.adapters.kube.network_test_pod import Destination
from pawl.core.adapters.kube.pod_network import ApiPodNetwork
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.model.pod_network import NodeResult
from support.binaries import binaries
from support.kube_apiserver import Api, api_server

pytestmark = pytest.mark.anyio

Object = dict[str, Any]
SYSTEM = "/api/v1/namespaces/kube-system"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies"
IMAGE = "mirror.example/coredns:v1.12.0"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def client(api: Api) -> AsyncIterator[KubeClient]:
    """Yield a client for a cluster with one Ready DNS pod in a restricted kube-system."""
    client = KubeClient(api.kubeconfig, api.url, 10.0)
    labels = {"k8s-app": "kube-dns"}
    pod = {
        "nodeName": "n1",
        "containers": [{"name": "dns", "image": IMAGE}],
        "volumes": [{"name": "config", "configMap": {"name": "default"}}],
    }
    objects: dict[str, Object] = {
        "serviceaccounts": {},
        "configmaps": {"data": {"Corefile": ".:53 {\n  kubernetes corp.test in-addr.arpa\n}"}},
        "services": {"spec": {"selector": labels, "ports": [{"port": 53, "targetPort": 5353}]}},
        "pods": {"spec": pod},
    }
    for kind, body in objects.items():
        if not await client.find(f"{SYSTEM}/{kind}/default", Object):
            metadata = {"name": "default", "labels": labels}
            await client.done("POST", f"{SYSTEM}/{kind}", {"metadata": metadata, **body})
    await set_dns_ready(client, "True")
    restricted = {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
    await client.done("PATCH", SYSTEM, {"metadata": restricted}, patch=True)
    yield client
    await client.done("DELETE", POLICIES, None)
    await client.aclose()


async def set_dns_ready(client: KubeClient, ready: str) -> None:
    status = {"podIP": "fd00::5", "conditions": [{"type": "Ready", "status": ready}]}
    await client.done("PATCH", f"{SYSTEM}/pods/default/status", {"status": status}, patch=True)


async def test_image_domain_and_port_are_read_from_the_cluster(client: KubeClient) -> None:
    dns = await find_cluster_dns(client)
    assert (dns.image, dns.domain, dns.pods) == (IMAGE, "corp.test", {"n1": "[fd00::5]:5353"})


async def test_restricted_namespace_admits_the_pod_in_a_dry_run(client: KubeClient) -> None:
    assert await ApiPodNetwork(client).obstacle() is None
    assert await client.find(f"{SYSTEM}/pods/pawl-network-check", Object) is None


async def test_cluster_without_dns_is_not_tested(client: KubeClient) -> None:
    await set_dns_ready(client, "False")
    network = ApiPodNetwork(client)
    (result,) = await network.test(["n2"], new_service=True)
    assert "no DNS Service with a Ready CoreDNS pod" in result.not_run
    assert await network.obstacle() == result.not_run


async def test_default_deny_policy_is_an_obstacle_until_dns_is_allowed(client: KubeClient) -> None:
    spec: Object = {"podSelector": {}, "policyTypes": ["Egress"]}
    await client.done("POST", POLICIES, {"metadata": {"name": "deny"}, "spec": spec})
    assert "NetworkPolicy kube-system/deny" in str(await ApiPodNetwork(client).obstacle())
    spec["egress"] = [{"ports": [{"port": 53}]}]
    await client.done("POST", POLICIES, {"metadata": {"name": "dns"}, "spec": spec})
    assert await ApiPodNetwork(client).obstacle() is None


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        ("FailedCreatePodSandBox", NodeResult(node="n2", failed={"start": "the cause"})),
        ("Failed", NodeResult(node="n2", not_run="the test pod cannot run: the cause")),
    ],
)
async def test_sandbox_error_is_a_failure_but_a_missing_image_is_not(
    client: KubeClient, reason: str, expected: NodeResult
) -> None:
    network = ApiPodNetwork(client)

    async def act_as_kubelet() -> None:
        while not (pods := [p for p in await ApiKube(client).pods_on("n2") if not p.terminating]):
            await anyio.sleep(0.1)
        assert [name.split("/")[0] for name in await network.leftovers()] == ["Pod", "Service"]
        involved = {"kind": "Pod", "namespace": "kube-system", "uid": pods[0].uid}
        event = {"involvedObject": involved, "reason": reason, "message": "the cause"}
        await client.done("POST", f"{SYSTEM}/events", {"metadata": {"name": pods[0].name}, **event})

    async with anyio.create_task_group() as group:
        group.start_soon(act_as_kubelet)
        assert await network.test(["n2"], new_service=True) == [expected]
    assert await network.leftovers() == []


async def test_leftover_pod_does_not_obstruct_a_drain(client: KubeClient) -> None:
    await client.done("POST", f"{SYSTEM}/pods", network_test_pod.manifest("x", "n3", IMAGE, (), ""))
    (pod,) = await ApiKube(client).pods_on("n3")
    workloads = await ApiWorkloads(client).read()
    await ApiPodNetwork(client).delete(f"Pod/{pod.name}")
    assert pod.stays_on_node
    assert [p.name for p in workloads.pods] == ["default"]


def test_coredns_log_distinguishes_an_answer_from_a_timeout(tmp_path: Path) -> None:
    binary = binaries("coredns", COREDNS, tmp_path) / "coredns"
    with (
        socket.socket(type=socket.SOCK_DGRAM) as working,
        socket.socket(type=socket.SOCK_DGRAM) as silent,
    ):
        working.bind(("127.0.0.1", 0))
        silent.bind(("127.0.0.1", 0))
        destinations = [
            Destination("dns", f"127.0.0.1:{working.getsockname()[1]}", "the name server"),
            Destination("service", f"127.0.0.1:{silent.getsockname()[1]}", "the Service"),
        ]
        (tmp_path / "Corefile").write_text(network_test_pod.corefile("corp.test", destinations))
        command = ["timeout", "60", str(binary)]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as coredns:
            working.settimeout(60)
            query, sender = working.recvfrom(512)
            working.sendto(query[:2] + b"\x85\x03" + query[4:], sender)  # NXDOMAIN (RFC 1035)
            log = ""
            for line in coredns.stdout or ():
                log += line
                if "pawl-1" in line:
                    coredns.terminate()
    assert "pawl-1" in log
    assert network_test_pod.parse_log("n1", destinations, log) == NodeResult(
        node="n1", passed=("start", "dns"), failed={"service": "no answer from the Service"}
    )
