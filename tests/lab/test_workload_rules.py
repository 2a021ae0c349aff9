"""Compares pawl's predictions with the real disruption, ReplicaSet and scheduler controllers.

Uses one control plane without kubelets, so it needs neither a lab nor root.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube import ApiKube
from pawl.core.adapters.kube.workloads import gather_workloads
from pawl.core.drain.inventory.pdb_analysis import analyze_pdbs
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.model.errors import PawlError
from pawl.core.model.facts import markers as marks
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.kube.api_objects import BudgetPart
from pawl.core.model.kube.facts import Workloads
from pawl.core.ports.pod import Pod
from support.lab.scheduling_environment import Cluster, control_plane

pytestmark = pytest.mark.anyio
PDB_PATH = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"


@pytest.fixture(scope="module")
def kubeconfig() -> Iterator[Path]:
    try:
        with control_plane() as result:
            yield result
    except PawlError as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="module")
async def cluster(kubeconfig: Path) -> AsyncIterator[Cluster]:
    async with Cluster(kubeconfig) as result:
        await result.apply("---".join(node(f"old-{i}", f"zone-{i % 3}") for i in range(3)))
        yield result


def node(name: str, zone: str, pods: int = 110, role: str = "worker") -> str:
    return f"""
apiVersion: v1
kind: Node
metadata:
  name: {name}
  labels: {{kubernetes.io/hostname: {name}, topology.kubernetes.io/zone: {zone}, role: {role}}}
status:
  allocatable: {{cpu: "4", memory: 8Gi, pods: "{pods}", ephemeral-storage: 50Gi}}
  capacity: {{cpu: "4", memory: 8Gi, pods: "{pods}", ephemeral-storage: 50Gi}}
  conditions: [{{type: Ready, status: "True"}}]
"""


def workload(kind: str, app: str, replicas: int, pod: str = "", cpu: str = "10m") -> str:
    more = "serviceName: x, " if kind == "StatefulSet" else ""
    return f"""
apiVersion: apps/v1
kind: {kind}
metadata: {{name: {app}}}
spec:
  {{{more}replicas: {replicas}, selector: {{matchLabels: {{app: {app}}}}},
    template: {{metadata: {{labels: {{app: {app}}}}}, spec: {{{pod}
      terminationGracePeriodSeconds: 0,
      containers: [{{name: c, image: none, resources: {{requests: {{cpu: {cpu}}}}}}}]}}}}}}
"""


def bare(app: str, name: str) -> str:
    return f"""
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {app}}}}}
spec: {{containers: [{{name: c, image: none}}]}}
"""


def job(app: str) -> str:
    return f"""
apiVersion: batch/v1
kind: Job
metadata: {{name: {app}-job}}
spec:
  template:
    metadata: {{labels: {{app: {app}}}}}
    spec: {{restartPolicy: Never, containers: [{{name: c, image: none}}]}}
