"""Reads and upgrades cluster add-ons with the Kubernetes API and local install commands. Implements
the `AddOns` interface."""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

import msgspec
from anyio import to_thread

from pawl.core.adapters.charts import cluster
from pawl.core.adapters.charts.calico import separate_crds
from pawl.core.adapters.charts.changes import ReleaseChanges
from pawl.core.adapters.charts.helm_cli import HelmCli
from pawl.core.adapters.charts.preview import Previewer, reading_chart, render
from pawl.core.adapters.charts.values import read_source
from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.kube import helm
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.helm_add_ons import read_release
from pawl.core.adapters.kube.helm_manifests import objects
from pawl.core.adapters.kube.objects import PodImages, WorkloadObject
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.pods import workload_of
from pawl.core.adapters.kube.reader import WORKLOAD_KINDS
from pawl.core.adapters.kube.rollouts import as_add_on
from pawl.core.adapters.packs import commands
from pawl.core.formats.chart_diffs import Diff
from pawl.core.kubeconfig.private_files import private_directory
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.charts import ChartPreview, PlannedChart, RevertedEdit
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_common import MetaPart
from pawl.core.model.kube.api_pods import PodStatusPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.add_ons import AddOnConfig, with_version
from pawl.core.model.version import Version, release_prefix
from pawl.core.verify.analysis.pack import CommandResult

MAX_OUTPUT_BYTES = helm.MAX_RELEASE_BYTES
_CHART_FIELD = re.compile(r"""^(version|appVersion|kubeVersion): ["']?([^"'\n]+)""", re.MULTILINE)
_STABLE = re.compile(r"v?[0-9]{1,9}(\.[0-9]{1,9}){2}")


class _SearchResult(msgspec.Struct):
    name: str
    version: str
    app_version: str = ""


class _Pod(msgspec.Struct):
    metadata: MetaPart
    spec: PodImages
    status: PodStatusPart


