"""Renders the planned charts of a Helm release, without changing the cluster."""

import tarfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from pawl.core.adapters.charts import cluster
from pawl.core.adapters.charts.calico import separate_crds
from pawl.core.adapters.charts.changes import ReleaseChanges
from pawl.core.adapters.charts.helm_cli import HelmCli, RenderedChart
from pawl.core.adapters.charts.values import ChartSource, read_source, removed_values
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.helm import Release
from pawl.core.adapters.kube.helm_manifests import objects, objects_of
from pawl.core.formats import chart_diffs, crds
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.charts import ChartPreview, PlannedChart
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor


@contextmanager
def reading_chart() -> Iterator[None]:
    """Convert the errors that a malformed chart causes to `StepFailed`."""
    try:
        yield
    except (LookupError, TypeError, AttributeError, RecursionError, tarfile.TarError) as error:
        raise StepFailed(f"the chart or one of its CRDs is not valid ({error!r})") from error


async def render(
    helm: HelmCli, archive: Path, apis: Collection[str], kubernetes: str, current: str
) -> RenderedChart:
    """Render a chart for the release `kubernetes`, while the cluster runs `current`."""
    try:
        return await helm.render(archive, kubernetes, apis)
    except StepFailed as error:
        failure = error
    # A chart may need `lookup`, for example to find its password. With lookups, Helm 4 renders for
    # the current version, and would hide an error that only the later version causes.
    try:
        await helm.render(archive, current, apis)
    except StepFailed:
        with suppress(StepFailed):
            return await helm.render(archive, kubernetes, apis, with_lookups=True)
    raise failure


