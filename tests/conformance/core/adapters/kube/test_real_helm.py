"""Upgrades and rolls back a release with the oldest supported Helm and a real kube-apiserver."""

import json
import os
import shlex
import subprocess
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.session.complete import Session
from pawl.app.wiring import open_session
from pawl.core.adapters.charts.cluster import CRDS
from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.helm import history
from pawl.core.formats.chart_diffs import CREATED, DELETED, fields_of
from pawl.core.kubeconfig.files import extract_context
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.charts import ChartPreview, PlannedChart
from pawl.core.model.facts.workloads import HelmRelease
from pawl.core.model.settings.add_ons import with_version
from pawl.core.model.settings.machines import HostConfig
from pawl.core.rules.add_ons import unfinished_remedy
from support.binaries import binaries
from support.helm_charts import crd, write_files
from support.kube_apiserver import Api, api_server
from support.third_party import conda_package
from support.versions import OLD

pytestmark = [pytest.mark.anyio, pytest.mark.conda]
SETTINGS = """
apiVersion: v1
kind: ConfigMap
metadata: {name: demo}
data: {{ toJson .Values }}
"""
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: demo}
spec:
  selector: {matchLabels: {app: demo}}
  template: {metadata: {labels: {app: demo}}, spec: {containers: [{name: demo, image: demo}]}}