class LiveAddOns:
    """Reads and upgrades the add-ons of a live cluster.

    Install commands run in `directory`, with KUBECONFIG set to `kubeconfig`. The output of the last
    command is written to `log`, which only its owner can read. Messages never include the output
    of an installation, because kubectl and Helm print the objects that they fail on, even Secrets.
    """

    def __init__(
        self,
        client: KubeClient,
        *,
        directory: Path,
        kubeconfig: PathLike[str],
        log: Path,
        configured: Sequence[AddOnConfig] = (),
    ) -> None:
        self._releases = {add_on.workload: add_on for add_on in configured if add_on.release}
        self._client, self._directory, self._log = client, directory, log
        self._kubeconfig = kubeconfig
        self._metadata: dict[tuple[str, str], dict[str, str]] = {}

    async def read(self, workload: str) -> AddOn | None:
        if release := self._releases.get(workload):
            every = {
                k: await self._client.list_all(PATHS[k], WorkloadObject) for k in WORKLOAD_KINDS
            }
            return await read_release(self._client, release, every)
        namespace, kind, name = workload.split("/")
        found = await self._client.find(object_path(namespace, kind, name), WorkloadObject)
        return as_add_on(kind, found) if found else None

    async def set_images(self, workload: str, images: Images) -> None:
        """Set the container images of a workload.

        The patch contains the complete container list, because a merge patch replaces lists.
        """
        path, image_by_container = object_path(*workload.split("/")), dict(images)
        current = await self._client.get(path, dict[str, Any])
        containers = [
            {**c, "image": image_by_container.get(c["name"], c["image"])}
            for c in current["spec"]["template"]["spec"]["containers"]
        ]
        body = {
            "metadata": {"resourceVersion": current["metadata"]["resourceVersion"]},
            "spec": {"template": {"spec": {"containers": containers}}},
        }
        if not await self._client.done("PATCH", path, body, 409, patch=True):
            raise Temporary(f"{workload} has changed since it was read.", delay=1.0)

    async def proxy_pods(self, max_unavailable: int = 1) -> dict[str, str | None]:
        owner = await self._client.get(object_path(*KUBE_PROXY.split("/")), WorkloadObject)
        meta, status = owner.metadata, owner.status
        generation = (meta.annotations or {}).get("deprecated.daemonset.template.generation")
        required = status.desired_scheduled - max_unavailable
        if status.observed_generation < meta.generation or status.number_available < required:
            return {}
        path, query = namespaced_path("kube-system", "Pod"), {"labelSelector": "k8s-app=kube-proxy"}
        pods: dict[str, str | None] = {}
        available = status.number_available
        for pod in await self._client.list_all(path, _Pod, query):
            if not pod.status.ready or workload_of(pod.metadata) != KUBE_PROXY:
                continue
            if pod.metadata.deleted:  # The controller still counts this pod as available.
                available -= 1
                continue
            # A rollback keeps pods of an earlier generation, and a webhook can rewrite images.
            is_new = (pod.metadata.labels or {}).get("pod-template-generation") == generation
            is_new |= pod.spec.containers == owner.spec.template.spec.containers
            pods[pod.spec.node_name] = None if is_new else pod.metadata.name
        return pods if min(available, len(pods)) >= required else {}

    async def delete_proxy_pods(self, names: list[str]) -> None:
        for name in names:
            with suppress(KubeRefused):
                await self._client.done("DELETE", object_path("kube-system", "Pod", name), None)

    async def install(
        self, add_on: AddOnConfig, version: str, *, dry_run: bool = False
    ) -> dict[str, Diff]:
        argv = with_version(add_on.command, version)
        if not add_on.release:
            await self._run(add_on, *argv, *(add_on.dry_run if dry_run else ()))
            return {}
        async with self._helm(add_on) as (cli, deployed):
            manifest = await cli.dry_run(version)
            # Server-side apply fails halfway if an operator has changed a field of the release, and
            # the dry run does not show that. `--force-conflicts` would discard the change.
            if deployed.apply_method == "ssa" and await cli.has_server_side_apply():
                argv += ("--server-side=false",)
        if dry_run:
            return {}
        changes = await self._changes(cli, deployed)
        before = await changes.read(await to_thread.run_sync(list, objects(manifest)))
        namespace = add_on.release.partition("/")[0]
        await cluster.protect_data(self._client, namespace, deployed.manifest, manifest)
        await self._run(add_on, *argv, f"--timeout={add_on.timeout:.0f}s")
        return await changes.since(before)

    async def reverted_edits(self, add_on: AddOnConfig, version: str) -> list[RevertedEdit]:
        async with self._helm(add_on) as (cli, deployed):
            manifest = await to_thread.run_sync(list, objects(await cli.dry_run(version)))
        changes = await self._changes(cli, deployed)
        return (await changes.predict(manifest, ())).edits

    async def _changes(self, cli: HelmCli, deployed: helm.Release) -> ReleaseChanges:
        manifest = await to_thread.run_sync(list, objects(deployed.manifest))
        return ReleaseChanges(self._client, cli.add_on.release, cli.values, manifest)

    async def preview(
        self, add_on: AddOnConfig, charts: Sequence[PlannedChart]
    ) -> list[ChartPreview]:
        kubernetes = await cluster.server_version(self._client)
        apis = await cluster.served_apis(self._client)
        async with self._helm(add_on) as (cli, deployed):
            previewer = Previewer(self._client, cli, deployed, kubernetes, apis)
            return [await previewer.preview(chart) for chart in charts]

    async def chart_crds(self, add_on: AddOnConfig, version: str) -> dict[str, dict[str, Any]]:
        kubernetes = await cluster.server_version(self._client)
        apis = await cluster.served_apis(self._client)
        async with self._helm(add_on) as (cli, _):
            with reading_chart():
                archive = await cli.pull(version)
                apis |= (await to_thread.run_sync(read_source, archive)).apis
                rendered = await render(cli, archive, apis, kubernetes, kubernetes)
                chart = PlannedChart(version=version, kubernetes=kubernetes)
                return rendered.crds | await separate_crds(self._client, cli, chart)

    async def apply_crds(
        self, add_on: AddOnConfig, crds: Sequence[dict[str, Any]]
    ) -> dict[str, Diff]:
        return await cluster.apply_crds(self._client, add_on.release, crds)

    async def is_established(self, crd: str) -> bool:
        return await cluster.is_established(self._client, crd)

    async def unlock(self, add_on: AddOnConfig) -> None:
        await helm.fail_pending_upgrade(self._client, add_on.release)

    async def charts(self, add_on: AddOnConfig, since: str) -> list[tuple[str, str]]:
        if add_on.chart.startswith("oci://"):
            listed = await self._registry_charts(add_on, since)
        else:
            listed = await self._repository_charts(add_on)
        stable = [
            (app.removeprefix("v"), chart)
            for app, chart in listed
            if _STABLE.fullmatch(app) and _STABLE.fullmatch(chart.partition("+")[0])
            if Version.parse(app) >= Version.parse(since)
        ]
        return sorted(stable, key=lambda pair: Version.parse(pair[1].partition("+")[0]))

    async def chart_metadata(self, add_on: AddOnConfig, version: str) -> dict[str, str]:
        if fields := self._metadata.get((add_on.chart, version)):
            return fields
        argv = ("helm", "show", "chart", add_on.chart, f"--version={version}")
        fields = dict(_CHART_FIELD.findall(await self._run(add_on, *argv)))
        if "version" in fields:  # The argument may be a constraint, whose result can change.
            self._metadata[add_on.chart, fields["version"]] = fields
        return fields

    async def _repository_charts(self, add_on: AddOnConfig) -> list[tuple[str, str]]:
        output = await self._run(
            add_on, "helm", "search", "repo", add_on.chart, "--versions", "-ojson"
        )
        try:  # Warnings precede the result.
            rows = decode_json(output.rpartition("\n")[2], list[_SearchResult])
        except msgspec.DecodeError:
            raise StepFailed(f"Helm's output is not valid. It is in {self._log}.") from None
        if found := [(row.app_version, row.version) for row in rows if row.name == add_on.chart]:
            return found
        raise StepFailed("Helm did not find the chart. Add its repository with `helm repo add`.")

    async def _registry_charts(self, add_on: AddOnConfig, since: str) -> list[tuple[str, str]]:
        """Query a registry's charts from the newest back to `since`. Helm cannot list them."""
        found: dict[str, str] = {}
        constraint = "*"
        while True:
            fields = await self.chart_metadata(add_on, constraint)
            chart, app = fields.get("version", ""), fields.get("appVersion", "")
            if chart in found or not release_prefix(chart):
                raise StepFailed(f"Helm's output is not valid. It is in {self._log}.")
            found[chart], constraint = app, f"<{release_prefix(chart)}"
            if _STABLE.fullmatch(app) and Version.parse(app) <= Version.parse(since):
                return [(app, chart) for chart, app in found.items()]

    @asynccontextmanager
    async def _helm(self, add_on: AddOnConfig) -> AsyncIterator[tuple[HelmCli, helm.Release]]:
        """Yield the Helm runner for a release, and its deployed revision."""
        revisions = await helm.history(self._client, add_on.release)
        if not revisions:
            raise StepFailed(f"Helm release {add_on.release} does not exist.")
        deployed = await helm.fetch(self._client, helm.deployed_revision(revisions))
        values, run = decode_json(bytes(deployed.values)), partial(self._execute, add_on)
        with private_directory("helm") as directory:
            yield HelmCli(add_on, values, directory, run), deployed

    async def _execute(self, add_on: AddOnConfig, argv: Sequence[str]) -> CommandResult:
        result = await commands.run(
            argv,
            self._directory,
            {},
            add_on.timeout,
            kubeconfig=self._kubeconfig,
            max_bytes=MAX_OUTPUT_BYTES,
        )
        # A successful dry run of Helm prints all objects of the release, including its Secrets.
        output = "" if result.code == 0 and "--dry-run=server" in argv else result.output
        command = format_command(word for word in argv if not word.startswith("--api-versions="))
        write_atomic(self._log, f"$ {command}\n{output}\n".encode())
        return result

    async def _run(self, add_on: AddOnConfig, *argv: str) -> str:
        result = await self._execute(add_on, argv)
        if result.code != 0:
            reason = result.error or f"it exited with status {result.code}"
            raise StepFailed(
                f"`{format_command(argv)}` failed: {reason}. Its output is in {self._log}."
            )
        return result.output
