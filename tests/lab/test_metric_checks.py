"""Metric checks in real runs, using the lab's Prometheus.

A fault on only the new node triggers a rollback, and a healthy run with verification packs
completes without alerts. To keep the tests short, scrapes take place every second and rates use
three seconds.
"""

import json
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from lab import workloads
from lab.cluster import Lab
from lab.probe import Prober, wait
from pawl.core.verify.analysis.catalog import CATALOG
from support.lab.machines import lab_spec
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.paths import FIXTURES

OLD, NEW = "1.36.0", "1.37.0"
PORT = 30090
WORKERS = ("worker-1", "worker-2")
RULES = FIXTURES / "rules"
TAIL = 20
"""Seconds that a host's alerts stay silenced after its upgrade."""
PACK = """\
pack: shop
checks:
  - {name: precondition, when: [before], run: [test, "!", -e, refuse]}
  - {name: invariant, when: [during], run: ["true"], every: 1}
  - {name: postcondition, when: [after], run: ["true"]}
"""


@pytest.fixture(scope="module")
def lab(lab_maker: Callable[..., Lab]) -> Lab:
    """Create a lab with a new control plane, two old workers and a one-second scrape interval."""
    cluster = lab_maker("gates", start=False)
    cluster.up(lab_spec(cluster.name, NEW, "3.6", workers=0, scrape=1.0))
    with ThreadPoolExecutor() as pool:
        for future in [
            pool.submit(cluster.add, name, "worker", versions={"kubernetes": OLD})
            for name in WORKERS
        ]:
            future.result()
    cluster.up()
    prober = Prober(cluster.spec, cluster.pki)
    balancer = str(cluster.spec.network.load_balancer)
    try:
        for item in edge():
            prober.request(balancer, "PATCH", workloads.api_path(item) + "?fieldManager=t", item)
        path = workloads.api_path(edge()[0])
        wait(
            "edge on each node",
            lambda: (
                prober.request(balancer, "GET", path)["status"].get("numberReady") == len(WORKERS)
            ),
            60,
        )
        wait("Prometheus to scrape all targets", lambda: not prober.unscraped_targets(), 30)
    finally:
        prober.close()
    return cluster


def edge() -> list[workloads.Object]:
    """Return a DaemonSet that stays during a drain, like an ingress controller, and its Service.

    Each node's port routes only to the pod on that node.
    """
    labels = {"app": "edge"}
    container = {
        "name": "edge", "image": "pawl.lab/web:1", "imagePullPolicy": "Never",
        "ports": [{"containerPort": 8080, "protocol": "TCP"}],
        "env": [{"name": "POD", "value": "edge"}],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1},
    }  # fmt: skip
    spec = {"automountServiceAccountToken": False, "containers": [container]}
    meta = {"name": "edge", "namespace": workloads.NAMESPACE}
    return [
        {
            "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": meta,
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": labels, "annotations": workloads.SCRAPE_ANNOTATIONS},
                    "spec": spec,
                },
            },
        },
        {
            "apiVersion": "v1", "kind": "Service", "metadata": meta,
            "spec": {
                "type": "NodePort", "externalTrafficPolicy": "Local", "selector": labels,
                "ports": [{"port": 8080, "nodePort": PORT, "protocol": "TCP"}],
            },
        },
    ]  # fmt: skip


def at(lab: Lab, worker: str) -> str:
    return f"http://{lab.machine(worker).address()}:{PORT}"


@pytest.fixture(scope="module")
def traffic(lab: Lab) -> Iterator[None]:
    """Send about 20 requests per second to each node's pod."""
    stop = threading.Event()

    def send(worker: str) -> None:
        with httpx2.Client(timeout=2, trust_env=False) as client:
            while not stop.wait(0.05):
                try:
                    client.get(at(lab, worker))
                except httpx2.HTTPError:
                    continue

    threads = [threading.Thread(target=send, args=(w,), daemon=True) for w in WORKERS]
    for thread in threads:
        thread.start()
    yield
    stop.set()
    for thread in threads:
        thread.join(10)


def fault(lab: Lab, worker: str, errors: float) -> None:
    response = httpx2.post(f"{at(lab, worker)}/fault?errors={errors}", timeout=5, trust_env=False)
    assert response.json()["errors"] == errors


@pytest.fixture
def settings(lab: Lab) -> Callable[..., Pawl]:
    """Return a factory that configures pawl for the lab with a different policy.

    Checks that reflect the load of the two-core test host are disabled. So are the cAdvisor checks,
    whose samples are 10 to 20 s apart and rarely fall into a three-second rate window.
    """

    def change(on_fail: str, soak: float, patience: float, *packs: Path) -> Pawl:
        config = yaml.safe_load(lab.dir.config.read_text())
        config["metrics"] |= {"step": 2, "rate_window": 3, "warm_up": 20, "silence_after": TAIL}
        config["metrics"]["rules"] = [str(p) for p in sorted(RULES.glob("*.yaml"))]
        config["metrics"]["checks"] = {
            name: {"enabled": False}
            for name in (
                *(gate.name for gate in CATALOG if "(container_" in gate.query),
                *("http-traffic", "http-latency", "http-latency-p99", "redis-latency"),
                *("pod-start", "api-latency", "etcd-fsync", "etcd-commit"),
            )
        }
        gates = {"mode": "block", "interval": 2, "soak_extension": patience, "on_fail": on_fail}
        config["policy"] |= {"metric_checks": gates, "packs": [str(p) for p in packs]}
        config["policy"]["soak"] |= {"node": soak}
        lab.dir.config.write_text(yaml.safe_dump(config))
        return Pawl(lab)

    return change