"""
"""The Deployment never gets a pod, so `helm upgrade --wait` runs until it is killed."""
CLAIM = """
{{- if .Values.persistence }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
{{- end }}
"""


@dataclass
class Release:
    """The release "demo" in its own namespace. Chart 4.N.0 has the application version 1.N.0."""

    session: Session
    api: Api
    charts: Path
    url: str

    def __post_init__(self) -> None:
        self.port, self.client = self.session.add_ons, self.session.kube_client
        (self.config,) = self.session.config.add_ons
        self.namespace = self.config.release.partition("/")[0]

    def helm(self, *words: str) -> None:
        options = (f"--kubeconfig={self.api.kubeconfig}", f"--namespace={self.namespace}")
        subprocess.run(["helm", *options, *words], cwd=self.charts, check=True)

    def publish(self, *versions: dict[str, Any]) -> None:
        """Publish a chart for each set of files, and install the first with one custom value."""
        for minor, files in enumerate(versions):
            chart = {"apiVersion": "v2", "name": "demo", "kubeVersion": ">= 1.21.0-0"}
            chart |= {"version": f"4.{minor}.0", "appVersion": f"v1.{minor}.0"}
            values = dict.fromkeys(("custom", "default"), "new" if minor else "old")
            common = {"Chart.yaml": chart, "values.yaml": values, "templates/demo.yaml": SETTINGS}
            write_files(self.charts / str(minor), common | files)
        self.helm("package", *map(str, range(len(versions))))
        self.helm("repo", "index", ".")
        self.helm("repo", "add", "vendor", self.url)
        self.install()

    def install(self, *options: str) -> None:
        options += ("--version=4.0.0", "--set=custom=mine", "--create-namespace")
        self.helm("install", "demo", self.config.chart, *options)

    async def get(self, path: str) -> dict[str, Any]:
        prefix = "" if path.startswith("/") else f"/api/v1/namespaces/{self.namespace}/"
        return await self.client.get(prefix + path, dict[str, Any])

    async def read(self) -> HelmRelease:
        found = await self.port.read(self.config.workload)
        assert found
        assert found.helm
        return found.helm

    async def observe(self) -> tuple[str, ...]:
        helm, settings = await self.read(), await self.get("configmaps/demo")
        return helm.version, helm.status, *settings["data"].values()

    async def preview(self, *versions: str, kubernetes: str = OLD) -> list[ChartPreview]:
        charts = [PlannedChart(version=version, kubernetes=kubernetes) for version in versions]
        return await self.port.preview(self.config, charts)

    async def kill_upgrade(self) -> None:
        argv = [*with_version(self.config.command, "4.1.0"), f"--kubeconfig={self.api.kubeconfig}"]
        async with await anyio.open_process([*argv, "--wait", "--debug"]) as process:
            assert process.stderr
            log = b""
            while b"beginning wait" not in log:  # Helm has then applied all objects.
                log += await process.stderr.receive()
            process.kill()
        assert await self.observe() == ("1.0.0", "pending-upgrade", "mine", "new")


BEFORE, AFTER = ("1.0.0", "deployed", "mine", "old"), ("1.1.0", "deployed", "mine", "new")


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("api")) as server:
        yield server


@pytest.fixture(scope="module")
def helm_paths() -> dict[int, str]:
    """Return the directory of Helm by major version. A download cannot start in an event loop."""
    versions = {3: "3.14.4", 4: "4.2.0"}
    return {n: str(conda_package("kubernetes-helm", v) / "bin") for n, v in versions.items()}


@pytest.fixture
async def release(
    api: Api, helm_paths: dict[int, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Release]:
    monkeypatch.setenv("PATH", helm_paths[3], os.pathsep)
    for name in ("HELM_CONFIG_HOME", "HELM_CACHE_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"):
        monkeypatch.setenv(name, str(tmp_path / "helm"))
    write_atomic(tmp_path / "kubeconfig", extract_context([api.kubeconfig]))
    settings = {
        "cluster": "staging",
        "api": {"endpoint": api.url, "kubeconfig": "kubeconfig"},
        "add_ons": [{"release": f"{tmp_path.name.replace('_', '-')}/demo", "chart": "vendor/demo"}],
    }
    write_files(tmp_path, {"pawl.yaml": settings})
    charts = tmp_path / "charts"
    handler = partial(SimpleHTTPRequestHandler, directory=str(charts))
    with HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        async with open_session(tmp_path / "pawl.yaml") as session:
            yield Release(session, api, charts, f"http://127.0.0.1:{server.server_port}")
        server.shutdown()


async def test_release_keeps_its_values_through_upgrade_rollback_and_a_killed_helm(
    release: Release,
) -> None:
    port, config = release.port, release.config
    release.publish({}, {"templates/app.yaml": DEPLOYMENT})
    assert await port.charts(config, "1.0.0") == [("1.0.0", "4.0.0"), ("1.1.0", "4.1.0")]
    assert (await port.chart_metadata(config, "4.1.0"))["kubeVersion"] == ">= 1.21.0-0"
    await port.install(config, "4.1.0", dry_run=True)
    assert await release.observe() == BEFORE
    await port.install(config, "4.1.0")
    assert await release.observe() == AFTER
    await port.install(config, "4.0.0")
    assert await release.observe() == BEFORE

    await release.kill_upgrade()
    with pytest.raises(StepFailed, match="in progress"):
        await port.install(config, "4.1.0")
    await port.unlock(config)
    await port.install(config, "4.1.0")
    assert await release.observe() == AFTER


@pytest.mark.parametrize(
    "added",
    [
        {},
        {"templates/claim.yaml": CLAIM.replace(".Values.persistence", "true") % "data"},
        {"templates/crd.yaml": crd("Lock", "v2 v1")},
    ],
)
async def test_remedy_ends_a_pending_upgrade_and_keeps_its_data(
    release: Release, added: dict[str, Any]
) -> None:
    old = {"templates/app.yaml": DEPLOYMENT}
    old |= {"templates/crd.yaml": crd("Lock")} if "templates/crd.yaml" in added else {}
    release.publish(old, old | added)
    await release.kill_upgrade()
    claims = f"/api/v1/namespaces/{release.namespace}/persistentvolumeclaims"
    revision = (await release.read()).revision
    remedy = unfinished_remedy(release.config.release, revision, is_pending=True)
    binary, *words = shlex.split(remedy.split("`")[1])
    if binary == "helm":
        release.helm(*words)
    else:
        path, query = (
            f"/api/v1/namespaces/{release.namespace}/secrets",
            {"labelSelector": words[-1]},
        )
        for pending in await release.client.list_all(path, dict[str, Any], query):
            await release.client.done("DELETE", f"{path}/{pending['metadata']['name']}", None)
        await release.port.install(release.config, "4.1.0")
    kept = await release.client.list_all(claims, dict[str, Any])
    expected = [False] if "templates/claim.yaml" in added else []
    assert ["deletionTimestamp" in claim["metadata"] for claim in kept] == expected
    assert await release.observe() == (AFTER if added else BEFORE)


@pytest.fixture
def prod(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("prod")) as server:
        yield server


async def test_helm_changes_only_the_planned_cluster(
    prod: Api, release: Release, tmp_path: Path
) -> None:
    release.publish({}, {})
    release.install(f"--kubeconfig={prod.kubeconfig}")
    write_atomic(tmp_path / "kubeconfig", extract_context([prod.kubeconfig]))
    await release.port.install(release.config, "4.1.0")
    assert await release.observe() == AFTER
    async with aclosing(KubeClient(prod.kubeconfig, "", 60.0)) as client:
        assert len(await history(client, release.config.release)) == 1


async def test_helm_uses_an_api_server_while_the_endpoint_is_down(
    release: Release, tmp_path: Path
) -> None:
    release.publish({}, {})
    closed, source = "https://127.0.0.1:9", tmp_path / "kubeconfig"
    write_atomic(source, source.read_bytes().replace(release.api.url.encode(), closed.encode()))
    config = release.session.config
    api = replace(config.api, endpoint=closed, port=release.api.port)
    host = HostConfig(name="cp-1", address="127.0.0.1", roles=("control-plane",))
    async with AsyncExitStack() as stack:
        session = Session(replace(config, api=api, hosts=(host,)), tmp_path / "pawl.yaml", stack)
        await session.add_ons.install(release.config, "4.1.0")
    assert await release.observe() == AFTER


async def test_rollback_keeps_later_values_volume_claims_and_crds(release: Release) -> None:
    old = {"templates/claim.yaml": CLAIM % "old"}
    release.publish(
        old, old | {"templates/new.yaml": CLAIM % "new", "templates/crds/a.yaml": crd("Backup")}
    )
    (preview,) = await release.preview("4.1.0")
    assert (preview.error, preview.crds, preview.templated_crds) == (
        "",
        (),
        ("backups.example.com",),
    )
    await release.port.install(release.config, "4.1.0")
    release.helm("upgrade", "demo", "vendor/demo", "--set=custom=office,persistence=ssd")
    await release.port.install(release.config, "4.0.0")
    assert await release.observe() == ("1.0.0", "deployed", "office", "old", "ssd")
    claims = (f"persistentvolumeclaims/{name}" for name in ("old", "new"))
    for path in (*claims, f"{CRDS}/backups.example.com"):
        assert "deletionTimestamp" not in (await release.get(path))["metadata"]


async def test_upgrade_keeps_a_removed_namespace_and_volume(release: Release) -> None:
    common = {"apiVersion": "v1", "metadata": {"name": "data"}}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": "/data"},
    }
    old = {
        "templates/namespace.yaml": common | {"kind": "Namespace"},
        "templates/volume.yaml": common | {"kind": "PersistentVolume", "spec": spec},
    }
    release.publish(old, {})
    await release.port.install(release.config, "4.1.0")
    for kind in ("namespaces", "persistentvolumes"):
        assert "deletionTimestamp" not in (await release.get(f"/api/v1/{kind}/data"))["metadata"]


async def test_own_crd_needs_no_ownership_annotations(release: Release) -> None:
    files = {"templates/crd.yaml": crd("Route")}
    release.publish(files, files)
    body = {"metadata": {"annotations": None, "labels": None}}
    await release.client.done("PATCH", f"{CRDS}/routes.example.com", body, patch=True)
    assert (await release.preview("4.1.0"))[0].error == ""
    await release.port.install(release.config, "4.1.0")
    assert await release.observe() == AFTER


async def test_tenant_cannot_set_the_version_of_a_release(release: Release) -> None:
    release.publish({})
    annotations = {
        "meta.helm.sh/release-name": "demo",
        "meta.helm.sh/release-namespace": release.namespace,
    }
    labels, containers = {"helm.toolkit.fluxcd.io/name": "x"}, [{"name": "c", "image": "app:1.9.0"}]
    pod = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    body = {
        "metadata": {"name": "app", "annotations": annotations, "labels": labels},
        "spec": {"selector": {"matchLabels": labels}, "template": pod},
    }
    for namespace in ("default", release.namespace):
        await release.client.done("POST", f"/apis/apps/v1/namespaces/{namespace}/deployments", body)
    helm = await release.read()
    assert (helm.version, helm.owner, helm.workloads) == ("1.0.0", "", ())


@pytest.mark.parametrize("major", [3, 4])
async def test_helm_4_release_keeps_the_fields_that_an_operator_changed(
    major: int, release: Release, helm_paths: dict[int, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Tigera operator adds defaults to the IP pools in its chart's Installation."""
    name = f"Operand{major}"
    operand = {"apiVersion": "example.com/v1", "kind": name, "metadata": {"name": "x"}, "a": "1"}
    files = {"crds/a.yaml": crd(name), "templates/operand.yaml": operand}
    monkeypatch.setenv("PATH", helm_paths[4], os.pathsep)
    release.publish(files, files)
    path = f"/apis/example.com/v1/{name.lower()}s/x"
    await release.client.done("PATCH", path, {"a": "2"}, patch=True)

    monkeypatch.setenv("PATH", helm_paths[major], os.pathsep)
    await release.port.install(release.config, "4.1.0")
    assert await release.observe() == AFTER
    assert (await release.get(path))["a"] == "2"


async def test_preview_reports_why_helm_would_fail(release: Release) -> None:
    def fails_if(condition: str, message: str) -> dict[str, Any]:
        template = f'{{{{ if {condition} }}}}{{{{ fail "{message}" }}}}{{{{ end }}}}'
        return {"templates/check.yaml": template}

    def creates(api_version: str, kind: str) -> dict[str, Any]:
        item = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "default"}}
        return {"templates/object.yaml": item}

    release.publish(
        {},
        fails_if('hasKey .Values "custom"', "custom was renamed") | {"values.yaml": {"a": "b"}},
        fails_if('semverCompare ">=1.99-0" .Capabilities.KubeVersion.Version', "too new"),
        fails_if('not (lookup "v1" "ConfigMap" .Release.Namespace "demo")', "no password"),
        creates("example.com/v1", "Absent"),
        creates("v1", "Namespace"),
    )
    renamed, current, lookup, absent = await release.preview("4.1.0", "4.2.0", "4.3.0", "4.4.0")
    assert "custom was renamed" in renamed.error
    assert renamed.removed_values == ("custom",)
    assert (current.error, lookup.error) == ("", "")
    assert absent.missing_apis == {"example.com/v1/Absent"}
    assert "too new" in (await release.preview("4.2.0", kubernetes="1.99.0"))[0].error
    assert "cannot be imported" in (await release.preview("4.5.0"))[0].error
    assert await release.observe() == BEFORE


