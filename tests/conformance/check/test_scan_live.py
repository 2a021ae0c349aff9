"""Tests `ScanSource` against a fake Kubernetes 1.24 API server."""

import asyncio
import base64
import gzip
import itertools
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.app.check.scanning import scan
from pawl.check.adapters.scan import LiveScan
from pawl.check.lint.finding import Report
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.collect import Collector
from pawl.check.scan.objects import LAST_APPLIED, epoch_seconds
from pawl.check.scan.rules import plan_findings
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.helm import MAX_RELEASE_BYTES, Revision, fetch, in_use, unpack
from pawl.core.model.errors import PawlError
from pawl.core.release_data.store import default_release_data
from support.fake_api_server import Answer, FakeApi, RecordedRequest, fake_api

pytestmark = pytest.mark.anyio
NOW = epoch_seconds("2026-11-24T00:00:00Z")
FORBIDDEN: Answer = (403, {"kind": "Status", "code": 403, "message": "secrets is forbidden"})
METADATA = "as=PartialObjectMetadataList"
EMPTY: Answer = (200, {"metadata": {}, "items": None})


def resource(name: str, kind: str, verbs: tuple[str, ...] = ("list", "get")) -> dict[str, Any]:
    return {"resource": name, "responseKind": {"kind": kind}, "verbs": verbs}


def group(name: str, **versions: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "metadata": {"name": name},
        "versions": [{"version": v, "resources": r} for v, r in versions.items()],
    }


CORE = {
    "items": [
        group(
            "",
            v1=[
                resource("secrets", "Secret"),
                resource("configmaps", "ConfigMap"),
                resource("namespaces", "Namespace"),
                resource("endpoints", "Endpoints"),
                resource("events", "Event"),
                resource("bindings", "Binding", ("create",)),
            ],
        )
    ]
}
REST = {
    "items": [
        group(
            "batch", v1=[resource("cronjobs", "CronJob")], v1beta1=[resource("cronjobs", "CronJob")]
        ),
        group("policy", v1beta1=[resource("podsecuritypolicies", "PodSecurityPolicy")]),
        group("metrics.k8s.io", v1beta1=[resource("pods", "PodMetrics")]),
    ]
}


def managed(api: str, manager: str = "ci", **more: object) -> dict[str, object]:
    return {
        "manager": manager,
        "operation": "Update",
        "apiVersion": api,
        "time": "2024-01-01T00:00:00Z",
        **more,
    }


def job(name: str, *entries: dict[str, object], **more: object) -> dict[str, object]:
    return {"metadata": {"name": name, "namespace": "a", "managedFields": entries, **more}}


def cronjobs(request: RecordedRequest) -> Answer:
    """Serve three pages of metadata. The second page's token expires once, as after a
    compaction."""
    if METADATA not in request.headers["accept"]:
        return EMPTY
    token = request.query.get("continue", "")
    if token == "two":
        more = {"code": 410, "message": "too old", "metadata": {"continue": "two-again"}}
        return 410, more
    pages: dict[str, tuple[list[object], str]] = {
        "": ([job("live", managed("batch/v1"))], "two"),
        "two-again": ([job("likely", managed("batch/v1beta1"))], "three"),
        "three": (
            [
                job(
                    "both",
                    managed(
                        "batch/v1beta1",
                        "kubectl-client-side-apply",
                        fieldsV1={"f:metadata": {"f:annotations": {f"f:{LAST_APPLIED}": {}}}},
                    ),
                    annotations={
                        LAST_APPLIED: json.dumps(
                            {
                                "apiVersion": "batch/v1beta1",
                                "kind": "CronJob",
                                "metadata": {"name": "both"},
                            }
                        ),
                        "argocd.argoproj.io/tracking-id": "shop:batch/CronJob:a/both",
                    },
                    labels={"owner": " ", "team": "shop"},  # A blank owner is no owner.
                )
            ],
            "",
        ),
    }
    items, more_token = pages[token]
    return 200, {"metadata": {"continue": more_token}, "items": items}


MANIFEST = """\
---
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {password: hunter2}
---
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: web}
"""


