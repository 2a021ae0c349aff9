"""Verdicts on PDBs, webhooks and broken workloads, from API objects to the findings of a plan."""

from collections import defaultdict
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan import plan_checks
from pawl.check.scan.collect import Collector
from pawl.check.scan.facts import ApiServiceFact, UnavailableSource
from pawl.check.scan.rules import plan_findings, plan_unread
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.scenario import replace_all
from pawl.core.model.findings import Finding
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.plan import Target
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import default_release_data
from support.cluster_states import cluster, config
from support.fake_api_server import fake_api
from support.groups import replacing, resolved

pytestmark = pytest.mark.anyio
NODES = ("worker-1", "worker-2", "worker-3")
IN_PLACE = Target(kubernetes="1.37.0", only=("nodes",))
APP = {"app": "a"}
Object = dict[str, Any]


def obj(kind: str, name: str = "a", meta: Object | None = None, **fields: Any) -> Object:
    return {"kind": kind, "metadata": {"namespace": "ns", "name": name, **(meta or {})}, **fields}


def owned_by(kind: str) -> Object:
    return {"ownerReferences": [{"kind": kind, "name": "a", "controller": True}]}


def pods(kind: str, nodes: tuple[str, ...], *, ready: bool = True, **spec: Any) -> list[Object]:
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    meta = {"labels": APP, **owned_by(kind)}
    return [
        obj("Pod", f"a-{i}", meta, spec={"nodeName": node, **spec}, status=status)
        for i, node in enumerate(nodes)
    ]


def stateful_set(
    nodes: tuple[str, ...], meta: Object | None = None, *, ready: bool = True, **spec: Any
) -> list[Object]:
    own = {"replicas": len(nodes), "template": {"metadata": {"labels": APP}, "spec": spec}}
    status = {"readyReplicas": len(nodes) * ready}
    return [
        obj("StatefulSet", meta=meta, spec=own, status=status),
        *pods("StatefulSet", nodes, ready=ready, **spec),
    ]


def blocking_pdb(count: int, meta: Object | None = None) -> Object:
    counts = dict.fromkeys(("expectedPods", "currentHealthy", "desiredHealthy"), count)
    spec = {"selector": {"matchLabels": APP}, "maxUnavailable": 0}
    return obj(
        "PodDisruptionBudget", meta=meta, spec=spec, status={"observedGeneration": 1, **counts}
    )


def webhook(rule: Object | None = None, **fields: Any) -> list[Object]:
    rules = [{"apiGroups": [""], "operations": ["CREATE"], "resources": ["pods"], **(rule or {})}]
    service = {"service": {"namespace": "ns", "name": "a"}}
    hook = {"name": "hook", "clientConfig": service, "rules": rules, **fields}
    return [
        obj("Service", spec={"selector": APP}),
        obj("MutatingWebhookConfiguration", webhooks=[hook]),
    ]


class Verdicts(NamedTuple):
    """The findings of a plan, of a scan, and of `pawl check workloads`."""

    plan: list[Finding]
    scan: list[LintFinding]
    preview_blockers: list[str]


async def verdicts(
    directory: Path,
    objects: list[Object],
    target: Target = IN_PLACE,
    evidence: PlanEvidence | None = None,
) -> Verdicts:
    listed: dict[str, list[Object]] = defaultdict(list)
    for item in objects:
        listed[item["kind"]].append(item)
    listed["Namespace"] = [{"metadata": {"name": "ns", "labels": {"team": "mesh"}}}]
    listed["Node"] = [
        {
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"}},
        }
        for name in NODES
    ]
    routes: dict[str, Any] = {path: (200, {"items": listed[kind]}) for kind, path in PATHS.items()}
    slices = "/apis/discovery.k8s.io/v1/namespaces/ns/endpointslices"
    routes[slices] = (200, {"items": listed["EndpointSlice"]})
    async with fake_api(directory, routes) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 30.0)
        workloads = await ApiWorkloads(client).read()
        await client.aclose()
    assert workloads.complete, workloads.unread
    state = cluster(workers=3, kubernetes="1.37.0", kubelet="1.36.0")
    state, target = resolved(state, target)
    moves = forecast_drains(workloads, state, target, eviction_timeout=900.0)
    planned = checks.run(checks.Facts(state, target, config(state), evidence=evidence, moves=moves))
    scanned = plan_checks.findings(
        state, (), "1.37", config(state), default_release_data(), workloads
    )
    return Verdicts(
        [f for f in planned if f.code[5] in "WS"],
        [f for f in scanned if f.code[5] in "WS"],
        [o.code for o in plan_pod_moves(workloads, replace_all(workloads)).blockers],
    )


