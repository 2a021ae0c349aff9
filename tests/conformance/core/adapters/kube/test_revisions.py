"""A real API server stores the revisions of StatefulSets, and checks their pods in a dry run."""

from collections.abc import Iterator
from contextlib import aclosing
from typing import Any

import anyio
import pytest

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.model.kube.kinds import PATHS
from support.kube_apiserver import Api, api_server
from support.ports import free_ports

pytestmark = pytest.mark.anyio
APPS, PODS = "/apis/apps/v1/namespaces/default", "/api/v1/namespaces/default/pods"


@pytest.fixture
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


async def create(client: KubeClient, name: str, revision: dict[str, Any], **spec: Any) -> None:
    """Create a StatefulSet with a volume claim, and a revision with this template metadata."""
    labels, meta = {"app": name}, {"metadata": {"name": name}}
    container = {"name": "db", "image": "db", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec |= {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        "volumeClaimTemplates": [{"metadata": {"name": "d"}, "spec": claim}],
    }
    await client.send("POST", f"{APPS}/statefulsets", meta | {"spec": spec}, dict)
    data = {"data": {"spec": {"template": {"metadata": revision}}}, "revision": 1}
    await client.send("POST", f"{APPS}/controllerrevisions", meta | data, dict)
    status = {"status": {"updateRevision": name}}
    await client.send("PATCH", f"{APPS}/statefulsets/{name}/status", status, dict, patch=True)


async def test_restarts_are_listed_with_the_rejection_of_their_pods(api: Api) -> None:
    async with aclosing(KubeClient(api.kubeconfig, "", 60.0)) as client:
        await create(client, "old", {"creationTimestamp": None})
        await create(client, "manual", {}, updateStrategy={"type": "OnDelete"})
        await create(client, "stopped", {}, replicas=0)
        await create(
            client, "part", {}, replicas=3, updateStrategy={"rollingUpdate": {"partition": 1}}
        )
        await create(client, "running", {})
        pod = {
            "metadata": {"name": "running-0"},
            "spec": {"containers": [{"name": "a", "image": "a"}]},
        }
        await client.send("POST", PODS, pod, dict)
        kube = ApiKube(client)
        assert [(r.workload, r.pods, r.denial) for r in await kube.forced_restarts()] == [
            ("default/StatefulSet/part", 2, ""),
            ("default/StatefulSet/running", 1, ""),
        ]
        assert len(await client.list_all(PODS, dict)) == 1

        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
        hook = {
            "name": "pods.example.com",
            "clientConfig": {"url": f"https://127.0.0.1:{free_ports(1)[0]}"},
            "rules": [rule | {"resources": ["pods"]}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        body = {"metadata": {"name": "pods"}, "webhooks": [hook]}
        await client.send("POST", PATHS["ValidatingWebhookConfiguration"], body, dict)
        denials = [""]
        with anyio.fail_after(120):
            while not all(denials):  # The API server loads a webhook asynchronously.
                denials = [each.denial for each in await kube.forced_restarts()]
        assert ["failed calling webhook" in denial for denial in denials] == [True, True]
