"""Reading the sizes of emptyDir volumes from a kubelet's Summary API, through a fake API server."""

from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.kinds import PATHS
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio

OWNER = {"kind": "StatefulSet", "name": "db", "controller": True}
VOLUMES = [
    {"name": "data", "emptyDir": {}},
    {"name": "tmp", "emptyDir": {}},
    {"name": "shm", "emptyDir": {"medium": "Memory"}},
    {"name": "unmounted", "emptyDir": {}},
]
CONTAINER = {"name": "c", "volumeMounts": [{"name": name} for name in ("data", "tmp", "shm")]}
REPORTED: dict[str, dict[str, int | None]] = {
    "measured": {"data": 5, "tmp": 0, "shm": 100, "claim": 1000},
    "partly": {"data": 5},
    "failed": {"data": 5, "tmp": None},
    "new": {},
}


async def measure(directory: Path, summary: tuple[int, object]) -> Workloads:
    routes: dict[str, Any] = dict.fromkeys(PATHS.values(), (200, {"items": []}))
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    routes[PATHS["Node"]] = (200, {"items": [{"metadata": {"name": "a"}, "status": status}]})
    pods = [
        {
            "metadata": {"namespace": "shop", "name": uid, "uid": uid, "ownerReferences": [OWNER]},
            "spec": {"nodeName": "a", "volumes": VOLUMES, "containers": [CONTAINER]},
            "status": {"phase": "Running"},
        }
        for uid in REPORTED
    ]
    routes[PATHS["Pod"]] = (200, {"items": pods})
    routes["/api/v1/nodes/a/proxy/stats/summary"] = summary
    async with fake_api(directory, routes) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 30.0)
        reader = ApiWorkloads(client)
        facts = await with_empty_dir_sizes(reader, await reader.read_volumes("a"), ["a"])
        await client.aclose()
    return facts


async def test_pod_has_a_size_only_if_each_of_its_volumes_on_disk_has_one(tmp_path: Path) -> None:
    pods = [
        {"podRef": {"uid": uid}, "volume": [{"name": k, "usedBytes": v} for k, v in sizes.items()]}
        for uid, sizes in REPORTED.items()
    ]
    facts = await measure(tmp_path, (200, {"node": {}, "pods": pods}))
    assert (facts.empty_dir_bytes, facts.statistics_errors) == ({"measured": 5}, {})


@pytest.mark.parametrize("summary", [(403, {"message": "no"}), (500, {}), (200, {"pods": 1})])
async def test_failed_read_is_recorded(tmp_path: Path, summary: tuple[int, object]) -> None:
    facts = await measure(tmp_path, summary)
    assert (facts.empty_dir_bytes, list(facts.statistics_errors)) == ({}, ["a"])
