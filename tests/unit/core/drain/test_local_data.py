"""Finding the PersistentVolumes that are lost with a node, from API objects."""

from typing import Any

import msgspec
import pytest

from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
from pawl.core.model.kube.facts import HOSTNAME, ZONE, Workloads
from pawl.core.model.plan import Target
from support.cluster_states import cluster

LOCAL, CSI = {"local": {"path": "/data"}}, {"csi": {"driver": "ebs.csi.aws.com"}}
UNKNOWN = {"csi": {"driver": "example.com"}}
RELEASED = {"claimRef": {"namespace": "shop", "name": "old", "uid": "1"}}
EPHEMERAL = {"ownerReferences": [{"kind": "Pod", "name": "a", "controller": True}]}


def on(key: str, *values: str) -> dict[str, Any]:
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": values}]}
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}


CASES = {
    "claim without a workload": (LOCAL | on(HOSTNAME, "host-a"), {}, True),
    "custom node label": (LOCAL | on("disk", "disk-a"), {}, True),
    "local CSI driver": (UNKNOWN | on("topology.topolvm.io/node", "a"), {}, True),
    "Node object already deleted": (LOCAL | on(HOSTNAME, "gone"), {}, True),
    "hostPath on an unknown node": ({"hostPath": {"path": "/data"}}, {}, True),
    "released and retained": (LOCAL | on(HOSTNAME, "host-a") | RELEASED, None, True),
    "released for deletion": (
        LOCAL | on(HOSTNAME, "host-a") | RELEASED | {"persistentVolumeReclaimPolicy": "Delete"},
        None,
        False,
    ),
    "never bound": (LOCAL | on(HOSTNAME, "host-a"), None, False),
    "ephemeral": (CSI | on(HOSTNAME, "host-a"), EPHEMERAL, False),
    "other node": (LOCAL | on(HOSTNAME, "host-b"), {}, False),
    "replica on another node": (CSI | on(HOSTNAME, "host-a", "host-b"), {}, False),
    "only node of its zone": (CSI | on(ZONE, "zone-a"), {}, False),
}


def cluster_with(volume: object, claim: dict[str, Any] | None, **driver: str) -> Workloads:
    collector = WorkloadCollector()

    def add(kind: str, metadata: object, spec: object) -> None:
        item = {"metadata": metadata, "spec": spec}
        collector.add(kind, [msgspec.convert(item, KIND_SCHEMAS[kind])])

    for n in "ab":
        labels = {HOSTNAME: f"host-{n}", ZONE: f"zone-{n}", "disk": f"disk-{n}"}
        add("Node", {"name": n, "labels": labels}, {})
    add("CSIDriver", {"name": "example.com", "annotations": driver}, {})
    add("PersistentVolume", {"name": "pv", "uid": "u"}, volume)
    if claim is not None:
        add(
            "PersistentVolumeClaim",
            {"namespace": "shop", "name": "db", **claim},
            {"volumeName": "pv"},
        )
    return collector.facts()


@pytest.mark.parametrize("case", CASES)
def test_volume_blocks_only_if_its_data_is_lost_with_the_node(case: str) -> None:
    volume, claim, is_lost = CASES[case]
    found = local_data_obstacles(cluster_with(volume, claim), ["a", "gone"])
    assert [(o.code, o.subject, o.uid) for o in found] == [
        ("PAWL-W106", "PersistentVolume pv", "u")
    ] * is_lost


@pytest.mark.parametrize(
    ("volume", "may_be_lost"),
    [
        (UNKNOWN, True),
        (UNKNOWN | on(ZONE, "zone-a"), True),
        (UNKNOWN | on("disk", "disk-a"), True),
        (UNKNOWN | on(HOSTNAME, "host-a", "host-b"), True),
        ({"flexVolume": {"driver": "example.com"}}, True),
        ({"csi": {"driver": "example-csi.ceph.com"}}, True),
        ({"csi": {"driver": "linstor.csi.linbit.com"}}, True),  # without its operator
        ({"csi": {"driver": "dobs.csi.digitalocean.com"}}, False),
        (UNKNOWN | on(ZONE, "zone-b"), False),
        (UNKNOWN | on(HOSTNAME, "host-b"), False),
        ({"csi": {"driver": "rook-ceph.rbd.csi.ceph.com"}}, False),
        ({"nfs": {"server": "nas", "path": "/db"}}, False),
    ],
)
def test_volume_of_an_unknown_driver_may_be_on_any_node_that_can_mount_it(
    volume: object, may_be_lost: bool
) -> None:
    found = local_data_obstacles(cluster_with(volume, {}), ["a"])
    assert [(o.code, o.is_blocking) for o in found] == [("PAWL-W126", True)] * may_be_lost


@pytest.mark.parametrize(("storage", "is_unknown"), [("external", False), ("externl", True)])
def test_unknown_storage_loses_one_node_at_a_time_unless_it_is_external(
    storage: str, is_unknown: bool
) -> None:
    facts = cluster_with(UNKNOWN, {}, **{"pawl.dev/storage": storage})
    forecast = forecast_drains(facts, cluster(), Target(kubernetes="1.37.0"), eviction_timeout=1.0)
    assert [(g.nodes, g.limit) for g in forecast.node_groups] == [({"a", "b"}, 1)] * is_unknown
    assert len([*local_data_obstacles(facts, ["a"])]) == is_unknown
