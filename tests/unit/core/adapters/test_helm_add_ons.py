"""Helm releases as add-ons, with a fake API server and a script in the place of Helm."""

import json
import os
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.adapters.add_ons import LiveAddOns
from pawl.core.adapters.kube import KubeClient
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.workloads import HelmRelease
from pawl.core.model.settings.add_ons import AddOnConfig
from support.fake_api_server import FakeApi, fake_api

pytestmark = pytest.mark.anyio
CILIUM = AddOnConfig(release="net/cilium", chart="cilium/cilium")
BY_HELM = {"meta.helm.sh/release-name": "cilium", "meta.helm.sh/release-namespace": "net"}
INSTANCE = {"app.kubernetes.io/instance": "cilium"}
MANIFEST = "---\nkind: DaemonSet\nmetadata: {name: agent}\n"
SECRETS = "/api/v1/namespaces/net/secrets"


@dataclass
class Cluster:
    api: FakeApi
    port: LiveAddOns
    helm: Path

    def serve(self, path: str, *items: Any) -> None:
        self.api.routes[path] = (200, {"metadata": {}, "items": items})

    def store(self, *revisions: str, values: object = None) -> None:
        """Store revisions such as "1.18.3 deployed", oldest first."""
        items = []
        for number, (version, status) in enumerate(map(str.split, revisions), 1):
            labels = {"owner": "helm", "name": "cilium", "version": str(number), "status": status}
            items.append({"metadata": {"namespace": "net", "name": f"v{number}", "labels": labels}})
            release = {"chart": {"metadata": {"name": "cilium", "appVersion": version}}}
            data = b64encode(
                b64encode(json.dumps({**release, "config": values, "manifest": MANIFEST}).encode())
            )
            self.api.routes[f"{SECRETS}/v{number}"] = (200, {"data": {"release": data.decode()}})
        self.serve(SECRETS, *items)

    async def read(self, **metadata: Any) -> tuple[HelmRelease, str]:
        """Return the release and its rollout status, given a DaemonSet that runs 1.18.3."""
        containers = [{"name": "agent", "image": "example.org/cilium/cilium:v1.18.3"}]
        daemonset = {
            "metadata": {"namespace": "net", "name": "agent", **metadata},
            "spec": {"template": {"spec": {"containers": containers}}},
        }
        self.serve("/apis/apps/v1/daemonsets", daemonset)
        self.api.routes["/apis/apps/v1/namespaces/net/daemonsets/agent"] = (200, daemonset)
        found = await self.port.read(CILIUM.workload)
        assert found is not None
        assert found.helm is not None
        return found.helm, found.rolling

    def script(self, text: str) -> None:
        self.helm.write_text(f"#!/bin/sh\necho WARNING >&2\n{text}\n")
        self.helm.chmod(0o700)


@pytest.fixture
async def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    async with (
        fake_api(tmp_path, {}) as (api, kubeconfig),
        aclosing(KubeClient(kubeconfig, "", 30.0)) as client,
    ):
        port = LiveAddOns(
            client,
            directory=tmp_path,
            kubeconfig=kubeconfig,
            log=tmp_path / "log",
            configured=[CILIUM],
        )
        cluster = Cluster(api, port, tmp_path / "helm")
        cluster.serve("/api/v1/namespaces/net/configmaps")
        cluster.serve("/apis/apps/v1/deployments")
        cluster.serve("/apis/apps/v1/statefulsets")
        yield cluster


@pytest.mark.parametrize(
    ("metadata", "owner"),
    [
        ({"annotations": BY_HELM, "labels": {"helm.toolkit.fluxcd.io/name": "x"}}, "Flux"),
        ({"annotations": {"argocd.argoproj.io/tracking-id": "cilium:apps/x"}}, "Argo CD"),
        ({"labels": INSTANCE, "managedFields": [{"manager": "argocd-controller"}]}, "Argo CD"),
    ],
)
async def test_gitops_release_has_the_version_of_its_workloads(
    cluster: Cluster, metadata: dict[str, Any], owner: str
) -> None:
    cluster.store("1.16.0 deployed")  # from the cluster's bootstrap
    release, rolling = await cluster.read(**metadata)
    assert (release.owner, release.version, rolling) == (owner, "1.18.3", "")


@pytest.mark.parametrize("status", ["failed", "pending-upgrade"])
async def test_release_has_the_version_of_its_deployed_revision(
    cluster: Cluster, status: str
) -> None:
    cluster.store("1.17.0 superseded", "1.18.3 deployed", f"1.19.4 {status}")
    release, _ = await cluster.read(annotations=BY_HELM, labels=INSTANCE)
    assert (release.version, release.revision, release.attempted) == ("1.18.3", 2, "1.19.4")
    assert (release.owner, release.status, release.pins_image) == ("", status, False)


async def test_release_is_not_rolled_out_while_it_runs_the_old_image(cluster: Cluster) -> None:
    cluster.store("1.19.4 deployed")
    _, rolling = await cluster.read(annotations=BY_HELM)
    assert rolling == "net/DaemonSet/agent: it runs 1.18.3 instead of 1.19.4"


async def test_workload_in_another_namespace_does_not_affect_a_release(cluster: Cluster) -> None:
    cluster.store("1.19.4 deployed")
    release, rolling = await cluster.read(
        namespace="tenant",
        annotations=BY_HELM,
        labels={"helm.toolkit.fluxcd.io/name": "x"},
        ownerReferences=[{"kind": "Installation", "name": "default", "controller": True}],
    )
    assert (release.version, release.owner, rolling) == ("1.19.4", "", "")


async def test_pinned_image_tag_is_detected(cluster: Cluster) -> None:
    cluster.store("1.18.3 deployed", values={"operator": {"image": {"tag": "v1.18.3"}}})
    assert (await cluster.read(annotations=BY_HELM))[0].pins_image


async def test_only_stable_versions_of_the_named_chart_are_listed(cluster: Cluster) -> None:
    versions = ("1.20.0-rc.1", "v1.19.4", "--set=x", "1.17.0")
    rows = [{"name": CILIUM.chart, "version": v, "app_version": v} for v in versions]
    rows.append({"name": "cilium/cilium-extra", "version": "2.0.0", "app_version": "2.0.0"})
    cluster.script(f"echo '{json.dumps(rows)}'")
    assert await cluster.port.charts(CILIUM, "1.18.3") == [("1.19.4", "v1.19.4")]
    cluster.script("echo []")
    with pytest.raises(StepFailed, match="helm repo add"):
        await cluster.port.charts(CILIUM, "1.18.3")


async def test_registry_is_queried_back_to_the_running_version(cluster: Cluster) -> None:
    cluster.script(
        'case $4 in *"<4.19.4") v=18.3;; *) v=19.4;; esac\n'
        "echo appVersion: v1.$v; echo version: 4.$v"
    )
    charts = await cluster.port.charts(replace(CILIUM, chart="oci://example.org/cilium"), "1.18.3")
    assert charts == [("1.18.3", "4.18.3"), ("1.19.4", "4.19.4")]


async def test_chart_metadata_is_cached_only_for_the_exact_version(cluster: Cluster) -> None:
    cluster.script("echo version: 4.19.4")
    await cluster.port.chart_metadata(CILIUM, "*")
    cluster.script("exit 1")
    assert await cluster.port.chart_metadata(CILIUM, "4.19.4") == {"version": "4.19.4"}
    for add_on, version in ((CILIUM, "*"), (replace(CILIUM, chart="other/chart"), "4.19.4")):
        with pytest.raises(StepFailed):
            await cluster.port.chart_metadata(add_on, version)