def release(status: str = "deployed", manifest: str = MANIFEST) -> bytes:
    body = {
        "name": "web",
        "namespace": "a",
        "version": 2,
        "info": {"status": status, "last_deployed": "2025-06-01T10:00:00Z"},
        "chart": {"metadata": {"name": "shop", "version": "1.2.3"}, "files": [{"data": "x"}]},
        "config": {"password": "hunter2"},
        "manifest": manifest,
        "hooks": [{"manifest": "apiVersion: batch/v1\nkind: Job\nmetadata: {name: hook}\n"}],
    }
    return base64.b64encode(gzip.compress(json.dumps(body).encode()))


def stored(name: str, revision: int, status: str, release_: str = "web") -> dict[str, object]:
    labels = {"owner": "helm", "name": release_, "status": status, "version": str(revision)}
    return {"metadata": {"name": name, "namespace": "a", "labels": labels}}


def secrets(request: RecordedRequest) -> Answer:
    if request.query.get("labelSelector") != "owner=helm":
        return FORBIDDEN
    items = [
        stored("web.v1", 1, "superseded"),
        stored("web.v2", 2, "deployed"),
        stored("web.v3", 3, "failed"),
        stored("broken.v1", 1, "deployed", "broken"),
    ]
    return 200, {"metadata": {}, "items": items}


def secret(status: str) -> Answer:
    return 200, {"data": {"release": base64.b64encode(release(status)).decode()}}


METRICS = (
    "# HELP a_first x\na_first 1\n"
    "# HELP apiserver_requested_deprecated_apis [STABLE] x\n"
    'apiserver_requested_deprecated_apis{group="batch",removed_release="1.25",'
    'resource="cronjobs",subresource="",version="v1beta1"} 1\n'
    "# HELP apiserver_storage_objects [STABLE] x\n"
    'apiserver_storage_objects{resource="podsecuritypolicies.policy"} 3\n'
    "# HELP z_last x\nz_last 1\n"
)


AUTOSCALERS = {
    "kind": "HorizontalPodAutoscalerList",
    "apiVersion": "autoscaling/v2",
    "metadata": {},
    "items": [
        {
            "metadata": {"name": kind, "namespace": "a"},
            "spec": {"scaleTargetRef": {"apiVersion": f"{group}/v1beta1", "kind": kind}},
        }
        for group, kind in (("extensions", "Deployment"), ("apps", "StatefulSet"))
    ],
}
CONFIGS = {
    "kind": "ConfigMapList",
    "apiVersion": "v1",
    "metadata": {},
    "items": [
        {
            "metadata": {"name": "kube-proxy", "namespace": "kube-system"},
            "data": {
                "config.conf": "apiVersion: kubeproxy.config.k8s.io/v1alpha1\n"
                "kind: KubeProxyConfiguration\nfeatureGates: {EndpointSliceProxying: true}\n",
                "token": "hunter2",
            },
        }
    ],
}
VOLUMES = {
    "kind": "PersistentVolumeList",
    "apiVersion": "v1",
    "metadata": {},
    "items": [
        {"metadata": {"name": "csi"}, "spec": {"csi": {"driver": "x"}}},
        {"metadata": {"name": "old"}, "spec": {"flocker": {"datasetName": "x"}}},
    ],
}


PODS_WITH_VOLUMES = {
    "kind": "DeploymentList",
    "apiVersion": "apps/v1",
    "metadata": {},
    "items": [
        {
            "metadata": {"name": name, "namespace": "a"},
            "spec": {"template": {"spec": {"volumes": [{"name": "v", **source}]}}},
        }
        for name, source in (("site", {"flocker": {"datasetName": "x"}}), ("new", {"emptyDir": {}}))
    ],
}


