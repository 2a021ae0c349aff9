"""A webhook controls the status, reason and causes of its denial, so pawl does not trust them."""

from pathlib import Path

import pytest

from pawl.core.adapters.clock import SystemClock
from pawl.core.adapters.kube import ApiKube, ApiLease, KubeClient
from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.replicas import RESTARTED_AT
from pawl.core.ports.lease import LEASES, LeaseRecord
from pawl.core.ports.pod import Pod
from support.fake_api_server import Answer, RecordedRequest, fake_api

pytestmark = pytest.mark.anyio
POD = Pod(namespace="shop", name="web", uid="u1", node="n1", owner="ReplicaSet/web-1")
POD_PATH = "/api/v1/namespaces/shop/pods/web"
NODE = "/api/v1/nodes/n1"
DENIAL_MESSAGE = 'admission webhook "gate.example.com" denied the request: not today, UID'


@pytest.mark.parametrize("code", [400, 403, 404, 409, 410, 429, 500, 503])
async def test_denial_is_never_treated_as_success(tmp_path: Path, code: int) -> None:
    """Regression test: a 404 counted as "already gone", and the run timed out waiting for the
    pod."""
    cause = {"reason": "DisruptionBudget", "message": "The disruption budget web needs 3"}
    denial = {
        "kind": "Status",
        "code": code,
        "message": DENIAL_MESSAGE,
        "details": {"causes": [cause]},
    }

    def handler(request: RecordedRequest) -> Answer:
        if "content-type" in request.headers:  # A write request.
            return code, denial
        return 200, {"metadata": {"name": request.path.rpartition("/")[2], "uid": "u1"}}

    routes = {POD_PATH: handler, f"{POD_PATH}/eviction": handler, NODE: handler, LEASES: handler}
    routes["/apis/apps/v1/namespaces/shop/deployments/web"] = handler
    async with fake_api(tmp_path, routes) as (api, kubeconfig):
        client = KubeClient(kubeconfig, f"https://127.0.0.1:{api.port}", 5.0)
        kube, lease = ApiKube(client), ApiLease(client, SystemClock())
        evicted = await kube.evict(POD)
        assert (evicted.ok, evicted.retry, evicted.why) == (False, True, DENIAL_MESSAGE)
        assert (evicted.budget, evicted.busy) == ("", False)
        assert await kube.restart("shop/Deployment/web", "now") == DENIAL_MESSAGE
        record = LeaseRecord(holder="a", epoch=1, duration=12.0)
        for call in (
            kube.delete_node("n1"),
            kube.cordon("n1", "pawl:r1"),
            lease.write(record, None),
        ):
            with pytest.raises(KubeRefused, match="not today"):
                await call
        await client.aclose()


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        ((200, {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: "x"}}}}}), None),
        ((200, {}), f"admission control removes the annotation {RESTARTED_AT}"),
        ((422, {"message": "denied by a policy"}), "denied by a policy"),
        ((500, {"message": 'failed calling webhook "a"'}), 'failed calling webhook "a"'),
    ],
)
async def test_dry_run_of_a_restart_returns_why_it_would_fail(
    tmp_path: Path, answer: Answer, expected: str | None
) -> None:
    requests: list[RecordedRequest] = []

    def handler(request: RecordedRequest) -> Answer:
        requests.append(request)
        return answer

    routes = {"/apis/apps/v1/namespaces/shop/deployments/web": handler}
    async with fake_api(tmp_path, routes) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 30.0)
        assert await ApiKube(client).restart_denial("shop/Deployment/web") == expected
        await client.aclose()
    assert [request.query["dryRun"] for request in requests] == ["All"]
