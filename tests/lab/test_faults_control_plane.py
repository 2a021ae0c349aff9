"""API server, load balancer and node faults, and both control plane strategies, in one lab.

Each test starts from a healthy cluster that runs the old release.
"""

from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from lab import workloads
from lab.cluster import Lab
from lab.groups import use_groups
from lab.probe import Prober, wait
from support.lab.fault_injection import SHORT_RECOVERY_POLICY, Cluster, eventually
from support.lab.journal_checks import may_fail
from support.lab.pawl_process import RECOVERY_TIMEOUT_SECONDS, PawlRun
from support.versions import NEW, NEW_MINOR, OLD, OLD_MINOR

BROKEN, UNUSED = f"{OLD_MINOR}.9", f"{OLD_MINOR}.8"
"""Patch releases whose binaries the tests replace with scripts."""
BUDGET = workloads._API_PATHS["PodDisruptionBudget"].format(namespace="pawl-lab", name="web")
WEB = "/api/v1/namespaces/pawl-lab/pods?labelSelector=app%3Dweb"


@pytest.fixture
def cluster(reused_lab: Callable[..., Lab], tmp_path: Path) -> Cluster:
    lab = reused_lab("control", kubernetes=OLD, control_planes=2, etcd_members=1, workers=2)
    return Cluster(lab, tmp_path)


@pytest.fixture
def api(cluster: Cluster) -> Iterator[Callable[..., Any]]:
    """Yield a function that sends an API request to the load balancer or to one host.

    Requests are retried while an API server initializes a new kind or cannot reach etcd, so all
    writes in these tests must be idempotent.
    """
    lab = cluster.lab
    prober = Prober(lab.spec, lab.pki)

    def request(
        method: str, path: str, body: dict[str, Any] | None = None, *, at: str = "lb"
    ) -> Any:
        if method == "PATCH":
            path += "?fieldManager=pawl-lab&force=true"
        found: list[Any] = []

        def responded() -> bool:
            found.append(prober.request(lab.machine(at).address(), method, path, body))
            return True

        wait(f"an answer to {method} {path} at {at}", responded, RECOVERY_TIMEOUT_SECONDS)
        return found[0]

    yield request
    prober.close()


def versions(cluster: Cluster) -> dict[str, set[str]]:
    state = cluster.complete_status()
    return {
        "api": {a["version"] for a in state["api_servers"]},
        "acts as": {a["emulation_version"] for a in state["api_servers"]},
        "controllers": {c["version"] for c in state["controllers"]},
        "balancer": {b["admin"] for b in state["balancer"]},
    }


BEFORE = {"api": {OLD}, "acts as": {OLD_MINOR}, "controllers": {OLD}, "balancer": {"ready"}}


def timeout_policy(**seconds: int) -> dict[str, Any]:
    """Return a policy with short timeouts. They also apply to the rollback."""
    return {"timeouts": seconds}


def test_api_server_that_never_becomes_ready_is_rolled_back(cluster: Cluster) -> None:
    parts = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    pawl = cluster.operator_with_fake_artifact(
        BROKEN, *parts, when_run="exec sleep infinity", policy=timeout_policy(apiserver_ready=50)
    )
    pawl.plan("--to", BROKEN, "--only", "control-plane")
    may_fail("/upgrade/cp-1")
    other = cluster.since("cp-2", "kube-apiserver")
    why = pawl.run(ok=(4,))
    assert f"kube-apiserver {BROKEN} on cp-1 did not become healthy: " in why
    assert "API server cp-1 does not respond (" in why
    assert f"kube-apiserver {OLD} is running again with the same data and is healthy" in why
    assert versions(cluster) == BEFORE
    assert cluster.since("cp-2", "kube-apiserver") == other


def test_unreachable_load_balancer_fails_the_run_before_any_stop(cluster: Cluster) -> None:
    pawl = cluster.operator(policy=SHORT_RECOVERY_POLICY)
    pawl.plan("--to", NEW, "--only", "control-plane")
    before = {h: cluster.since(h, "kube-apiserver") for h in ("cp-1", "cp-2")}
    run = PawlRun(pawl, hold=["before drain-balancer"])
    may_fail(f"/upgrade/{run.until_held()['target']}")
    cluster.ssh("lb", "systemctl stop haproxy")
    try:
        run.go()
        assert run.finish() == 4, run.diagnostics()
        assert "load balancer" in run.all_reasons(), run.diagnostics()
        assert run.done("stop") == []
        assert {h: cluster.since(h, "kube-apiserver") for h in before} == before
    finally:
        cluster.ssh("lb", "systemctl start haproxy")
    eventually("both are balanced", lambda: versions(cluster) == BEFORE)