def severities(findings: list[Finding], code: str) -> list[str]:
    return [f.severity.value for f in findings if f.code == code]


EVICTION_WEBHOOK = webhook({"resources": ["pods/eviction"]}, failurePolicy="Ignore")


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ([*pods("InstanceManager", NODES[:1]), blocking_pdb(1)], "warning"),
        ([*pods("Machine", NODES[:1]), blocking_pdb(1, owned_by("Machine"))], "warning"),
        (
            [*pods("PodSet", NODES), blocking_pdb(3, owned_by("Kafka")), *EVICTION_WEBHOOK],
            "warning",
        ),
        ([*stateful_set(NODES, owned_by("Kafka")), blocking_pdb(3)], "warning"),
        ([*stateful_set(NODES), blocking_pdb(3, owned_by("Kafka"))], "warning"),
        ([*stateful_set(NODES), blocking_pdb(3)], "blocker"),
        ([*stateful_set(NODES), blocking_pdb(3, owned_by("StatefulSet"))], "blocker"),
        ([*stateful_set(NODES), blocking_pdb(3), *EVICTION_WEBHOOK], "blocker"),
    ],
)
async def test_closed_pdb_blocks_unless_an_operator_manages_it(
    tmp_path: Path, objects: list[Object], expected: str
) -> None:
    found = await verdicts(tmp_path, objects)
    assert severities(found.plan, "PAWL-W101") == [expected]
    assert [f.severity for f in found.scan if f.code == "PAWL-W101"] == [expected]
    assert ("PAWL-W101" in found.preview_blockers) is (expected == "blocker")


@pytest.mark.parametrize(
    ("nodes", "hook", "expected"),
    [
        (NODES[:1], webhook(), ["blocker"]),
        (NODES[:1] * 2, webhook(), ["blocker"]),
        (NODES[:1], webhook(objectSelector={"matchLabels": APP}), ["blocker"]),
        (NODES[:1], webhook(namespaceSelector={"matchLabels": {"team": "mesh"}}), ["blocker"]),
        (NODES[:1], webhook(objectSelector={"matchLabels": {"inject": "true"}}), ["warning"]),
        (NODES[:1], webhook(namespaceSelector={"matchLabels": {"team": "shop"}}), ["warning"]),
        (NODES[:1], webhook({"operations": ["UPDATE"]}), ["warning"]),
        (NODES[:1], webhook({"resources": ["pods/eviction"]}), ["warning"]),
        (NODES[:1], webhook({"resources": ["*"], "scope": "Cluster"}), ["warning"]),
        (NODES[:1], webhook(matchConditions=[{"name": "c", "expression": "false"}]), ["blocker"]),
        (NODES[:1], webhook(failurePolicy="Ignore"), []),
        (NODES[:2], webhook(), []),
    ],
)
async def test_webhook_blocks_only_if_it_matches_its_own_backend(
    tmp_path: Path, nodes: tuple[str, ...], hook: list[Object], expected: list[str]
) -> None:
    found = await verdicts(tmp_path, [*stateful_set(nodes), *hook])
    assert severities(found.plan, "PAWL-W109") == expected
    assert ("PAWL-W109" in found.preview_blockers) is (expected == ["blocker"])


@pytest.mark.parametrize(("labels", "expected"), [(APP, "blocker"), ({"app": "gone"}, "warning")])
async def test_webhook_without_backend_blocks_only_if_it_matches_existing_pods(
    tmp_path: Path, labels: dict[str, str], expected: str
) -> None:
    hook = webhook(objectSelector={"matchLabels": labels})
    found = await verdicts(tmp_path, [*stateful_set(NODES[:1], ready=False), *hook])
    assert [(f.code, f.severity) for f in found.plan] == [("PAWL-W109", expected)]


async def test_unavailable_metrics_server_is_one_warning(tmp_path: Path) -> None:
    collector = Collector(ManifestChecker(default_release_data(), "1.37"), now=0.0)
    collector.add(
        [
            UnavailableSource(
                where="live/metrics.k8s.io/v1beta1", why="its backend is unavailable"
            ),
            ApiServiceFact(name="v1beta1.metrics.k8s.io", service="ns/a", available=False),
        ]
    )
    report = collector.report()
    evidence = PlanEvidence(scan=plan_findings(report.findings), scan_unread=plan_unread(report))
    objects = [*stateful_set(NODES[:1], ready=False), obj("Service", spec={"selector": APP})]
    found = await verdicts(tmp_path, objects, evidence=evidence)
    assert [(f.code, f.severity) for f in found.plan] == [("PAWL-S013", "warning")]


