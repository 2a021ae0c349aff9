"""An object that the API accepts but pawl cannot parse affects only its own namespace."""

from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.workloads import ApiWorkloads
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.model.plan import Target
from support.cluster_states import cluster
from support.fake_api_server import fake_api
from support.hostile_cluster import HostileRoutes

pytestmark = pytest.mark.anyio
LONG = {"maxSurge": "00000000000025%"}
UNUSED = {"type": "OnDelete", "rollingUpdate": {"maxSurge": "abc"}}
YEAR_0 = {"metadata": {"deletionTimestamp": "0000-01-01T00:00:00Z"}}
UNPARSABLE = {
    "a long percentage": (
        "deployments",
        {"strategy": {"rollingUpdate": LONG}},
    ),
    "a field that is not checked": (
        "daemonsets",
        {"updateStrategy": UNUSED},
    ),
    "a year that only Go has": ("deployments", {"template": YEAR_0}),
    "a custom resource": ("rollouts", {"template": {"spec": {"volumes": 5}}}),
}
"""kube-apiserver 1.34 accepts the first three, and checks the last only against its CRD schema."""


class ClusterWithOddObject(HostileRoutes):
    """A cluster with a bare pod, and one unparsable object in another namespace."""

    def __init__(self, resource: str, spec: dict[str, Any]) -> None:
        super().__init__("x")
        self._objects[resource] = [{"metadata": {"name": "odd", "namespace": "eve"}, "spec": spec}]


@pytest.mark.parametrize(("resource", "spec"), UNPARSABLE.values(), ids=UNPARSABLE)
async def test_blocker_is_still_found_next_to_an_unparsable_object(
    resource: str, spec: dict[str, Any], tmp_path: Path
) -> None:
    async with fake_api(tmp_path, ClusterWithOddObject(resource, spec)) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 30.0)
        facts = await ApiWorkloads(client).read()
        await client.aclose()
    state = cluster(workers=2, kubernetes="1.37.0", kubelet="1.36.0")
    moves = forecast_drains(facts, state, Target(kubernetes="1.37.0"), eviction_timeout=900.0)
    assert ("PAWL-W105", "pod tenant/web-1") in [(o.code, o.subject) for o in moves.obstacles]