"""


def budget(app: str, rule: str) -> str:
    return f"""
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: {app}}}
spec: {{selector: {{matchLabels: {{app: {app}}}}}{rule}}}
"""


BUDGETS = (
    (workload("Deployment", "b0", 3), ", maxUnavailable: 1", 3),
    (workload("Deployment", "b1", 3), ", maxUnavailable: 0", 3),
    (workload("Deployment", "b2", 3), ", minAvailable: 2", 3),
    (workload("Deployment", "b3", 3), ", minAvailable: 100%", 3),
    (workload("Deployment", "b4", 3), ", minAvailable: 50%", 3),
    (workload("Deployment", "b5", 3), ", maxUnavailable: 1%", 3),
    (workload("Deployment", "b6", 3), ", minAvailable: 5", 3),
    (workload("Deployment", "b7", 3), "", 3),
    (workload("StatefulSet", "b8", 2), ", maxUnavailable: 50%", 2),
    (bare("b9", "b9-0") + "---" + bare("b9", "b9-1"), ", maxUnavailable: 1", 2),
    (bare("b10", "b10-0") + "---" + bare("b10", "b10-1"), ", minAvailable: 1", 2),
    (job("b11"), ", maxUnavailable: 1", 1),
    (job("b12") + "---" + workload("Deployment", "b12", 3), ", maxUnavailable: 1", 4),
    (job("b13") + "---" + workload("Deployment", "b13", 3), ", minAvailable: 2", 4),
)


async def facts(cluster: Cluster) -> Workloads:
    result = (await gather_workloads(cluster.client)).facts()
    assert result.complete, result.unread
    return result


async def running(cluster: Cluster, app: str, count: int) -> list[Any]:
    async def running_pods() -> list[Any]:
        found = await cluster.pods(app)
        return found if sum(p.status.phase == "Running" for p in found) == count else []

    return list(await cluster.until(f"{count} pods of {app} run", running_pods))


async def test_allowed_disruptions_match_the_prediction(cluster: Cluster) -> None:
    for i, (what, rule, _) in enumerate(BUDGETS):
        await cluster.apply(what + "---" + budget(f"b{i}", rule))
    for i, (_, _, count) in enumerate(BUDGETS):
        await running(cluster, f"b{i}", count)

    async def settled() -> dict[str, tuple[int, int]]:
        read = await facts(cluster)
        reached = analyze_pdbs(
            read.budgets, read.pods, {c.key: c for c in read.controllers}
        ).analyses
        found = await cluster.client.list_all(PDB_PATH, BudgetPart)
        allowed = {f"default/{b.metadata.name}": b.allowed for b in found}
        allowed_by_pdb = {b.key: (allowed[b.key], reached[b.key].now) for b in read.budgets}
        return allowed_by_pdb if all(real == ours for real, ours in allowed_by_pdb.values()) else {}

    allowed_by_pdb = await cluster.until("every budget's status is what was worked out", settled)
    assert len(allowed_by_pdb) == len(BUDGETS)
    assert [allowed_by_pdb[f"default/b{i}"][0] for i in range(14)] == [
        1, 0, 1, 0, 1, 1, 0, 0, 1, 0, 1, 0, 0, 2,
    ]  # fmt: skip


async def gone(kube: ApiKube, pod: Pod) -> bool:
    return (await kube.evict(pod)).ok


def spread(app: str, more: str = "") -> str:
    return (
        f"topologySpreadConstraints: [{{maxSkew: 1, topologyKey: kubernetes.io/hostname, {more}"
        f"whenUnsatisfiable: DoNotSchedule, labelSelector: {{matchLabels: {{app: {app}}}}}}}],"
    )


def anti_affinity(app: str, key: str) -> str:
    return (
        "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: "
        f"[{{labelSelector: {{matchLabels: {{app: {app}}}}}, topologyKey: {key}}}]}}}},"
    )


PLACED = (
    ("p0", 6, spread("p0")),
    ("p1", 6, spread("p1", "nodeTaintsPolicy: Honor, ")),
    ("p2", 3, anti_affinity("p2", "kubernetes.io/hostname")),
    ("p3", 3, anti_affinity("p3", "topology.kubernetes.io/zone")),
    ("p4", 2, "nodeSelector: {kubernetes.io/hostname: old-1},"),
    ("p5", 2, ""),
)


async def test_pods_predicted_to_be_unschedulable_stay_pending(cluster: Cluster) -> None:
    """Taint all old nodes, add three new ones and evict each pod once. Exactly the pods that the
    simulation could not place end up Pending."""
    for app, replicas, pod in PLACED:
        await cluster.apply(workload("Deployment", app, replicas, pod))
    for app, replicas, _ in PLACED:
        await running(cluster, app, replicas)
    await cluster.apply("---".join(node(f"new-{i}", f"zone-{i % 3}") for i in range(3)))
    kube = ApiKube(cluster.client)
    old = tuple(f"old-{i}" for i in range(3))
    for name in old:
        await kube.taint(name, Taint(key=marks.UPGRADE_TAINT.key, effect="NoSchedule"))
    read = await facts(cluster)
    fresh = tuple(n for n in read.nodes if n.name.startswith("new-"))
    plan = plan_pod_moves(read, Scenario(old=old, new=fresh))
    moved = {m.pod for m in plan.moves}
    expected = {
        app: sum(p.owner.endswith(f"/{app}") and p.key not in moved for p in read.pods)
        for app, _, _ in PLACED
    }
    # One more p0 pod is schedulable if the first three evictions are on different nodes.
    assert expected["p0"] in (2, 3)
    assert {**expected, "p0": 3} == {"p0": 3, "p1": 0, "p2": 0, "p3": 0, "p4": 2, "p5": 0}
    for app, replicas, _ in PLACED:
        for pod in await cluster.pods(app):
            (target,) = [
                p for p in await kube.pods_on(pod.spec.node_name) if p.uid == pod.metadata.uid
            ]
            await cluster.until("it is evicted", partial(gone, kube, target))
            await asyncio.sleep(0.3)

        async def replaced(app: str = app, replicas: int = replicas) -> bool:
            found = await cluster.pods(app)
            return len(found) == replicas and not any(p.spec.node_name in old for p in found)

        await cluster.until(f"{app} has its pods again", replaced)

    async def pending() -> dict[str, int]:
        return {
            app: sum(not p.spec.node_name for p in await cluster.pods(app)) for app, _, _ in PLACED
        }

    async def matches_prediction() -> bool:
        left = await pending()
        # A terminating pod counts toward the skew, so the eviction timing can change the number of
        # pending p0 pods by one.
        return abs(left["p0"] - expected["p0"]) <= 1 and {**left, "p0": 0} == {**expected, "p0": 0}

    await cluster.until("what has no place is left, and nothing else", matches_prediction)
    await asyncio.sleep(3.0)  # Allow time for late scheduling.
    assert await matches_prediction(), (await pending(), expected)


async def test_eviction_of_a_pod_with_two_pdbs_is_never_retried(cluster: Cluster) -> None:
    await cluster.apply(workload("Deployment", "t", 2))
    pods = await running(cluster, "t", 2)
    for name in ("t1", "t2"):
        await cluster.apply(
            budget("t", ", maxUnavailable: 1").replace("{name: t}", f"{{name: {name}}}")
        )

    async def known() -> bool:
        """Return whether both PDBs are in the API server cache that evictions use."""
        found = await cluster.client.list_all(PDB_PATH, BudgetPart, {"resourceVersion": "0"})
        return {"t1", "t2"} <= {b.metadata.name for b in found}

    await cluster.until("both budgets are known", known)
    kube = ApiKube(cluster.client)
    (target,) = [
        p for p in await kube.pods_on(pods[0].spec.node_name) if p.uid == pods[0].metadata.uid
    ]
    response = await kube.evict(target)
    assert not response.ok
    assert not response.retry


async def test_restart_replaces_a_pod_that_its_pdb_protects(cluster: Cluster) -> None:
    """Every pod keeps its owner and the replica count never changes, so Argo CD, admission policies
    and autoscalers have nothing to react to."""
    await cluster.apply(workload("Deployment", "s", 1) + "---" + budget("s", ", minAvailable: 1"))
    (old,) = await running(cluster, "s", 1)
    kube = ApiKube(cluster.client)
    (target,) = [p for p in await kube.pods_on(old.spec.node_name) if p.uid == old.metadata.uid]
    assert (await kube.evict(target)).budget == "s"
    assert await kube.restart(target.workload, "now") is None

    async def is_replaced() -> bool:
        status = await kube.replica_status("default/Deployment/s")
        assert (status.desired, status.restarted_at) == (1, "now")
        assert status.ready >= 1
        assert status.rolling or target.uid not in status.ready_uids
        return not status.rolling

    await cluster.until("the rolling update is complete", is_replaced)


async def test_restart_that_cannot_create_a_pod_reports_the_admission_error(
    cluster: Cluster,
) -> None:
    await cluster.apply(workload("Deployment", "r", 1))
    await running(cluster, "r", 1)
    kube, key = ApiKube(cluster.client), "default/Deployment/r"

    async def enforce(level: str) -> None:
        body = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}}
        await cluster.client.done("PATCH", "/api/v1/namespaces/default", body, patch=True)

    async def is_enforced() -> bool:
        body = {"metadata": {"name": "x"}, "spec": {"containers": [{"name": "c", "image": "none"}]}}
        return not await cluster.client.done(
            "POST", "/api/v1/namespaces/default/pods?dryRun=All", body, 403
        )

    async def failure() -> str:
        return (await kube.replica_status(key)).failure

    await enforce("restricted")
    await cluster.until("pods are denied", is_enforced)
    await kube.restart(key, "now")
    assert "violates PodSecurity" in await cluster.until("the rollout fails", failure)
    status = await kube.replica_status(key)
    assert (status.rolling, status.ready) == (True, 1)
    await enforce("privileged")