def routes() -> dict[str, Any]:
    none = "# HELP apiserver_storage_objects x\n"
    return {
        "/version": (200, {"gitVersion": "v1.24.17"}),
        "/api": (200, CORE),
        "/apis": (200, REST),
        "/apis/batch/v1/cronjobs": cronjobs,
        "/api/v1/secrets": secrets,
        "/api/v1/configmaps": EMPTY,
        "/api/v1/namespaces": (200, b"<html>"),
        "/api/v1/namespaces/a/secrets/web.v2": secret("deployed"),
        "/api/v1/namespaces/a/secrets/web.v3": secret("failed"),
        "/api/v1/namespaces/a/secrets/broken.v1": (200, {"data": {"release": "bm9uc2Vuc2U="}}),
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions": EMPTY,
        "/api/v1/persistentvolumes": (200, VOLUMES),
        "/apis/storage.k8s.io/v1/storageclasses": (
            200,
            {"kind": "StorageClassList", "apiVersion": "storage.k8s.io/v1", "items": []},
        ),
        "/apis/apps/v1/deployments": (200, PODS_WITH_VOLUMES),
        "/apis/apps/v1/statefulsets": EMPTY,
        "/apis/apps/v1/daemonsets": EMPTY,
        "/api/v1/replicationcontrollers": EMPTY,
        "/apis/autoscaling/v2/horizontalpodautoscalers": (200, AUTOSCALERS),
        "/api/v1/namespaces/kube-system/configmaps": (200, CONFIGS),
        "/apis/apiregistration.k8s.io/v1/apiservices": (200, {"items": []}),
        "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations": (
            200,
            {"items": []},
        ),
        "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations": (200, {"items": []}),
        "127.0.0.1/metrics": (200, none.encode()),
        "127.0.0.2/metrics": (200, METRICS.encode()),
    }


async def run_scan(
    directory: Path,
    routes_: dict[str, Any],
    *,
    announced: bool = False,
    target: str = "1.25",
) -> tuple[Report, FakeApi]:
    async with fake_api(directory, routes_) as (api, kubeconfig):
        client = KubeClient(kubeconfig, "", 5.0)
        collector = Collector(ManifestChecker(default_release_data(), target), now=NOW)
        servers = [(f"cp-{n}", f"https://127.0.0.{n}:{api.port}") for n in (1, 2)]
        if announced:
            routes_["/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"] = (
                200,
                {
                    "items": [
                        {
                            "endpoints": [{"addresses": ["127.0.0.2", "127.0.0.1"]}],
                            "ports": [{"name": "https", "port": api.port}],
                        }
                    ]
                },
            )
        source = LiveScan(client, collector.verdicts, servers=None if announced else servers)
        report = await scan(source, collector)
        await client.aclose()
        return report, api


async def test_scan_reports_findings_and_unreadable_sources(tmp_path: Path) -> None:
    report, _ = await run_scan(tmp_path, routes())
    found = {(f.path, f.line): (f.code, f.grade) for f in report.findings}
    assert found == {
        ("live/a/CronJob/likely", 0): ("api-removed", "likely"),
        ("live/a/CronJob/both", 0): ("api-removed", "likely"),
        ("helm/a/web", 7): ("api-removed", "proven"),
        ("requests/cronjobs.v1beta1.batch", 0): ("api-removed", "likely"),
        ("live/PodSecurityPolicy", 0): ("kind-dropped", "proven"),
        ("live/PersistentVolume/old", 0): ("volume-removed", "proven"),
        ("live/a/Deployment/site", 0): ("volume-removed", "proven"),
        ("live/a/HorizontalPodAutoscaler/Deployment", 0): ("reference-removed", "stale"),
        ("live/kube-system/ConfigMap/kube-proxy", 0): ("gate-removed", "proven"),
    }
    assert {n.path for n in report.not_read} == {"live/secrets", "live/namespaces", "helm/a/broken"}
    assert report.exit_code == 2
    both = next(f for f in report.findings if f.name == "both")
    assert both.owner == "shop"
    assert both.evidence[-1] == "managed by Argo CD application shop"
    assert "3 live objects, 2 API servers" in report.scope
    assert "2 Helm releases" in report.scope
    assert any("podsecuritypolicies.policy" in n for n in report.notes)
    assert "hunter2" not in msgspec.json.encode(report).decode()


async def test_obsolete_kubeadm_kubelet_config_maps_are_ignored(tmp_path: Path) -> None:
    """A cluster that started at 1.15 has ten of these ConfigMaps."""
    text = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nfeatureGates: "
    maps = [
        {
            "metadata": {"name": name, "namespace": "kube-system"},
            "data": {"kubelet": f"{text}{{CSIMigration: true}}\n"},
        }
        for name in ("kubelet-config", "kubelet-config-1.15", "kubelet-config-1.23")
    ]
    path = "/api/v1/namespaces/kube-system/configmaps"
    report, _ = await run_scan(
        tmp_path, {**routes(), path: (200, {**CONFIGS, "items": maps})}, target="1.27"
    )
    found = [f.path for f in report.findings if f.code == "gate-removed"]
    assert found == ["live/kube-system/ConfigMap/kubelet-config"]