def upgraded(worker: str) -> Callable[[Event], bool]:
    step = f"/upgrade/{worker}"
    return lambda e: e["event"] == "step-done" and str(e["step"]).endswith(step)


def kubelets(pawl: Pawl) -> dict[str, str]:
    nodes = pawl.json("status")["nodes"]
    assert not any(n["unschedulable"] or n["taints"] for n in nodes)
    return {n["name"]: n["kubelet"] for n in nodes}


def report(pawl: Pawl, run: str, out: Path) -> tuple[str, dict[str, Any]]:
    pawl("report", run, "--out", str(out), ok=(0, 1, 2, 3))
    data = json.loads(next(out.rglob("*.json")).read_text())
    return next(out.rglob("*.html")).read_text(), data


@pytest.mark.usefixtures("traffic")
def test_fault_on_a_new_node_triggers_a_rollback(
    lab: Lab, settings: Callable[..., Pawl], tmp_path: Path
) -> None:
    # The soak must outlast the warm-up, during which the new node is not measured.
    pawl = settings("roll-back-nodes", 45, 120)
    pawl.plan("--to", NEW, "--only", "nodes")
    run = PawlRun(pawl, "--no-probe")
    run.until(upgraded("worker-1"))
    fault(lab, "worker-1", 0.3)
    try:
        assert run.finish(240) == 1, run.diagnostics()
    finally:
        fault(lab, "worker-1", 0)
    pauses = [e for e in run.seen if e["event"] == "paused"]
    assert [p["by"] for p in pauses] == ["metric-checks"], run.diagnostics()
    why = str(pauses[0]["why"])
    assert why.startswith("A metric check failed: http 5xx of pawl-lab/DaemonSet/edge"), why
    assert "A rollback is available" in why
    assert not [e for e in run.seen if upgraded("worker-2")(e)], "the run continued"
    assert kubelets(pawl) == dict.fromkeys(WORKERS, OLD), run.diagnostics()
    page, data = report(pawl, str(pauses[0]["run"]), tmp_path)
    failed = [r for r in data["metric_checks"]["results"] if r["verdict"] == "fail"]
    assert {(r["check"], r["group"]) for r in failed} >= {("http-5xx", "pawl-lab/DaemonSet/edge")}
    assert all(r["check"].startswith("http-") for r in failed), failed
    assert 'class="new"' in page
    assert 'aria-label="http-5xx of pawl-lab/DaemonSet/edge: fail"' in page


@pytest.mark.usefixtures("traffic")
def test_healthy_run_with_packs_completes_without_alerts(
    lab: Lab, settings: Callable[..., Pawl]
) -> None:
    packs = lab.dir.path / "packs"
    packs.mkdir()
    (packs / "shop.yaml").write_text(PACK)
    (packs / "refuse").touch()
    pawl = settings("pause", 20, 60, packs / "shop.yaml")
    pawl.plan("--to", NEW, "--only", "nodes")

    refused = PawlRun(pawl, "--no-probe")
    assert refused.finish() == 2
    assert "precondition: failed" in refused.why()
    assert not refused.done()
    (packs / "refuse").unlink()

    run = PawlRun(pawl, hold=["before cordon worker-2"])
    run_id = str(run.until(upgraded("worker-1"))["run"])
    assert silences(lab, run_id, "active") == {"worker-1"}, run.diagnostics()
    run.until_held()

    def edge_passes() -> bool:
        seen = pawl.json("verify", "--check", "websocket-errors", ok=(0, 3))
        edge = [r for r in seen["results"] if r["group"] == "pawl-lab/DaemonSet/edge"]
        assert [r["control_type"] for r in edge if r["verdict"] == "pass"] in ([], ["old nodes"])
        return any(r["verdict"] == "pass" and min(r["samples"]) >= 8 for r in edge)

    wait("the check to compare the new and old nodes", edge_passes, 120)
    run.go()
    assert run.finish(240) == 0, run.diagnostics()
    assert kubelets(pawl) == dict.fromkeys(WORKERS, NEW)
    assert not [e for e in run.seen if e["event"] == "paused"]
    assert not [e for e in run.seen if e["event"] == "metric-checks-evaluated" and e["failed"]]
    _, data = report(pawl, run_id, lab.dir.path / "report")
    assert {(o["check"], o["phase"], o["verdict"]) for o in data["packs"]} == {
        ("precondition", "before", "pass"),
        ("invariant", "during", "pass"),
        ("postcondition", "after", "pass"),
    }
    wait("the silences to end", lambda: not silences(lab, run_id, "active"), TAIL + 20)
    assert silences(lab, run_id, "expired") == set(WORKERS)


def silences(lab: Lab, run: str, state: str) -> set[str]:
    """Return the workers for which the run has silences in this state in Alertmanager."""
    context = ssl.create_default_context(cafile=str(lab.dir.pki / "ca.crt"))
    pair = lab.dir.pki / "pawl-metrics-client"
    context.load_cert_chain(f"{pair}.crt", f"{pair}.key")
    url = yaml.safe_load(lab.dir.config.read_text())["metrics"]["alertmanager"]
    response = httpx2.get(f"{url}/api/v2/silences", verify=context, trust_env=False)
    return {
        worker
        for silence in response.raise_for_status().json()
        if silence["createdBy"] == f"pawl:{run}" and silence["status"]["state"] == state
        for matcher in silence["matchers"]
        for worker in WORKERS
        if matcher["name"] == "node" and re.fullmatch(matcher["value"], worker)
    }
