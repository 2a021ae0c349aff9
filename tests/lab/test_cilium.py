"""Upgrade Cilium with Helm, and then Kubernetes, in a cluster without kube-proxy."""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from lab.kubeadm.releases import plan_options
from lab.roles.load_balancer import NODE_PORTS
from support.lab.chart_cluster import chart_repository, provided_files
from support.lab.cilium import Cilium
from support.lab.discovery import initialized_pawl
from support.lab.ecosystem.clients import Request, http_get, succeeds, traffic
from support.lab.ecosystem.cluster import NODES, START_SECONDS, WORKERS
from support.lab.fault_injection import eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import PROBES, images
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.versions import NEW, OLD

RUN_SECONDS = 3600


@pytest.fixture(scope="module")
def cluster(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cilium]:
    files = provided_files("PAWL_TEST_CILIUM")
    lab = lab_maker("cilium", layout="kubeadm", kubernetes=OLD, workers=len(WORKERS))
    directory = tmp_path_factory.mktemp("cilium")
    with chart_repository(files, directory) as url:
        cluster = Cilium(lab, directory, files, url)
        cluster.install()
        yield cluster


@pytest.fixture(scope="module")
def pawl(cluster: Cilium, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    add_ons = [{"release": "kube-system/cilium", "chart": "cilium/cilium"}]
    return initialized_pawl(
        cluster.lab, tmp_path_factory.mktemp("pawl"), probes=PROBES, add_ons=add_ons
    )


@pytest.fixture
def requests(cluster: Cilium) -> dict[str, Request]:
    """Return a request to the NodePort of each node."""
    addresses = {node: cluster.lab.machine(node).address() for node in NODES}
    return {node: partial(http_get, a, "/", NODE_PORTS["web"]) for node, a in addresses.items()}


def test_broken_configuration_pauses_before_any_drain_and_is_rolled_back(
    cluster: Cilium, pawl: Pawl, requests: dict[str, Request]
) -> None:
    """The new chart's default denies all traffic, although every Cilium pod becomes Ready."""
    cluster.publish_charts('policyEnforcementMode: "default"', 'policyEnforcementMode: "always"')
    pawl.plan(*plan_options(cluster.lab.spec))
    run = PawlRun(pawl)
    run.finish(RUN_SECONDS)

    assert run.seen[-1]["outcome"] == "paused", run.diagnostics()
    assert f"cilium is rolled back to {cluster.old}" in run.all_reasons()
    assert run.done("cordon", "evict") == []
    assert not succeeds(requests["cp-1"])

    pawl("rollback", "--yes", "--no-probe")

    assert images(cluster, "kube-system", "k8s-app=cilium") == {f"cilium:v{cluster.old}"}
    latest = json.loads(cluster.helm("history", "cilium", "-ojson"))[-1]
    assert (latest["status"], latest["app_version"]) == ("deployed", cluster.old)
    # Each agent repairs its pods some time after it is Ready, and a request reaches a random pod.
    repeated = [*requests.values()] * 20
    eventually("every request succeeds", lambda: all(map(succeeds, repeated)), START_SECONDS)


def test_one_plan_upgrades_cilium_and_then_kubernetes(
    cluster: Cilium, pawl: Pawl, requests: dict[str, Request], tmp_path: Path
) -> None:
    cluster.publish_charts()
    pawl.plan(*plan_options(cluster.lab.spec))
    with traffic(requests) as responses:
        run = PawlRun(pawl)
        run.finish(RUN_SECONDS)

    measured = {n: (len(r.succeeded), r.failed, r.outages()) for n, r in responses.items()}
    (tmp_path / "clients.json").write_text(json.dumps(measured))
    run.assert_completes()
    assert run.done("install-add-on", "cordon")[0] == f"kube-system/Release/cilium {cluster.new}"
    assert run.done("apply-crds") == []  # Cilium's operator installs the CRDs.
    wait_until_healthy(cluster.lab)
    assert {n["status"]["nodeInfo"]["kubeletVersion"] for n in cluster.get("nodes")} == {f"v{NEW}"}
    assert images(cluster, "kube-system", "k8s-app=cilium") == {f"cilium:v{cluster.new}"}
    assert [d["metadata"]["name"] for d in cluster.get("daemonsets")] == ["cilium"]
    assert json.loads(cluster.helm("get", "values", "cilium", "-ojson")) == cluster.values()
    assert set(WORKERS) <= set(run.done("test-network"))
    assert [outage for each in responses.values() for outage in each.outages()] == []