@pytest.mark.parametrize("kind", ["ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"])
async def test_admission_policy_that_the_upgrade_breaks_is_a_blocker(
    tmp_path: Path, kind: str
) -> None:
    def policy(name: str, api: str, resource: str, **spec: object) -> dict[str, object]:
        group, version = api.split("/")
        rule = {"apiGroups": [group], "apiVersions": version.split(), "resources": [resource]}
        return {
            "metadata": {"name": name},
            "spec": {"matchConstraints": {"resourceRules": [rule]}, **spec},
        }

    parameters = {"apiVersion": "batch/v1beta1", "kind": "CronJob"}
    items = [
        policy("bypassed", "batch/v1beta1", "cronjobs"),
        policy("parameters", "batch/v1", "cronjobs", paramKind=parameters),
        policy("current", "batch/v1beta1 v1", "cronjobs"),
        policy("no-successor", "policy/v1beta1", "podsecuritypolicies"),
        policy("already-bypassed", "extensions/v1beta1", "ingresses"),
    ]
    name, plural = "admissionregistration.k8s.io", f"{kind.lower()[:-1]}ies"
    served = {"items": [*REST["items"], group(name, v1=[resource(plural, kind)])]}
    page = {"apiVersion": f"{name}/v1", "kind": f"{kind}List", "items": items}
    added = {"/apis": (200, served), f"/apis/{name}/v1/{plural}": (200, page)}
    report, _ = await run_scan(tmp_path, routes() | added)
    assert {f.name: f.severity for f in report.findings if f.kind == kind} == {
        "bypassed": "blocker",
        "parameters": "blocker",
        "no-successor": "warning",
        "already-bypassed": "info",
    }


async def test_conversion_webhook_shared_by_crds_is_checked_once(tmp_path: Path) -> None:
    calls = {"clientConfig": {"service": {"namespace": "a", "name": "convert"}}}
    crds = [
        {
            "metadata": {"name": f"{name}.example.com"},
            "spec": {
                "names": {"kind": name},
                "versions": [{"name": "v1", "storage": True}],
                "conversion": {"strategy": "Webhook", "webhook": calls},
            },
        }
        for name in ("a", "b", "c")
    ]
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    report, api = await run_scan(tmp_path, {**routes(), path: (200, {"items": crds})})
    assert [f.code for f in report.findings].count("crd-conversion-unavailable") == 3
    assert api.paths().count("/api/v1/namespaces/a/services/convert") == 1


async def test_scan_does_not_trigger_deprecated_api_metrics(tmp_path: Path) -> None:
    _, api = await run_scan(tmp_path, routes())
    assert all(a.headers["user-agent"].startswith("pawl/") for a in api.requests)
    assert [p for p in api.paths() if "beta" in p] == []
    assert [p for p in api.paths() if p.endswith(("/events", "/podsecuritypolicies"))] == []
    lists = [a for a in api.requests if a.path in ("/api/v1/secrets", "/api/v1/configmaps")]
    assert all(METADATA in a.headers["accept"] for a in lists)
    assert all("limit" in a.query for a in lists)
    jobs = [
        a.query
        for a in api.requests
        if a.path.endswith("/cronjobs") and METADATA in a.headers["accept"]
    ]
    assert [q.get("continue", "") for q in jobs] == ["", "two", "two-again", "three"]
    assert api.paths().count("/api/v1/namespaces/a/secrets/web.v1") == 0


async def test_each_api_server_is_queried_at_its_advertised_address(tmp_path: Path) -> None:
    report, api = await run_scan(tmp_path, routes(), announced=True)
    metrics = {a.address for a in api.requests if a.path == "/metrics"}
    assert metrics == {"127.0.0.1", "127.0.0.2"}
    assert any("on 127.0.0.2" in e for f in report.findings for e in f.evidence)