async def test_local_volume_is_downtime_in_place_and_data_loss_on_replacement(
    tmp_path: Path,
) -> None:
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker-1"]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}}
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": "a"}},
        {"name": "logs", "hostPath": {"path": "/var/log"}},
    ]
    objects = [
        *stateful_set(NODES[:1], volumes=volumes),
        obj("PersistentVolumeClaim", spec={"volumeName": "a"}),
        obj("PersistentVolume", spec={"hostPath": {"path": "/db"}, "nodeAffinity": affinity}),
    ]
    in_place = await verdicts(tmp_path, objects)
    assert [(f.code, f.severity) for f in in_place.plan] == [("PAWL-W121", "warning")]
    replaced = await verdicts(tmp_path, objects, replacing(IN_PLACE))
    assert "blocker" in severities(replaced.plan, "PAWL-W106")


async def test_large_empty_dir_needs_consent_in_place(tmp_path: Path) -> None:
    volumes = [{"name": "scratch", "emptyDir": {"sizeLimit": "50Gi"}}]
    found = await verdicts(tmp_path, stateful_set(NODES, volumes=volumes))
    assert severities(found.plan, "PAWL-W106") == ["blocker"]


@pytest.mark.parametrize(("path", "expected"), [("/srv/db", ["blocker"]), ("/var/log", [])])
async def test_host_path_blocks_in_place_only_if_it_can_hold_data(
    tmp_path: Path, path: str, expected: list[str]
) -> None:
    volumes = [{"name": "host", "hostPath": {"path": path}}]
    found = await verdicts(tmp_path, stateful_set(NODES, volumes=volumes))
    assert severities(found.plan, "PAWL-W106") == expected


@pytest.mark.parametrize(
    ("ordinal", "found_as"), [(0, "PAWL-W122 blocker"), (2, "PAWL-W117 warning")]
)
async def test_broken_stateful_set_blocks_if_later_pods_cannot_restart(
    tmp_path: Path, ordinal: int, found_as: str
) -> None:
    controller, *members = stateful_set(NODES)
    controller["status"]["readyReplicas"] = 2
    members[ordinal] = pods("StatefulSet", NODES, ready=False)[ordinal]
    found = await verdicts(tmp_path, [controller, *members])
    assert [f"{f.code} {f.severity}" for f in found.plan] == [found_as]


def deployment(strategy: str) -> list[Object]:
    (pod,) = pods("ReplicaSet", NODES[:1])
    pod["metadata"]["labels"] = {**APP, "pod-template-hash": "x"}
    pod["metadata"]["ownerReferences"][0]["name"] = "a-x"
    spec = {"strategy": {"type": strategy}, "template": {"metadata": {"labels": APP}}}
    return [obj("Deployment", spec=spec, status={"readyReplicas": 1}), pod]


def database(members: int) -> list[Object]:
    """Return a StatefulSet without an owner and a PDB for its primary, as Patroni setups have."""
    controller, primary, *replicas = stateful_set(NODES[:members])
    primary["metadata"]["labels"] = {**APP, "spilo-role": "master"}
    pdb = blocking_pdb(1)
    pdb["spec"] = {"selector": {"matchLabels": {"spilo-role": "master"}}, "minAvailable": 1}
    return [controller, primary, *replicas, pdb]


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ([*deployment("RollingUpdate"), blocking_pdb(1)], "info"),
        ([*deployment("Recreate"), blocking_pdb(1)], "blocker"),
        (database(2), "warning"),
        (database(1), "blocker"),
    ],
)
async def test_scan_agrees_with_the_plan_on_pdbs_that_a_surge_or_switchover_opens(
    tmp_path: Path, objects: list[Object], expected: str
) -> None:
    found = await verdicts(tmp_path, objects)
    assert (
        severities(found.plan, "PAWL-W101")
        == [f.severity for f in found.scan if f.code == "PAWL-W101"]
        == [expected]
    )


async def test_pod_that_is_controlled_by_another_pod_is_not_a_bare_pod(tmp_path: Path) -> None:
    (helper,) = pods("Pod", NODES[:1])
    (launcher,) = pods("VirtualMachineInstance", NODES[:1])
    launcher["metadata"]["name"] = "a"
    found = await verdicts(tmp_path, [launcher, helper])
    assert ({f.code for f in found.plan}, found.preview_blockers) == ({"PAWL-W113"}, [])


async def test_scan_reports_an_unavailable_metrics_server_once(tmp_path: Path) -> None:
    found = await verdicts(tmp_path, [obj("Deployment"), obj("Deployment", "other")])
    collector = Collector(ManifestChecker(default_release_data(), "1.37"), now=0.0)
    collector.keep(found.scan)
    collector.add([ApiServiceFact(name="v1beta1.metrics.k8s.io", service="ns/a", available=False)])
    assert {f.name for f in collector.findings()} == {"v1beta1.metrics.k8s.io", "other"}