def list_all_objects(api: Callable[..., Any], at: str) -> dict[str, dict[str, Any]]:
    """Return every object that this API server can list, except for volatile kinds."""
    found: dict[str, dict[str, Any]] = {}
    roots = ["/api/v1"]
    roots += [
        f"/apis/{v['groupVersion']}"
        for g in api("GET", "/apis", at=at)["groups"]
        for v in g["versions"]
    ]
    for root in roots:
        for resource in api("GET", root, at=at)["resources"]:
            name = resource["name"]
            volatile = name in ("events", "leases", "componentstatuses", "pods", "endpointslices")
            if "list" in resource["verbs"] and not volatile:
                items = api("GET", f"{root}/{name}", at=at).get("items", [])
                found |= {f"{root}/{name}/{i['metadata']['uid']}": i for i in items}
    return found


def written(api: Callable[..., Any]) -> dict[str, dict[str, Any]]:
    """Create objects of several kinds, including a new CRD, and return them by path."""
    group, plural = "faults.pawl.dev", "marks"
    objects = {
        "/api/v1/namespaces/pawl-lab/configmaps/during-upgrade": {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "during-upgrade", "namespace": "pawl-lab"},
            "data": {"written": f"by {NEW} as {OLD_MINOR}"},
        },
        "/api/v1/namespaces/pawl-lab/secrets/during-upgrade": {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "during-upgrade", "namespace": "pawl-lab"},
            "data": {"key": "dmFsdWU="},
        },
        f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{plural}.{group}": {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {
                "group": group,
                "scope": "Cluster",
                "names": {"plural": plural, "singular": "mark", "kind": "Mark"},
                "versions": [
                    {
                        "name": "v1",
                        "served": True,
                        "storage": True,
                        "schema": {
                            "openAPIV3Schema": {
                                "type": "object",
                                "x-kubernetes-preserve-unknown-fields": True,
                            }
                        },
                    }
                ],
            },
        },
    }
    for path, body in objects.items():
        api("PATCH", path, body)
    own = f"/apis/{group}/v1/{plural}/first"
    mark = {
        "apiVersion": f"{group}/v1",
        "kind": "Mark",
        "metadata": {"name": "first"},
        "spec": {"x": 1},
    }
    api("PATCH", own, mark)
    return {**objects, own: mark}


def test_two_step_control_plane_rollback_keeps_all_writes(
    cluster: Cluster, api: Callable[..., Any]
) -> None:
    pawl = cluster.operator()
    pawl.plan("--to", NEW, "--only", "control-plane", approve=("plan",))
    with cluster.api_user():
        run = PawlRun(pawl, "--no-probe", "--no-wait")
        assert run.finish() == 1, run.diagnostics()
    assert "needs the approval control-plane-finalize" in run.why()
    assert versions(cluster) == {**BEFORE, "api": {NEW}}
    written_objects = written(api)
    listed = list_all_objects(api, "cp-1")
    assert len(listed) > 100

    with cluster.api_user():
        output = pawl("rollback", "--yes", "--no-probe")
    assert "done: " in output, output
    assert versions(cluster) == BEFORE
    for host in ("cp-1", "cp-2"):
        for path, body in written_objects.items():
            read = api("GET", path, at=host)
            kept = {k: v for k, v in body.items() if k in ("data", "spec") and "group" not in v}
            assert {k: read[k] for k in kept} == kept, path
        assert set(listed) <= set(list_all_objects(api, host))
    api("PATCH", "/api/v1/namespaces/pawl-lab/configmaps/during-upgrade", {
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "during-upgrade", "namespace": "pawl-lab"},
        "data": {"written": f"by {OLD} again"},
    })  # fmt: skip


def spread_out(api: Callable[..., Any]) -> dict[str, Any]:
    """Recreate the web pods until they run on both workers, and return the Deployment.

    In a new lab they may all be on the first Ready node, because spreading is only a preference.
    """
    web = workloads._deployment("web", 3, {})
    for turn in count():
        web["spec"]["template"]["metadata"]["annotations"] = {"made": str(turn)}
        api("PATCH", workloads.api_path(web), web)
        nodes_used: set[str] = set()

        def moved(turn: int = turn, nodes_used: set[str] = nodes_used) -> bool:
            pods = api("GET", WEB)["items"]
            annotations = [p["metadata"].get("annotations", {}) for p in pods]
            objects = [
                p for p, n in zip(pods, annotations, strict=True) if n.get("made") == str(turn)
            ]
            nodes_used.update(p["spec"].get("nodeName", "") for p in objects)
            return len(pods) == len(objects) == 3 and all(ready(p) for p in objects)

        eventually("the web pods are recreated", moved)
        if len(nodes_used - {""}) == 2:
            return web
        assert turn < 5, "web never runs on both workers"
    raise AssertionError("unreachable")