class Previewer:
    """Previews the upgrades of one release in order, each for the result of the previous ones.

    Args:
        deployed: The release's deployed revision.
        kubernetes: The cluster's current release.
        apis: The APIs that the cluster serves now.
    """

    def __init__(
        self,
        client: KubeClient,
        helm: HelmCli,
        deployed: Release,
        kubernetes: str,
        apis: set[str],
    ) -> None:
        self._client, self._helm, self._kubernetes, self._apis = client, helm, kubernetes, apis
        self._deployed = self._previous = ChartSource(*deployed.chart_source())
        self._crds: dict[str, crds.Crd] = {}
        """The CRDs that earlier steps will have changed."""
        self._templated = {
            crd["metadata"].get("name"): [crd] for crd in objects_of(deployed.manifest, [crds.KIND])
        }
        """The CRDs in the release, as the deployed chart and the earlier steps define them. Helm
        does not check their ownership annotations, which `kubectl replace` removes."""
        self._irreversible: set[tuple[str, str]] = set()
        """The CRDs and stored versions that earlier previews have reported."""
        self._changes = ReleaseChanges(
            client, helm.add_on.release, helm.values, objects(deployed.manifest)
        )
        self._changed_apis: set[str] = set()
        """The APIs whose CRDs the previews change, so that the cluster's schemas are outdated."""

    async def preview(self, chart: PlannedChart) -> ChartPreview:
        result, previous = ChartPreview(chart=chart), self._previous
        try:
            with reading_chart():
                archive = await self._helm.pull(chart.version)
                source = self._previous = read_source(archive)
                removed = removed_values(self._helm.values, previous, source)
                result = replace(result, removed_values=tuple(removed))
                apis = self._served(chart) | source.apis
                rendered = await render(
                    self._helm, archive, apis, chart.kubernetes, self._kubernetes
                )
                if not chart.is_rollback:
                    rendered.crds |= await separate_crds(self._client, self._helm, chart)
                    result = await self._with_crds(result, rendered)
                result = replace(result, missing_apis=self._missing_apis(chart, rendered, source))
                earlier = {name: [*copies] for name, copies in self._templated.items()}
                result = await self._with_templated_crds(result, rendered)
                result = replace(result, new_stored_versions=self._new_stored_versions(earlier))
            # Only the server finds conflicts with existing objects, and only for its current state.
            is_next = previous is self._deployed and not (result.crds or result.missing_apis)
            if is_next and Minor.parse(chart.kubernetes) == Minor.parse(self._kubernetes):
                rendered.objects = list(objects(await self._helm.dry_run(chart.version)))
            with reading_chart():
                return await self._with_diffs(result, rendered)
        except StepFailed as error:
            return replace(result, error=str(error))

    async def _with_diffs(self, result: ChartPreview, rendered: RenderedChart) -> ChartPreview:
        for name in (*result.crds, *result.templated_crds):
            self._changed_apis |= crds.apis(self._crds[name])
        predicted = await self._changes.predict(rendered.objects, self._changed_apis)
        release = {self._helm.add_on.workload: (f"~ a new revision, chart {result.chart.version}",)}
        error = ""
        if predicted.rejections and not result.lost_versions:  # These have their own finding.
            error = f"the API server rejects {abbreviate(predicted.rejections).rstrip('.')}"
        edits = tuple(predicted.edits)
        return replace(result, error=error, diffs=release | predicted.diffs, reverted_edits=edits)

    def _new_stored_versions(
        self, earlier: dict[str, list[crds.Crd]]
    ) -> dict[str, tuple[str, ...]]:
        found = {}
        for name in sorted(earlier.keys() & self._crds.keys()):
            lost = {v for old in earlier[name] for v in crds.lost_versions(self._crds[name], old)}
            if new := sorted(v for v in lost if (name, v) not in self._irreversible):
                found[name] = tuple(new)
                self._irreversible.update((name, version) for version in new)
        return found

    def _served(self, chart: PlannedChart) -> set[str]:
        built_in = (self._apis | chart.added_apis) - chart.removed_apis
        return built_in.union(*map(crds.apis, self._crds.values()))

    def _missing_apis(
        self, chart: PlannedChart, rendered: RenderedChart, source: ChartSource
    ) -> frozenset[str]:
        used = {f"{item.get('apiVersion')}/{item['kind']}" for item in rendered.objects}
        missing = set()
        for api in used - self._served(chart):
            # Without a server, Helm reports even the removed built-in API versions as available.
            if f'APIVersions.Has "{api.rpartition("/")[0]}"' not in source.templates:
                missing.add(api)
        return frozenset(missing)

    async def _find(self, name: str) -> crds.Crd | None:
        return self._crds.get(name) or await cluster.find_crd(self._client, name)

    async def _pruning(self, new: crds.Crd) -> str | None:
        """Describe what a CRD would delete from the objects as they are stored now."""
        live = await cluster.find_crd(self._client, new["metadata"]["name"])
        return await cluster.describe_pruning(self._client, live, new) if live else None

    async def _with_crds(self, result: ChartPreview, rendered: RenderedChart) -> ChartPreview:
        changed, skipped, lost, pruned, diffs = [], {}, {}, {}, {}
        for name, new in sorted(rendered.crds.items()):
            live = await self._find(name)
            merged = crds.with_existing_versions(live, new) if live else new
            if live and (reason := crds.skip_reason(live, new, self._helm.add_on.release)):
                if crds.differs(live, merged):
                    skipped[name] = reason
            elif live and (versions := crds.lost_versions(live, new)):
                lost[name] = versions
            elif live and (fields := await self._pruning(merged)):
                if crds.has_all_fields(live, new):  # The add-on loses nothing if the CRD stays.
                    skipped[name] = f"the chart's copy would delete {fields}"
                else:
                    pruned[name] = fields
            elif live is None or crds.differs(live, merged):
                changed.append(name)
                real = await cluster.find_crd(self._client, name)
                written = await cluster.write_crd(self._client, real, merged, dry_run=True)
                diff = map(chart_diffs.shorten, chart_diffs.describe(live, written))
                diffs[chart_diffs.subject_of(written)] = tuple(diff)
                self._crds[name] = crds.after_update(live, written)
        return replace(
            result,
            crds=tuple(changed),
            crd_diffs=diffs,
            skipped_crds=skipped,
            lost_versions=lost,
            pruned=pruned,
        )

    async def _with_templated_crds(
        self, result: ChartPreview, rendered: RenderedChart
    ) -> ChartPreview:
        changed, lost, release = [], dict(result.lost_versions), self._helm.add_on.release
        pruned = dict(result.pruned)
        for new in (item for item in rendered.objects if item["kind"] == crds.KIND):
            name = new["metadata"]["name"]
            live = await self._find(name)
            if live and name not in self._templated and crds.helm_release(live) != release:
                raise StepFailed(f"CRD {name} is not part of the release, so Helm cannot update it")
            if live and (versions := crds.lost_versions(live, new)):
                lost[name] = versions
            elif live and (fields := await self._pruning(new)):
                pruned[name] = fields
            if live is None or crds.differs(live, new):
                changed.append(name)
            self._templated.setdefault(name, []).append(new)
            self._crds[name] = crds.after_update(live, new)
        provided = frozenset(api for crd in self._crds.values() for api in crds.apis(crd))
        return replace(
            result,
            templated_crds=tuple(changed),
            lost_versions=lost,
            pruned=pruned,
            provided_apis=provided,
        )
