"""Finding the PersistentVolumes that are lost with a node, from API objects."""

from typing import Any

import msgspec
import pytest

from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
from pawl.core.model.kube.facts import HOSTNAME, ZONE

LOCAL, CSI = {"local": {"path": "/data"}}, {"csi": {"driver": "example.com"}}
RELEASED = {"claimRef": {"namespace": "shop", "name": "old", "uid": "1"}}
EPHEMERAL = {"ownerReferences": [{"kind": "Pod", "name": "a", "controller": True}]}


def on(key: str, *values: str) -> dict[str, Any]:
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": values}]}
    return {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}


CASES = {
    "claim without a workload": (LOCAL | on(HOSTNAME, "host-a"), {}, True),
    "custom node label": (LOCAL | on("disk", "disk-a"), {}, True),
    "local CSI driver": (CSI | on("topology.topolvm.io/node", "a"), {}, True),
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


@pytest.mark.parametrize("case", CASES)
def test_volume_blocks_only_if_its_data_is_lost_with_the_node(case: str) -> None:
    volume, claim, is_lost = CASES[case]
    collector = WorkloadCollector()

    def add(kind: str, metadata: object, spec: object) -> None:
        item = {"metadata": metadata, "spec": spec}
        collector.add(kind, [msgspec.convert(item, KIND_SCHEMAS[kind])])

    for n in "ab":
        labels = {HOSTNAME: f"host-{n}", ZONE: f"zone-{n}", "disk": f"disk-{n}"}
        add("Node", {"name": n, "labels": labels}, {})
    add("PersistentVolume", {"name": "pv", "uid": "u"}, volume)
    if claim is not None:
        add(
            "PersistentVolumeClaim",
            {"namespace": "shop", "name": "db", **claim},
            {"volumeName": "pv"},
        )
    found = local_data_obstacles(collector.facts(), ["a", "gone"])
    assert [(o.code, o.subject, o.uid) for o in found] == [
        ("PAWL-W106", "PersistentVolume pv", "u")
    ] * is_lost