def ready(pod: dict[str, Any]) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def test_drain_blocked_by_a_pdb_times_out_and_uncordons_the_node(
    cluster: Cluster, api: Callable[..., Any]
) -> None:
    """The PDB is tightened after preflight, which would otherwise reject the plan. The Deployment
    allows no surge, because a rolling restart does not need the PDB to allow a disruption."""
    web = spread_out(api)
    no_surge = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}, "type": "RollingUpdate"}
    api("PATCH", workloads.api_path(web), {**web, "spec": {**web["spec"], "strategy": no_surge}})
    pawl = cluster.operator_with_fake_artifact(
        UNUSED, "kubelet", "kube-proxy", when_run="exit 1", policy=timeout_policy(eviction=40)
    )
    pawl.plan("--to", UNUSED, "--only", "nodes")
    pdb = workloads._pdb("web")
    run = PawlRun(pawl, hold=["after cordon"])
    node = run.until_held()["target"]
    api("PATCH", BUDGET, {**pdb, "spec": {**pdb["spec"], "maxUnavailable": 0}})
    try:
        run.go()
        assert run.finish() == 1, run.diagnostics()
        assert f"drain of {node} timed out after 40 s" in run.why(), run.why()
        assert "budget web needs" in run.why()
        assert "Fix the cause, then run `pawl run`." in run.why()
        nodes = cluster.complete_status()["nodes"]
        assert not [n["name"] for n in nodes if n["unschedulable"] or n["cordoned_by"]]
        assert {n["kubelet"] for n in nodes} == {OLD}
        other = cluster.operator()
        never = "PAWL-W101 PodDisruptionBudget pawl-lab/web: never allows an eviction"
        refused = other.when_healthy("plan", "--to", NEW, "--only", "nodes", "-o", "json")
        assert refused.returncode == 2, refused.stderr
        assert never in refused.stdout
        assert "it requires 3 of 3 pods" in refused.stdout
    finally:
        api("PATCH", BUDGET, pdb)
        api("PATCH", workloads.api_path(web), web)


def test_node_that_never_becomes_ready_is_rolled_back(cluster: Cluster) -> None:
    pawl = cluster.operator_with_fake_artifact(
        *(BROKEN + "1", "kubelet", "kube-proxy"),
        when_run="exec sleep infinity",
        policy=timeout_policy(node_ready=60),
    )
    pawl.plan("--to", BROKEN + "1", "--only", "nodes")
    hosts = [s["action"]["node"] for s in pawl.steps if "/upgrade/" in s["id"]]
    may_fail(f"/upgrade/{hosts[0]}")
    other = cluster.since(hosts[1], "kubelet")
    why = pawl.run(ok=(4,))
    assert f"kubelet {BROKEN}1 on {hosts[0]} did not become healthy: " in why
    assert f"kubelet {OLD} is running again" in why
    nodes = cluster.complete_status()["nodes"]
    assert {n["kubelet"] for n in nodes} == {OLD}
    assert not any(n["unschedulable"] for n in nodes)
    eventually("all are Ready", lambda: all(n["ready"] for n in cluster.complete_status()["nodes"]))
    assert cluster.since(hosts[1], "kubelet") == other


@pytest.mark.irreversible
def test_control_plane_is_replaced_and_a_node_replacement_is_rolled_back(
    cluster: Cluster, api: Callable[..., Any]
) -> None:
    before = {m.name: m.identity for m in cluster.lab.dir.machines()}
    pawl = cluster.operator()
    use_groups(cluster.lab, pawl.config, "control-plane")
    pawl.waive_control_plane_skew()
    pawl.plan("--to", NEW, "--only", "control-plane")
    with cluster.api_user():
        pawl.run()
    assert versions(cluster) == {
        "api": {NEW},
        "acts as": {NEW_MINOR},
        "controllers": {NEW},
        "balancer": {"ready"},
    }
    after = {m.name: m.identity for m in cluster.lab.dir.machines()}
    assert not {"cp-1", "cp-2"} & set(after)
    assert len(after) == len(before)
    assert {b["host"] for b in cluster.complete_status()["balancer"]} == set(after) - set(before)
    assert api("GET", "/version")["gitVersion"] == f"v{NEW}"
    assert_node_replacement_is_rolled_back_after_a_crash(cluster)


def assert_node_replacement_is_rolled_back_after_a_crash(cluster: Cluster) -> None:
    """pawl is killed after it removes an old machine but before it deletes the Node object."""
    workers = sorted(n["name"] for n in cluster.complete_status()["nodes"])
    pawl = cluster.operator()
    use_groups(cluster.lab, pawl.config, "worker")
    pawl.plan("--to", NEW, "--only", "nodes")
    run = PawlRun(pawl, hold=["before delete-node"])
    gone = run.until_held()["target"]
    run.kill()
    assert gone in workers
    output = pawl("rollback", "--yes", "--no-probe")
    assert "done: " in output, output
    nodes = {n["name"]: n for n in cluster.complete_status()["nodes"]}
    assert len(nodes) == len(workers)
    assert set(workers) - set(nodes) == {gone}, "the other nodes are the original ones"
    assert {n["kubelet"] for n in nodes.values()} == {OLD}
    assert not any(n["unschedulable"] or n["taints"] for n in nodes.values())
    machines = {m.name for m in cluster.lab.dir.machines()}
    assert gone not in machines
    assert {m for m in machines if m.startswith("worker")} == set(nodes)
