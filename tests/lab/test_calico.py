"""Upgrade Calico with its operator, then upgrade and roll back Kubernetes, under default-deny
policies. Each test continues with the cluster of the previous one."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from lab.roles.load_balancer import NODE_PORTS
from pawl.core.model.facts.markers import NETWORK_CHECK
from support.lab.calico import Calico, calico_object, network_policy
from support.lab.chart_cluster import chart_repository, provided_files
from support.lab.discovery import initialized_pawl
from support.lab.ecosystem.clients import Request, http_get, succeeds, traffic
from support.lab.ecosystem.cluster import NODES, WORKERS
from support.lab.fault_injection import eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import PROBES, images
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.versions import NEW, OLD

RUN_SECONDS = 3600
DENIED_PORT = 30099
DNS_PODS = {"k8s-app": "kube-dns"}
DNS_RULE = {"ports": [{"protocol": protocol, "port": 53} for protocol in ("TCP", "UDP")]}
POLICIES = [
    *(network_policy(n, "deny", {}, ingress=[], egress=[]) for n in ("kube-system", "pawl-lab")),
    network_policy(
        "kube-system", "dns", {"matchLabels": DNS_PODS}, ingress=[DNS_RULE], egress=[{}]
    ),
    network_policy("pawl-lab", "web", {}, ingress=[{"ports": [{"port": 8080}]}]),
]


@pytest.fixture(scope="module")
def cluster(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Calico]:
    files = provided_files("PAWL_TEST_CALICO")
    lab = lab_maker("calico", layout="kubeadm", kubernetes=OLD, workers=len(WORKERS))
    directory = tmp_path_factory.mktemp("calico")
    with chart_repository(files, directory) as url:
        cluster = Calico(lab, directory, files, url)
        cluster.install()
        deny_by_default(cluster)
        yield cluster


@pytest.fixture(scope="module")
def pawl(cluster: Calico, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    name = "tigera-operator/tigera-operator"
    add_ons = [{"release": name, "chart": name, "version": cluster.new}]
    return initialized_pawl(
        cluster.lab, tmp_path_factory.mktemp("pawl"), probes=PROBES, add_ons=add_ons
    )


def request(cluster: Calico, node: str, port: int = NODE_PORTS["web"]) -> Request:
    """Return a request to a NodePort. cp-1 has no web pod, so its requests always cross nodes."""
    return partial(http_get, cluster.lab.machine(node).address(), "/health", port)


def all_succeed(cluster: Calico) -> bool:
    return all(succeeds(request(cluster, node)) for node in NODES * 10)


def deny_by_default(cluster: Calico) -> None:
    """Apply the policies, and prove that they block CoreDNS's health endpoint at `DENIED_PORT`."""
    ports = [{"port": 8080, "nodePort": DENIED_PORT}]
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"namespace": "kube-system", "name": "denied"},
        "spec": {"type": "NodePort", "selector": DNS_PODS, "ports": ports},
    }
    denied = request(cluster, "cp-1", DENIED_PORT)
    cluster.apply([service])
    eventually("the port is open without a policy", lambda: succeeds(denied))
    cluster.apply(POLICIES)
    eventually("the policy blocks the port", lambda: not succeeds(denied))
    eventually("the web server responds", lambda: all_succeed(cluster))


@contextmanager
def without_outage(cluster: Calico) -> Iterator[None]:
    """Send requests to every node. Fail on an outage, or if the policy lets a request through."""
    requests = {node: request(cluster, node) for node in NODES}
    with traffic(requests | {"denied": request(cluster, "cp-1", DENIED_PORT)}) as responses:
        yield
    print({name: (len(r.succeeded), len(r.failed)) for name, r in responses.items()}, flush=True)
    assert responses["denied"].succeeded == []
    assert [(node, outage) for node in NODES for outage in responses[node].outages()] == []


def assert_versions(cluster: Calico, kubernetes: str) -> None:
    wait_until_healthy(cluster.lab)
    kubelets = {node["status"]["nodeInfo"]["kubeletVersion"] for node in cluster.get("nodes")}
    assert kubelets == {f"v{kubernetes}"}
    api_servers = images(cluster, "kube-system", "component=kube-apiserver")
    assert api_servers == {f"kube-apiserver:v{kubernetes}"}
    assert images(cluster, "calico-system", "k8s-app") == {
        f"{name}:v{cluster.new}" for name in ("node", "typha", "kube-controllers")
    }


def test_calico_is_upgraded_although_the_policy_blocks_the_network_check(
    cluster: Calico, pawl: Pawl
) -> None:
    pawl("check", "waive", "PAWL-A015", "add-on *", "--reason", "the lab does not need the value")
    pawl.plan(f"--to={OLD}", "--etcd=keep")
    with without_outage(cluster):
        run = PawlRun(pawl)
        run.assert_completes(RUN_SECONDS)

    assert run.done("apply-crds", "install-add-on", "cordon") == [
        "tigera-operator/Release/tigera-operator",
        f"tigera-operator/Release/tigera-operator {cluster.new}",
    ]
    assert_versions(cluster, OLD)
    assert json.loads(cluster.helm("get", "values", cluster.name, "-ojson")) == cluster.values()
    assert "the test already failed before the first change" in json.dumps(
        pawl.json("report", ok=(0, 1))
    )


def test_broken_agent_pauses_the_upgrade_until_it_is_repaired(cluster: Calico, pawl: Pawl) -> None:
    """Felix on one node uses another VXLAN port. Its pod and the node's other pods stay Ready."""
    selector = {"matchExpressions": [{"key": NETWORK_CHECK, "operator": "Exists"}]}
    cluster.apply([network_policy("kube-system", "pawl", selector, egress=[DNS_RULE])])
    pawl.plan(f"--to={NEW}", "--etcd=keep")
    with without_outage(cluster):
        run = PawlRun(pawl)
        run.until(lambda event: event.get("step", "").startswith("add-ons/"))
    cluster.apply([calico_object("FelixConfiguration", "node.worker-2", vxlanPort=4790)])
    run.finish(RUN_SECONDS)

    assert run.seen[-1]["outcome"] == "paused", run.diagnostics()
    assert "Pod network" in run.why()
    assert "worker-2" in run.why()
    assert not set(WORKERS) & set(run.done("cordon"))
    assert not all_succeed(cluster)

    cluster.kubectl("delete", "felixconfiguration", "node.worker-2")
    eventually("the agent is repaired", lambda: all_succeed(cluster))
    with without_outage(cluster):
        run = PawlRun(pawl)
        run.assert_completes(RUN_SECONDS)

    assert set(WORKERS) <= set(run.done("test-network"))
    assert_versions(cluster, NEW)


def test_rollback_of_kubernetes_keeps_calico(cluster: Calico, pawl: Pawl) -> None:
    assert_versions(cluster, NEW)
    pawl.digest = pawl.json("rollback", f"--to={OLD}")["digest"]
    pawl("approve", pawl.digest)
    with without_outage(cluster):
        run = PawlRun(pawl)
        run.assert_completes(RUN_SECONDS)

    assert run.done("test-network")
    assert_versions(cluster, OLD)
