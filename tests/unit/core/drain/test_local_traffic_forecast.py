"""The drain forecast for Services with `externalTrafficPolicy: Local`."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.kube.external_traffic import AWS_TARGET_TYPE
from pawl.core.model.plan import Target
from support.cluster_states import cluster
from support.groups import in_groups
from support.workloads import cluster_of

UNLABELED = {"matchExpressions": [{"key": LOAD_BALANCER_EXCLUSION, "operator": "DoesNotExist"}]}
REQUIRED = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [UNLABELED]}}
HOST_PORT = {"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
BLOCKER, WARNING = ["PAWL-W129 blocker"], ["PAWL-W129 warning"]


def service_findings(case: dict[str, Any], *, replaces: bool) -> list[str]:
    """Forecast an ingress on worker-1, in a cluster whose worker-3 has the exclusion label."""
    labels, placement = {"app": "ingress"}, case.get("pods_on", "1")
    template = {"metadata": {"labels": labels}, "spec": case.get("pod", {})}
    speaker = {"containers": [{"name": "c", "args": case.get("speaker", [])}]}
    service = {"selector": labels, "type": "LoadBalancer", "externalTrafficPolicy": "Local"}
    manifests = []
    for kind, name, spec in (
        (
            case.get("kind", "Deployment"),
            "ingress",
            {"replicas": len(placement), "template": template},
        ),
        ("DaemonSet", "speaker", {"template": {"spec": speaker}}),
        ("Service", "ingress", service | case.get("service", {})),
    ):
        metadata = {"name": name, "annotations": case.get("annotations", {})}
        manifests.append(json.dumps({"kind": kind, "metadata": metadata, "spec": spec}))
    facts = cluster_of("\n---\n".join(manifests))
    for number in case.get("labeled", "3"):
        facts.nodes[int(number) - 1].labels[LOAD_BALANCER_EXCLUSION] = case.get("value", "")
    last = replace(facts.nodes[-1], taints=case.get("taints", ()))
    facts = replace(facts, nodes=(*facts.nodes[:-1], last))
    pods = [p for p in facts.pods if p.owner.endswith("/ingress")]
    placed = tuple(replace(p, node=f"worker-{n}") for p, n in zip(pods, placement, strict=True))
    state = in_groups(cluster(workers=3), "worker") if replaces else cluster(workers=3)
    target = Target(kubernetes="1.37.0", **case.get("target", {}))
    forecast = forecast_drains(replace(facts, pods=placed), state, target, eviction_timeout=900.0)
    return [f"{o.code} {o.severity}" for o in forecast.obstacles if o.about.kind == "Service"]


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ({}, BLOCKER),
        ({"pods_on": "12"}, WARNING),
        ({"pods_on": "3"}, WARNING),
        ({"pods_on": "13"}, ["PAWL-W113 warning", *BLOCKER]),
        ({"pods_on": "13", "pod": HOST_PORT}, ["PAWL-W113 warning"]),
        ({"pods_on": "12", "pod": HOST_PORT}, []),
        ({"pods_on": "123", "kind": "DaemonSet"}, []),
        ({"pods_on": "13", "service": {"externalTrafficPolicy": "Cluster"}}, []),
        ({"service": {"type": "NodePort"}}, []),
        ({"annotations": {AWS_TARGET_TYPE: "ip"}}, []),
        ({"taints": (Taint(key="node-role.kubernetes.io/control-plane"),)}, []),
        ({"labeled": ""}, []),
        ({"labeled": "123"}, []),
        ({"value": "pawl"}, []),
        ({"pod": {"affinity": {"nodeAffinity": REQUIRED}}}, []),
        ({"speaker": ["--ignore-exclude-lb"]}, []),
        ({"speaker": ["--ignore-exclude-lb=false"]}, BLOCKER),
        ({"target": {"nodes": ("worker-2",)}}, []),
    ],
)
def test_service_needs_a_pod_on_a_node_of_its_load_balancer(
    case: dict[str, Any], expected: list[str], replaces: bool
) -> None:
    assert service_findings(case, replaces=replaces) == expected