DEEP = b'{"items":[{"metadata":{"managedFields":[{"fieldsV1":' + b'{"f:a":' * 100_000


def always_expired() -> Callable[[RecordedRequest], Answer]:
    """Return a handler whose continue tokens always expire, including the replacement tokens."""
    token = {"metadata": {"continue": "another"}}
    responses = itertools.chain(
        [(200, {"items": [], **token})], [(410, {"code": 410, **token})] * 99
    )
    return lambda _: next(responses, EMPTY)


@pytest.mark.parametrize(
    ("path", "answer", "where"),
    [
        ("/apis/batch/v1/cronjobs", always_expired(), "live/cronjobs.batch"),
        ("127.0.0.1/metrics", FORBIDDEN, "requests/cp-1"),
        ("/apis/batch/v1/cronjobs", FORBIDDEN, "live/cronjobs.batch"),
        ("/apis/batch/v1/cronjobs", (200, None), "live/cronjobs.batch"),
        ("/apis/batch/v1/cronjobs", (200, DEEP), "live/cronjobs.batch"),
        ("/apis/batch/v1/cronjobs", (403, DEEP), "live/cronjobs.batch"),
        ("/api/v1/persistentvolumes", (200, DEEP), "live/persistentvolumes"),
        ("/apis", (200, DEEP), "live"),
        ("/api/v1/configmaps", FORBIDDEN, "helm/configmaps"),
        ("/apis", FORBIDDEN, "live"),
        ("/apis/apiregistration.k8s.io/v1/apiservices", FORBIDDEN,
         "live/apiservices.apiregistration.k8s.io"),
    ],
)  # fmt: skip
async def test_failing_source_is_reported_without_affecting_the_others(
    tmp_path: Path, path: str, answer: Answer | Callable[[RecordedRequest], Answer], where: str
) -> None:
    report, _ = await run_scan(tmp_path, {**routes(), path: answer})
    assert where in {n.path for n in report.not_read}
    assert any(f.path == "helm/a/web" for f in report.findings)


async def test_legacy_discovery_is_supported(tmp_path: Path) -> None:
    plain = {
        "/api": (200, {"kind": "APIVersions", "versions": ["v1"]}),
        "/api/v1": (
            200,
            {"resources": [{"name": "configmaps", "kind": "ConfigMap", "verbs": ["list"]},
                           {"name": "pods/log", "kind": "Pod", "verbs": ["get"]}]},
        ),
        "/apis": (
            200,
            {
                "kind": "APIGroupList",
                "groups": [
                    {
                        "name": "batch",
                        "versions": [{"version": "v1beta1"}, {"version": "v1"}],
                        "preferredVersion": {"version": "v1"},
                    },
                    {"name": "broken.example.com", "versions": [{"version": "v1"}]},
                ],
            },
        ),
        **{
            f"/apis/batch/{v}": (
                200,
                {"resources": [{"name": "cronjobs", "kind": "CronJob", "verbs": ["list"]}]},
            )
            for v in ("v1", "v1beta1")
        },
        "/apis/broken.example.com/v1": (503, {"message": "no backend"}),
    }  # fmt: skip
    report, api = await run_scan(tmp_path, {**routes(), **plain})
    assert {f.name for f in report.findings if f.kind == "CronJob" and f.name} == {"likely", "both"}
    assert "live/broken.example.com/v1" in {n.path for n in report.not_read}
    assert "/apis/batch/v1beta1/cronjobs" not in api.paths()


async def test_unsupported_kubeadm_config_version_must_be_migrated_first(
    tmp_path: Path,
) -> None:
    """The target's `kubeadm upgrade` reads this configuration in the middle of a run."""
    text = "apiVersion: kubeadm.k8s.io/v1beta3\nkind: ClusterConfiguration\n"
    config_map = {
        "metadata": {"name": "kubeadm-config", "namespace": "kube-system"},
        "data": {"ClusterConfiguration": text},
    }
    cluster = {
        **routes(),
        "/version": (200, {"gitVersion": "v1.36.0"}),
        "/api/v1/namespaces/kube-system/configmaps": (200, {**CONFIGS, "items": [config_map]}),
    }
    report, _ = await run_scan(tmp_path, cluster, target="1.37")
    (finding,) = [f for f in plan_findings(report.findings) if "kubeadm-config" in f.where]
    assert (finding.code, finding.is_blocking, finding.minor) == ("PAWL-S008", True, "1.37")
    assert "with a kubeadm older than 1.37" in finding.remedy
    assert "jsonpath='{.data.ClusterConfiguration}'" in finding.remedy
    assert "kubeadm config migrate --old-config" in finding.remedy


