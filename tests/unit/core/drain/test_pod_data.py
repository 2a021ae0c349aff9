"""A plan and the gates agree on which emptyDir and hostPath volumes contain data."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.drain.planning.planner import DrainPlanner, plan_pod_moves
from pawl.core.drain.planning.scenario import replace_all, upgrade_in_place
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import HOSTNAME, Claim, NodeTerm, Requirement, Volume, Workloads
from pawl.core.model.settings.pace import Pace
from support.workloads import cluster_of

MIB = 1 << 20
SAFE = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}
EMPTY = {"emptyDir": {}}
NEVER, DELETION, ALWAYS = (False, False), (False, True), (True, True)
"""Whether the data is lost in place, and with the machine."""


def workload(
    kind: str,
    volume: dict[str, Any],
    *,
    image: str = "app:1",
    mount: dict[str, Any] | None = None,
    owner: str = "",
    replicas: int = 1,
    **spec: object,
) -> Workloads:
    container = {"name": "c", "image": image, "volumeMounts": [{"name": "v", **(mount or {})}]}
    pod = {"containers": [container], "volumes": [{"name": "v", **volume}], **spec}
    own = {
        "replicas": replicas,
        "template": {"spec": pod},
    }
    owners = [{"kind": owner, "name": "main", "controller": True}] if owner else []
    manifest = {
        "kind": kind,
        "metadata": {"name": "app", "namespace": "shop", "ownerReferences": owners},
        "spec": {"jobTemplate": {"spec": own}} if kind == "CronJob" else own,
    }
    return cluster_of(json.dumps(manifest))


def losses(facts: Workloads) -> tuple[bool, bool]:
    """Return whether the plans block, after checking that the gates report the same subjects."""

    def subjects(obstacles: Any) -> set[str]:
        return {o.subject for o in obstacles if o.code == Code.LOCAL_DATA and o.is_blocking}

    nodes = [n.name for n in facts.nodes]
    in_place = subjects(plan_pod_moves(facts, upgrade_in_place(facts, nodes)).obstacles)
    replaced = subjects(plan_pod_moves(facts, replace_all(facts)).obstacles)
    evictions, deletions = set[str](), set[str]()
    for node in nodes:
        drain = DrainPlanner(facts, [node], pace=Pace(), eviction_timeout=900.0).plan(node)
        evictions |= subjects(drain.obstacles)
        deletions |= subjects(local_data_obstacles(facts, [node]))
    assert (evictions, evictions | deletions) == (in_place, replaced)
    return bool(in_place), bool(replaced)


@pytest.mark.parametrize(
    ("kind", "options", "size", "expected"),
    [
        ("StatefulSet", {}, 4096, NEVER),
        ("StatefulSet", {}, MIB, ALWAYS),
        ("StatefulSet", {}, None, ALWAYS),
        ("StatefulSet", {"owner": "Kafka"}, MIB, ALWAYS),
        ("StatefulSet", {"owner": "Prometheus"}, 2000 * MIB, NEVER),
        ("StatefulSet", {"owner": "Alertmanager"}, None, NEVER),
        ("StatefulSet", {"owner": "PrometheusAgent"}, 2000 * MIB, NEVER),
        ("Deployment", {"image": "clickhouse/clickhouse-server:25"}, 40 * MIB, ALWAYS),
        ("Deployment", {}, 100 * MIB, NEVER),
        ("Deployment", {}, 256 * MIB, ALWAYS),
        ("Deployment", {}, None, NEVER),
        ("Deployment", {"image": "example.com:5000/postgres:17"}, 40 * MIB, ALWAYS),
        ("Deployment", {"image": "postgres@sha256:00"}, None, ALWAYS),
        ("Deployment", {"image": "postgres-operator:1"}, 40 * MIB, NEVER),
        ("DaemonSet", {}, 2000 * MIB, NEVER),
        ("Job", {}, 2000 * MIB, NEVER),
    ],
)
def test_empty_dir(
    kind: str, options: dict[str, Any], size: int | None, expected: tuple[bool, bool]
) -> None:
    facts = workload(kind, EMPTY, **options)
    sizes = {pod.uid: size for pod in facts.pods if size is not None}
    assert facts.pods
    assert losses(replace(facts, empty_dir_bytes=sizes)) == expected


@pytest.mark.parametrize(
    ("volume", "expected"), [(EMPTY, NEVER), ({"hostPath": {"path": "/srv/db"}}, ALWAYS)]
)
def test_safe_to_evict_covers_only_an_empty_dir(
    volume: dict[str, Any], expected: tuple[bool, bool]
) -> None:
    owners = [{"kind": "StatefulSet", "name": "db", "controller": True}]
    metadata = {"name": "db-0", "annotations": SAFE, "ownerReferences": owners}
    spec = {"containers": [{"name": "c"}], "volumes": [{"name": "v", **volume}]}
    facts = cluster_of(json.dumps({"kind": "Pod", "metadata": metadata, "spec": spec}))
    assert losses(facts) == expected


def test_measured_size_overrides_a_large_limit() -> None:
    facts = workload("Deployment", {"emptyDir": {"sizeLimit": "50Gi"}})
    assert losses(facts) == ALWAYS
    assert losses(replace(facts, empty_dir_bytes={facts.pods[0].uid: 0})) == NEVER


@pytest.mark.parametrize(
    ("kind", "path", "options", "expected"),
    [
        ("StatefulSet", "/srv/db", {}, ALWAYS),
        ("Deployment", "/tmp/db", {}, ALWAYS),
        ("Deployment", "/var/log/../lib/db", {}, ALWAYS),
        ("Deployment", "/", {"mount": {"subPath": "srv/db"}}, ALWAYS),
        ("Deployment", "/srv/db", {"nodeSelector": {"kubernetes.io/os": "linux"}}, ALWAYS),
        ("Deployment", "/srv/db", {"nodeSelector": {HOSTNAME: "worker-1"}}, DELETION),
        ("Deployment", "/srv/db", {"nodeName": "worker-1"}, DELETION),
        ("StatefulSet", "/srv/db", {"replicas": 0}, DELETION),
        ("StatefulSet", "/srv/db", {"replicas": 0, "nodeName": "retired"}, NEVER),
        ("CronJob", "/backups", {}, DELETION),
        ("DaemonSet", "/mnt/data", {"image": "minio:1"}, DELETION),
        ("DaemonSet", "/mnt/disk1", {"image": "seaweedfs:3"}, DELETION),
        ("DaemonSet", "/var/lib/influxdb", {"image": "influxdb:2"}, DELETION),
        ("Deployment", "/usr/share/zoneinfo/UTC", {}, NEVER),
        ("Deployment", "/usr/share/elasticsearch/data", {}, ALWAYS),
        ("DaemonSet", "/var/lib/calico", {}, NEVER),
        ("Job", "/srv/db", {}, NEVER),
        ("Deployment", "/srv/db", {"mount": {"readOnly": True}}, NEVER),
        ("Deployment", "/var/lib/kubelet/plugins/example.com", {}, NEVER),
        ("Deployment", "/var/lib/rook/rook-ceph/log", {}, NEVER),
    ],
)
def test_host_path(
    kind: str, path: str, options: dict[str, Any], expected: tuple[bool, bool]
) -> None:
    assert losses(workload(kind, {"hostPath": {"path": path}}, **options)) == expected


@pytest.mark.parametrize(("others", "expected"), [(None, ALWAYS), (1, ALWAYS), (0, DELETION)])
def test_local_volume_is_left_behind_unless_it_binds_its_pod(
    others: int | None, expected: tuple[bool, bool]
) -> None:
    facts = workload("StatefulSet", {"persistentVolumeClaim": {"claimName": "db"}})
    claims = (Claim(namespace="shop", name="db", volume="pv"),)
    home = facts.pods[0].node
    names = (home, *[n.name for n in facts.nodes if n.name != home][:others])
    term = NodeTerm(expressions=(Requirement(key=HOSTNAME, operator="In", values=names),))
    volume = Volume(name="pv", local=True, node_terms=() if others is None else (term,))
    assert losses(replace(facts, claims=claims, volumes=(volume,))) == expected