@pytest.mark.parametrize(
    ("phase", "node", "expected"),
    [
        ("Running", "worker-1", ["blocker"]),
        ("Succeeded", "worker-1", []),
        ("Failed", "worker-1", []),
        ("Pending", "", []),
    ],
)
async def test_bare_pod_blocks_only_if_a_drain_evicts_it(
    tmp_path: Path, phase: str, node: str, expected: list[str]
) -> None:
    (pod,) = pods("", (node,), ready=phase == "Running")
    pod["metadata"]["ownerReferences"], pod["status"]["phase"] = [], phase
    assert severities((await verdicts(tmp_path, [pod])).plan, "PAWL-W105") == expected


async def test_large_empty_dir_of_a_workload_without_pods_needs_no_consent(tmp_path: Path) -> None:
    volumes = [{"name": "scratch", "emptyDir": {"sizeLimit": "50Gi"}}]
    assert (await verdicts(tmp_path, stateful_set((), volumes=volumes))).plan == []


ETCD = Target(etcd="3.6.14")
LEASES = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"]}


@pytest.mark.parametrize(
    ("objects", "target", "expected"),
    [
        (webhook(), IN_PLACE, ["blocker"]),
        (webhook()[1:], IN_PLACE, ["blocker"]),
        (webhook(), ETCD, ["warning"]),
        (webhook(LEASES), ETCD, ["blocker"]),
        (webhook({"resources": ["secrets"]}), IN_PLACE, ["warning"]),
        ([obj("Service", spec={"externalName": "a.example"}), *webhook()[1:]], IN_PLACE, []),
    ],
)
async def test_webhook_without_backend_blocks_only_requests_that_the_run_needs(
    tmp_path: Path, objects: list[Object], target: Target, expected: list[str]
) -> None:
    assert severities((await verdicts(tmp_path, objects, target)).plan, "PAWL-W109") == expected


@pytest.mark.parametrize(
    ("specs", "code"),
    [
        ([{"minAvailable": 3}], "PAWL-W101"),
        ([{"minAvailable": "100%"}], "PAWL-W101"),
        ([{"maxUnavailable": 1}] * 2, "PAWL-W101"),
    ],
)
async def test_pdb_is_evaluated_before_it_has_a_status(
    tmp_path: Path, specs: list[Object], code: str
) -> None:
    pdbs = [
        obj("PodDisruptionBudget", f"b{i}", spec={"selector": {"matchLabels": APP}, **spec})
        for i, spec in enumerate(specs)
    ]
    assert [f.code for f in (await verdicts(tmp_path, [*stateful_set(NODES), *pdbs])).plan] == [
        code
    ]


async def test_degraded_workload_is_reported_without_a_drain(tmp_path: Path) -> None:
    found = await verdicts(tmp_path, stateful_set(NODES)[:-1], ETCD)
    assert [(f.code, f.severity) for f in found.plan] == [("PAWL-W117", "warning")]


async def test_pdb_of_a_healthy_primary_on_an_undrained_node_is_not_reported(
    tmp_path: Path,
) -> None:
    controller, primary, replica, pdb = database(2)
    primary["spec"]["nodeName"] = "another-pool-1"
    pdb["status"]["expectedPods"] = 2
    assert (await verdicts(tmp_path, [controller, primary, replica, pdb])).plan == []


async def test_remedy_for_an_operators_pdb_names_the_owning_resource(tmp_path: Path) -> None:
    (primary,) = pods("Cluster", NODES[:1])
    primary["metadata"]["labels"] = {**APP, "cnpg.io/instanceRole": "primary"}
    found = await verdicts(tmp_path, [primary, blocking_pdb(1, owned_by("Cluster"))])
    (blocker,) = [f for f in found.plan if f.is_blocking]
    assert "Cluster/a" in blocker.remedy
    assert "spec.enablePDB" in blocker.remedy


@pytest.mark.parametrize(
    ("ready", "expected"), [([], ["blocker"]), ([False], ["blocker"]), ([False, True], [])]
)
async def test_webhook_behind_a_service_without_a_selector_needs_a_ready_endpoint(
    tmp_path: Path, ready: list[bool], expected: list[str]
) -> None:
    endpoints = [{"addresses": ["192.0.2.1"], "conditions": {"ready": r}} for r in ready]
    objects = [obj("Service"), webhook()[1], obj("EndpointSlice", endpoints=endpoints)]
    assert severities((await verdicts(tmp_path, objects)).plan, "PAWL-W109") == expected