async def test_crds_are_applied_without_losing_a_version(release: Release) -> None:
    port, config = release.port, release.config
    old = {"crds/a.yaml": crd("Pool", "v1 v1beta1"), "crds/same.yaml": crd("Peer")}
    flow = {"apiVersion": "example.com/v1", "kind": "Flow", "metadata": {"name": "default"}}
    new = old | {
        "crds/a.yaml": crd("Pool", "v2 v1"),
        "crds/b.yaml": crd("Flow"),
        "templates/flow.yaml": flow,
    }
    release.publish(old, new, new | {"crds/a.yaml": crd("Pool", "v1")})
    first, second = await release.preview("4.1.0", "4.2.0")
    assert (first.error, first.missing_apis) == ("", set())
    assert first.crds == ("flows.example.com", "pools.example.com")
    assert (second.crds, second.lost_versions) == ((), {"pools.example.com": ("v2",)})
    with pytest.raises(StepFailed, match="no matches for kind"):
        await port.install(config, "4.1.0")

    definitions = await port.chart_crds(config, "4.1.0")
    for _ in range(2):  # A resumed step repeats it.
        await port.apply_crds(config, [definitions[name] for name in first.crds])
    for _ in range(600):
        if await port.is_established("flows.example.com"):
            break
        await anyio.sleep(0.1)
    await port.install(config, "4.1.0")
    assert await release.observe() == AFTER
    with pytest.raises(StepFailed, match="stored version v2"):
        await port.apply_crds(config, [crd("Pool", "v1")])
    pools = await release.get(f"{CRDS}/pools.example.com")
    assert [version["name"] for version in pools["spec"]["versions"]] == ["v2", "v1", "v1beta1"]


