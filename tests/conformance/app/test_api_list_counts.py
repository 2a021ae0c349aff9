"""Counts how often each command lists each Kubernetes resource, using a fake API server."""

import base64
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from pawl.app.check.notify import scan_and_notify
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.reporting.status import status
from pawl.app.session.complete import Session
from pawl.core.adapters.kube.objects import METADATA_LIST, IgnoredResponse
from pawl.core.model.errors import Refused
from pawl.core.model.kube.kinds import OPTIONAL, PATHS
from pawl.core.model.settings.access import ApiConfig, EtcdConfig, SshConfig
from pawl.core.model.settings.config import Config
from support.fake_api_server import Answer, FakeApi, RecordedRequest, fake_api
from support.pki import Authority

pytestmark = pytest.mark.anyio
SERVED = (
    *(path for kind, path in PATHS.items() if kind not in OPTIONAL),
    "/api/v1/secrets",
    "/apis/coordination.k8s.io/v1/leases",
)
NODE = {
    "metadata": {"name": "worker-1"},
    "status": {
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": "v1.36.0"},
    },
}
POD = {
    "metadata": {"name": "web-1", "namespace": "shop", "uid": "1"},
    "spec": {"nodeName": "worker-1", "containers": [{"name": "web", "image": "web:1"}]},
    "status": {"phase": "Running"},
}
MAP = {"metadata": {"name": "settings", "namespace": "shop"}, "data": {"url": "http://web"}}
HELM = {"owner": "helm", "name": "web", "status": "deployed", "version": "1"}
STORED = {"metadata": {"name": "web.v1", "namespace": "shop", "labels": HELM}}
RELEASE = "/api/v1/namespaces/shop/secrets/web.v1"
PAYLOAD = base64.b64encode(base64.b64encode(b'{"chart": {"metadata": {"name": "shop"}}}')).decode()
OBJECTS: dict[str, list[dict[str, Any]]] = {
    "nodes": [NODE], "pods": [POD], "configmaps": [MAP], "secrets": [STORED]
}  # fmt: skip


def discovery(paths: tuple[str, ...]) -> dict[str, Any]:
    """Build the aggregated discovery document (Kubernetes 1.27 and later) for these list paths."""
    groups: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for path in paths:
        *root, version, resource = path.strip("/").split("/")
        about = {"resource": resource, "responseKind": {"kind": resource}, "verbs": ["list"]}
        groups.setdefault(("".join(root[1:]), version), []).append(about)
    return {
        "items": [
            {"metadata": {"name": name}, "versions": [{"version": version, "resources": resources}]}
            for (name, version), resources in groups.items()
        ]
    }


class Cluster(dict[str, Answer]):
    """Routes of an API server that serves `SERVED`. The pod list has two pages."""

    def get(self, path: str, default: Any = None) -> Any:
        if path == "/version":
            return 200, {"gitVersion": "v1.36.0"}
        if path.endswith(RELEASE):  # The path may be prefixed with the server's address.
            return 200, {"data": {"release": PAYLOAD}}
        if path in ("/api", "/apis"):
            return 200, discovery(tuple(p for p in SERVED if p.startswith(f"{path}/")))
        if path in SERVED or "/namespaces/" in path:
            return self._page
        return None

    @staticmethod
    def _page(request: RecordedRequest) -> Answer:
        resource = request.path.rpartition("/")[2]
        more = resource == "pods" and "continue" not in request.query
        items = OBJECTS.get(resource, [])
        return 200, {"metadata": {"continue": "more"} if more else {}, "items": items}


def list_counts(api: FakeApi) -> Counter[tuple[str, str]]:
    """Count the lists and Helm release fetches for each (path, label selector) pair."""
    return Counter(
        (a.path, a.query.get("labelSelector", ""))
        for a in api.requests
        if ("limit" in a.query and "continue" not in a.query) or a.path == RELEASE
    )


async def count_lists(directory: Path, command: Any) -> Counter[tuple[str, str]]:
    """Run `command` against a cluster without hosts, and count its list requests."""
    (directory / "etcd").mkdir()
    async with fake_api(directory, Cluster()) as (api, kubeconfig), AsyncExitStack() as stack:
        crt, key = Authority(directory / "etcd").issue("etcd")
        config = Config(
            cluster="t",
            hosts=(),
            ssh=SshConfig(key="", known_hosts=""),
            etcd=EtcdConfig(ca=str(directory / "etcd" / "ca.crt"), cert=str(crt), key=str(key)),
            api=ApiConfig(endpoint="", kubeconfig=str(kubeconfig)),
            state=str(directory),
        )
        await command(Session(config, directory / "pawl.yaml", stack))
        return list_counts(api)


async def test_plan_lists_each_kind_once(tmp_path: Path) -> None:
    async def run_plan(session: Session) -> None:
        with pytest.raises(Refused):
            await plan(session, Goal(kubernetes="1.37.0"))

    found = await count_lists(tmp_path, run_plan)
    assert {p for p, _ in found} >= {*SERVED, RELEASE}, "a kind was not listed"
    assert {k: n for k, n in found.items() if n > 1} == {}


async def test_scan_with_notifications_lists_each_kind_once(tmp_path: Path) -> None:
    async def run_scan(session: Session) -> None:
        seen, _ = await scan_and_notify(session, {}, "1.37")
        assert seen.target == "1.37"

    found = await count_lists(tmp_path, run_scan)
    assert found[RELEASE, ""] == 1
    assert {k: n for k, n in found.items() if n > 1} == {}


async def test_status_lists_only_the_kinds_it_shows_and_each_only_once(tmp_path: Path) -> None:
    found = await count_lists(tmp_path, status)
    assert set(found.values()) == {1}
    assert len(found) == 9, found


async def test_each_observation_lists_again_and_config_map_data_is_not_cached(
    tmp_path: Path,
) -> None:
    async def observed_twice(session: Session) -> None:
        client = session.kube_client
        with session.cached_lists():
            for _ in range(2):
                await status(session)
                await client.list_all(PATHS["ConfigMap"], IgnoredResponse)
                body = await client.raw(PATHS["ConfigMap"], {"limit": "9"}, accept=METADATA_LIST)
                assert b"settings" in body
                assert b"http://web" not in body

    found = await count_lists(tmp_path, observed_twice)
    assert set(found.values()) == {2}
