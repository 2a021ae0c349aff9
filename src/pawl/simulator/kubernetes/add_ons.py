"""The simulated interface through which one pawl process reads and upgrades cluster add-ons."""

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from pawl.core.formats.chart_diffs import CREATED, Diff
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBE_PROXY, at_release
from pawl.core.model.facts.charts import ChartPreview, PlannedChart, RevertedEdit
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.simulator.kubernetes.rollout import SECONDS_PER_POD
from pawl.simulator.process import SimPort

COMMAND_SECONDS = 3.0
"""The duration of an install command such as `helm upgrade`."""


def _created(crds: Iterable[str]) -> dict[str, Diff]:
    return {f"CustomResourceDefinition/{name}": (CREATED,) for name in crds}


class SimAddOns(SimPort):
    async def read(self, workload: str) -> AddOn | None:
        world = await self._call_api()
        found = world.add_ons.get(workload)
        return world.observe_add_on(found) if found else None

    async def set_images(self, workload: str, images: Images) -> None:
        world = await self._call_api()
        if world.add_ons[workload].roll(images, world.now, len(world.nodes)):
            world.changed("set-images", workload)

    async def proxy_pods(self, max_unavailable: int = 1) -> dict[str, str | None]:
        world = await self._call_api()
        proxy = world.add_ons[KUBE_PROXY]
        found = world.observe_add_on(proxy)
        live = [name for name, node in world.nodes.items() if world.hosts[node.host].up]
        dead = len(world.nodes) - len(live)
        is_starting = world.now < max([0.0, *proxy.deleted.values()])
        if is_starting or found.unready > min(dead, max_unavailable):
            return {}
        if dead >= proxy.max_unavailable:  # The controller replaces no pod.
            return {node: None if node in proxy.deleted else node for node in live}
        old = proxy.old_nodes(world.now, list(world.nodes))
        return {node: node if node in old else None for node in world.nodes}

    async def delete_proxy_pods(self, names: list[str]) -> None:
        world = await self._call_api()
        proxy, available_at = world.add_ons[KUBE_PROXY], world.now + SECONDS_PER_POD
        left = set(proxy.old_nodes(world.now, list(world.nodes))) - set(names)
        proxy.deleted |= dict.fromkeys(names, available_at)
        proxy.complete_at = available_at + SECONDS_PER_POD * len(left)  # The controller waits.
        world.changed("replace-proxies", " ".join(names))

    async def install(
        self, add_on: AddOnConfig, version: str, *, dry_run: bool = False
    ) -> dict[str, Diff]:
        diffs: dict[str, Diff] = {}
        if add_on.release:
            found = (await self._call_api()).add_ons[add_on.workload]
            if found.helm and found.helm.is_pending:
                raise StepFailed("another Helm operation is in progress.")
            if not found.crds.issuperset(found.chart_crds.get(version, ())):
                raise StepFailed("the chart needs a CRD that does not exist.")
            diffs = found.chart_diffs.get(version, {})
            version = {chart: app for app, chart in await self.charts(add_on, "")}[version]
        await self._deploy(add_on, version, dry_run=dry_run)
        return diffs

    async def reverted_edits(self, add_on: AddOnConfig, version: str) -> list[RevertedEdit]:
        await self.install(add_on, version, dry_run=True)
        return list((await self._call_api()).add_ons[add_on.workload].edits)

    async def charts(self, add_on: AddOnConfig, since: str) -> list[tuple[str, str]]:
        helm = (await self._call_api()).add_ons[add_on.workload].helm
        return list(helm.charts.items()) if helm and helm.charts else []

    async def chart_metadata(self, add_on: AddOnConfig, version: str) -> dict[str, str]:
        found = (await self._call_api()).add_ons[add_on.workload]
        return {"kubeVersion": found.kube_versions.get(version, "")}

    async def preview(
        self, add_on: AddOnConfig, charts: Sequence[PlannedChart]
    ) -> list[ChartPreview]:
        found = (await self._call_api()).add_ons[add_on.workload]
        rejected = {chart for app, chart in await self.charts(add_on, "") if app in found.unknown}
        previews, existing = [], set(found.crds)
        for chart in charts:
            new = sorted(set(found.chart_crds.get(chart.version, ())) - existing)
            existing.update(new)
            error = "the chart rejects the release's values" if chart.version in rejected else ""
            stored = found.new_stored_versions.get(chart.version, {})
            diffs: dict[str, Diff] = {add_on.workload: (f"~ chart {chart.version}",)}
            diffs |= {edit.subject: edit.diff for edit in found.edits}
            previews.append(
                ChartPreview(
                    chart=chart,
                    error=error,
                    crds=tuple(new),
                    new_stored_versions=stored,
                    crd_diffs=_created(new),
                    diffs=diffs | found.chart_diffs.get(chart.version, {}),
                    reverted_edits=found.edits,
                )
            )
        return previews

    async def chart_crds(self, add_on: AddOnConfig, version: str) -> dict[str, dict[str, Any]]:
        await self._process.spend(COMMAND_SECONDS)
        found = (await self._call_api()).add_ons[add_on.workload]
        return {name: {"name": name} for name in found.chart_crds.get(version, ())}

    async def apply_crds(
        self, add_on: AddOnConfig, crds: Sequence[dict[str, Any]]
    ) -> dict[str, Diff]:
        world = await self._call_api()
        existing = world.add_ons[add_on.workload].crds
        if new := {crd["name"] for crd in crds} - existing:
            existing.update(new)
            world.changed("apply-crds", add_on.workload)
        return _created(new)

    async def is_established(self, crd: str) -> bool:
        return any(crd in add_on.crds for add_on in (await self._call_api()).add_ons.values())

    async def unlock(self, add_on: AddOnConfig) -> None:
        found = (await self._call_api()).add_ons[add_on.workload]
        found.helm = found.helm and replace(found.helm, status="failed")

    async def _deploy(self, add_on: AddOnConfig, version: str, *, dry_run: bool) -> None:
        await self._process.spend(COMMAND_SECONDS)
        world = await self._call_api()
        found, target = world.add_ons[add_on.workload], f"{add_on.workload} {version}"
        if version in found.unknown:
            raise StepFailed(f"the command that installs {target} did not succeed.")
        if not dry_run and found.helm and found.helm.status == "failed":
            found.helm = replace(found.helm, status="deployed")
        images = at_release(found.images, version)
        if not dry_run and found.roll(images, world.now, len(world.nodes)):
            world.changed("install-add-on", target)
            world.trigger("after", "install-add-on", target)