async def test_clean_cluster_has_no_findings(tmp_path: Path) -> None:
    clean = {
        **routes(),
        "/apis/batch/v1/cronjobs": (
            200,
            {"items": [job("a", managed("batch/v1")), job("b")], "metadata": {}},
        ),
        "/api/v1/secrets": EMPTY,
        "/apis/autoscaling/v2/horizontalpodautoscalers": (200, {**AUTOSCALERS, "items": []}),
        "/api/v1/namespaces/kube-system/configmaps": (200, {**CONFIGS, "items": []}),
        "/api/v1/persistentvolumes": (200, {**VOLUMES, "items": VOLUMES["items"][:1]}),
        "/apis/apps/v1/deployments": EMPTY,
        "/api/v1/namespaces": (200, {"items": [{"metadata": {"name": "a"}}], "metadata": {}}),
        "127.0.0.2/metrics": (200, b"# HELP apiserver_storage_objects x\n"),
    }
    report, _ = await run_scan(tmp_path, clean)
    assert (report.findings, report.not_read, report.exit_code) == ((), (), 0)


# Helm release storage


def revision(number: int, status: str, release_: str = "web") -> Revision:
    return Revision(
        storage="Secret",
        namespace="a",
        object=f"{release_}.v{number}",
        release=release_,
        number=number,
        status=status,
    )


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (["deployed"], [1]),
        (["superseded", "deployed"], [2]),
        (["deployed", "failed"], [1, 2]),
        (["superseded", "deployed", "failed", "pending-upgrade"], [2, 4]),
        (["failed"], [1]),
        (["superseded", "uninstalled"], []),
    ],
)
def test_revisions_that_a_helm_upgrade_uses_are_selected(
    states: list[str], expected: list[int]
) -> None:
    found = [revision(n, s) for n, s in enumerate(states, 1)]
    assert [r.number for r in in_use(list(reversed(found)))] == expected


@pytest.mark.parametrize(
    "payload",
    [
        "",
        "%%%",
        base64.b64encode(b"not base64 \xff").decode(),
        base64.b64encode(base64.b64encode(gzip.compress(b"{}")[:-9])).decode(),
        base64.b64encode(base64.b64encode(gzip.compress(b'{"manifest": 3}'))).decode(),
        base64.b64encode(base64.b64encode(gzip.compress(bytes(MAX_RELEASE_BYTES + 1)))).decode(),
        base64.b64encode(base64.b64encode(b'{"config":' + b"[" * 20_000)).decode(),
    ],
    ids=["empty", "no base64", "not packed", "cut off", "no manifest", "too large", "too deep"],
)
def test_invalid_release_payload_is_rejected(payload: str) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        unpack(payload, encoded=True)


def test_unreadable_release_names_another_way_to_check_it() -> None:
    class Client:
        async def get(self, path: str, schema: type) -> object:
            return msgspec.convert({"data": {"release": "%%%"}}, schema)

    revision = Revision(
        storage="Secret", namespace="shop", object="o", release="web", number=1, status="deployed"
    )
    with pytest.raises(PawlError, match="`helm get manifest -n shop web` with `pawl lint`"):
        asyncio.run(fetch(Client(), revision))


def test_release_in_a_config_map_is_encoded_once() -> None:
    assert unpack(release().decode(), encoded=False).manifest == MANIFEST


async def test_only_a_scan_continues_a_list_whose_snapshot_has_expired(tmp_path: Path) -> None:
    async with fake_api(tmp_path, {"/api/v1/pods": always_expired()}) as (api, kubeconfig):
        client = KubeClient(kubeconfig, "", 10.0)
        with pytest.raises(KubeRefused):
            await client.list_all("/api/v1/pods", object)
        await client.aclose()
    assert len(api.requests) == 2