async def test_preview_names_the_fields_that_a_crd_would_delete(release: Release) -> None:
    def files(fields: str, renamed: str) -> dict[str, Any]:
        return {
            "crds/a.yaml": crd("Bundled", fields=fields),
            "crds/b.yaml": crd("Renamed", fields=renamed),
            "templates/c.yaml": crd("Templated", fields=fields),
        }

    release.publish(files("a b", "a b"), files("a", "a c"))
    for kind in ("Bundled", "Renamed", "Templated"):
        item = {"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "x"}, "b": "1"}
        with anyio.fail_after(300):
            path = f"/apis/example.com/v1/{kind.lower()}s"
            while not await release.client.done("POST", path, item, 404):
                await anyio.sleep(0.1)
    (preview,) = await release.preview("4.1.0")
    lost = "b from 1 object (x)"
    assert preview.crds == ()
    assert preview.skipped_crds == {"bundleds.example.com": f"the chart's copy would delete {lost}"}
    assert preview.pruned == {"renameds.example.com": lost, "templateds.example.com": lost}
    with pytest.raises(StepFailed, match="would delete b from"):
        await release.port.install(release.config, "4.1.0")
    assert await release.observe() == BEFORE


async def test_preview_predicts_which_downgrade_the_api_server_rejects(release: Release) -> None:
    versions = ("v1", "v1 v2", "v2 v1", "v2 v1")
    release.publish(*({"templates/crd.yaml": crd("Order", each)} for each in versions))
    previews = await release.preview("4.1.0", "4.2.0", "4.3.0")
    assert [p.new_stored_versions for p in previews] == [{}, {"orders.example.com": ("v2",)}, {}]
    for version in ("4.1.0", "4.0.0", "4.1.0", "4.2.0", "4.3.0", "4.2.0"):
        await release.port.install(release.config, version)
    with pytest.raises(StepFailed, match="stored version v2"):
        await release.port.install(release.config, "4.0.0")


async def test_crds_come_from_calicos_separate_chart(release: Release) -> None:
    def publish(name: str, version: str, files: dict[str, Any]) -> None:
        chart = {"apiVersion": "v2", "name": name, "version": version, "appVersion": version}
        write_files(release.charts / version / name, files | {"Chart.yaml": chart})
        release.helm("package", f"{version}/{name}")
        release.helm("repo", "index", ".")
        release.helm("repo", "add", "--force-update", "vendor", release.url)

    port, config = release.port, replace(release.config, chart="vendor/tigera-operator")
    mesh = {"apiVersion": "example.com/v1", "kind": "Mesh", "metadata": {"name": "default"}}
    planned = [PlannedChart(version="v3.32.1", kubernetes=OLD)]
    publish("tigera-operator", "v3.31.7", {"templates/demo.yaml": SETTINGS})
    release.helm("install", "demo", config.chart, "--create-namespace")
    publish("tigera-operator", "v3.32.1", {"templates/mesh.yaml": mesh})
    (preview,) = await port.preview(config, planned)
    assert "vendor/crd.projectcalico.org.v1, which the repository must also have" in preview.error

    publish("crd.projectcalico.org.v1", "v3.32.1", {"templates/crd.yaml": crd("Mesh")})
    (preview,) = await port.preview(config, planned)
    assert (preview.error, preview.missing_apis) == ("", set())
    assert preview.crds == ("meshs.example.com",)
    await port.apply_crds(config, [*(await port.chart_crds(config, "v3.32.1")).values()])
    for _ in range(600):
        if await port.is_established("meshs.example.com"):
            break
        await anyio.sleep(0.1)
    await port.install(config, "v3.32.1")
    assert (await release.read()).version == "3.32.1"


def application(custom_kind: str, *, is_new: bool) -> dict[str, Any]:
    """Return the files of a chart whose new version adds, changes and removes many fields."""

    def pick(old: Any, new: Any) -> Any:
        return new if is_new else old

    def item(api_version: str, kind: str, name: str, **fields: Any) -> dict[str, Any]:
        metadata = {"name": name, "labels": {"chart": pick("old", "new"), "team": "a"}}
        return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}

    source = pick({"value": "1"}, {"valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}})
    container = {
        "name": "app",
        "image": pick("app:1", "app:2"),
        "args": ["--fast", pick("--old", "--new")],
        "env": [{"name": "A", **source}, {"name": pick("B", "C"), "value": "1"}],
        "ports": [{"containerPort": 80}, {"containerPort": pick(81, 82)}],
        "resources": {"limits": {"cpu": "1000m", "memory": "1024Mi"}},
        "readinessProbe": pick({"tcpSocket": {"port": 80}}, {"httpGet": {"port": 80}}),
    }
    pod = {
        "containers": [container],
        "hostNetwork": False,
        "nodeSelector": None,
        "tolerations": [{"key": "gpu", "operator": "Exists"}],
        "volumes": [{"name": "data", **pick({"emptyDir": {}}, {"hostPath": {"path": "/data"}})}],
    }
    labels = {"app": "demo"}
    spec = {
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    objects = [
        item("apps/v1", "Deployment", "demo", spec=spec),
        item("v1", "Service", "demo", spec={"ports": [{"name": "web", "port": pick(80, 8080)}]}),
        item("v1", "Secret", "demo", stringData={"same": "hunter2", "other": pick("s3cr3t", "x")}),
        item("v1", "ServiceAccount", pick("removed", "added")),
        item("example.com/v1", custom_kind, "demo", a="1", b=pick("1", "2")),
    ]
    files = {f"templates/{each['kind']}.yaml": each for each in objects}
    return files | {"crds/a.yaml": crd(custom_kind, fields="a b")}


POD = "/spec/template/spec"
KEPT_EDITS = {
    f"{POD}/containers/0/env/0": {"name": "PROXY", "value": "proxy"},
    f"{POD}/containers/0/ports/1": {"containerPort": 9090},
    f"{POD}/containers/0/resources/requests": {"cpu": "1m"},
    f"{POD}/containers/1": {"name": "sidecar", "image": "sidecar"},
    f"{POD}/priorityClassName": "high",
}
REVERTED_EDITS = {
    "/metadata/labels/team": "b",
    f"{POD}/containers/0/args/0": "--debug",
    f"{POD}/containers/0/resources/limits/memory": "2Gi",
    f"{POD}/nodeSelector": {"disk": "ssd"},
    f"{POD}/tolerations/0": {"operator": "Exists"},
}


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return binaries("kubectl", OLD, tmp_path_factory.mktemp("bin")) / "kubectl"


async def edit_with_kubectl(kubectl: Path, release: Release, edits: dict[str, Any]) -> None:
    patch = json.dumps([{"op": "add", "path": path, "value": v} for path, v in edits.items()])
    options = (f"--kubeconfig={release.api.kubeconfig}", f"--namespace={release.namespace}")
    await anyio.run_process(
        [kubectl, *options, "patch", "deploy/demo", "--type=json", f"-p={patch}"]
    )


@pytest.mark.parametrize("major", [3, 4])
async def test_preview_predicts_each_change_that_helm_makes(
    major: int,
    kubectl: Path,
    release: Release,
    helm_paths: dict[int, str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", helm_paths[major], os.pathsep)
    kind = f"Tunable{major}"
    release.publish(application(kind, is_new=False), application(kind, is_new=True))
    await edit_with_kubectl(kubectl, release, KEPT_EDITS)
    assert await release.port.reverted_edits(release.config, "4.1.0") == []
    await edit_with_kubectl(kubectl, release, REVERTED_EDITS)
    scale = f"/apis/apps/v1/namespaces/{release.namespace}/deployments/demo/scale"
    await release.client.done("PATCH", scale, {"spec": {"replicas": 5}}, patch=True)
    operand = f"/apis/example.com/v1/{kind.lower()}s/demo"
    await release.client.done("PATCH", operand, {"a": "5", "b": "5"}, patch=True)

    upgrade, rollback = await release.preview("4.1.0", "4.0.0")
    assert (upgrade.error, rollback.error, rollback.reverted_edits) == ("", "", ())
    edits = {(e.subject, e.is_manual): len(fields_of(e.diff)) for e in upgrade.reverted_edits}
    assert edits == {
        ("Deployment/demo", True): len(REVERTED_EDITS),
        ("Deployment/demo", False): 1,
        (f"{kind}/demo", False): 1,
    }
    assert upgrade.diffs["ServiceAccount/removed"] == (DELETED,)
    assert fields_of(upgrade.diffs["Secret/demo"])[:2] == ["data.other", "metadata.labels.chart"]
    assert "s3cr3t" not in str(upgrade)
    for preview in (upgrade, rollback):
        actual = await release.port.install(release.config, preview.chart.version)
        assert actual.keys() == preview.diffs.keys() - {release.config.workload}
        for subject, diff in actual.items():
            length = 1 if diff[0] == CREATED else len(diff)
            assert diff[:length] == preview.diffs[subject][:length]


async def test_preview_reports_an_object_that_the_api_server_rejects(release: Release) -> None:
    renamed = DEPLOYMENT.replace("{app: demo}", "{app: other}")
    release.publish(*({"templates/app.yaml": text} for text in (DEPLOYMENT, DEPLOYMENT, renamed)))
    first, second = await release.preview("4.1.0", "4.2.0")
    assert first.error == ""
    assert f"rejects {release.namespace}/Deployment/demo" in second.error
    assert "immutable" in second.error
