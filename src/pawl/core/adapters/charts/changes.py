"""Predicts and observes what Helm changes in the objects of a release."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from pawl.core.adapters.charts.cluster import DATA_KINDS, KEEP
from pawl.core.adapters.charts.helm_cli import without_secrets
from pawl.core.adapters.charts.object_api import ObjectApi, ObjectKey, by_key
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.formats import chart_diffs, crds
from pawl.core.formats.chart_diffs import Diff, describe, subject_of, unannounced
from pawl.core.formats.helm_patch import Json, three_way, two_way
from pawl.core.model.facts.charts import RevertedEdit
from pawl.core.model.redaction import redact

_REJECTED = (400, 403, 422)
"""The statuses that Helm would get too. The others show a missing namespace, a concurrent write or
an unavailable webhook, which an earlier step or the release itself can resolve."""
_Objects = Mapping[ObjectKey, Json]


@dataclass
class Prediction:
    """An upgrade's diffs by object, the edits that it reverts, and the API server's errors."""

    diffs: dict[str, Diff] = field(default_factory=dict)
    edits: list[RevertedEdit] = field(default_factory=list)
    rejections: list[str] = field(default_factory=list)


class ReleaseChanges:
    """Follows the objects of one release through consecutive upgrades.

    Args:
        release: The release, as "NAMESPACE/NAME".
        values: The release's values, which are removed from the API server's errors.
        deployed: The objects in the manifest of the deployed revision.
    """

    def __init__(
        self, client: KubeClient, release: str, values: object, deployed: Iterable[Json]
    ) -> None:
        self._client, self._api, self._values = client, ObjectApi(client), values
        self._namespace, self._name = release.split("/")
        self._manifest = self._as_sent(deployed)
        self._predicted: dict[ObjectKey, Json | None] = {}
        """The objects after the upgrades that have been predicted."""

    def _as_sent(self, items: Iterable[Json]) -> _Objects:
        """Return a manifest's objects with the metadata that Helm adds."""
        annotations = {
            "meta.helm.sh/release-name": self._name,
            "meta.helm.sh/release-namespace": self._namespace,
        }
        added = {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": annotations}
        found = by_key(items, self._namespace)
        return {key: _with_metadata(item, added) for key, item in found.items()}

    async def predict(self, manifest: Iterable[Json], changed_apis: Collection[str]) -> Prediction:
        """Predict the next upgrade. The API server cannot judge the objects of `changed_apis` yet,
        which are named like "example.com/v1/Widget"."""
        result, old, new = Prediction(), self._manifest, self._as_sent(manifest)
        for key in {**new, **old}:
            item = new.get(key) or old[key]
            is_checked = f"{item.get('apiVersion')}/{key.kind}" not in changed_apis
            diff = await self._predict(key, old.get(key), new.get(key), result, is_checked)
            self._add(result.diffs, item, diff)
        self._manifest = new
        return result

    async def _predict(
        self,
        key: ObjectKey,
        old: Json | None,
        new: Json | None,
        result: Prediction,
        is_checked: bool,
    ) -> Diff:
        real = await self._api.read(key, new, old)
        live = self._predicted.get(key, real)
        if new is None:
            self._predicted[key] = _after_removal(live)
            return describe(live, self._predicted[key])
        if live is None:
            if is_checked:
                await self._dry_run(key, new, None, result.rejections)
            self._predicted[key] = new
            return describe(None, new)

        schema = await self._api.merge_schema(key, new)
        merged = three_way(old, new, live, schema) if schema else two_way(old, new, live)
        stored = None
        if is_checked and merged != live:
            stored = await self._dry_run(key, merged, real, result.rejections)
        diff = describe(live, stored or merged)
        # An object that only the prediction has must not get the fields that the server generates.
        self._predicted[key] = (real and stored) or merged
        if old is None:
            return diff

        unedited = three_way(old, old, live, schema) if schema else two_way(None, old, live)
        if diff and stored and real and live is real and unedited != live:
            normalized = await self._dry_run(key, unedited, real, []) or live
            reverted = chart_diffs.overlap(diff, describe(live, normalized))
            manual = chart_diffs.manual_part(reverted, live)
            result.edits += (
                RevertedEdit(subject=subject_of(new), diff=_shortened(part), is_manual=is_manual)
                for part, is_manual in ((manual, True), (unannounced(reverted, manual), False))
                if part
            )
        # The API server drops the fields that only a later Kubernetes version has.
        return (*diff, *unannounced(describe(old, new) if stored else (), diff))

    async def _dry_run(
        self, key: ObjectKey, item: Json, real: Json | None, rejections: list[str]
    ) -> Json | None:
        try:
            return await self._api.dry_run(key, item, real)
        except KubeRefused as error:
            if error.code in _REJECTED:
                reason = without_secrets(redact(error.failure.message), self._values)
                rejections.append(chart_diffs.shorten(f"{subject_of(item)}: {reason}"))
            return None

    async def read(self, manifest: Iterable[Json]) -> dict[ObjectKey, tuple[Json, Json | None]]:
        """Return each object of the deployed and of another manifest, with its live version."""
        api, new = ObjectApi(self._client), self._as_sent(manifest)  # Helm can add APIs.
        return {
            key: (item, await api.read(key, item, self._manifest.get(key)))
            for key, item in {**self._manifest, **new}.items()
        }

    async def since(self, before: Mapping[ObjectKey, tuple[Json, Json | None]]) -> dict[str, Diff]:
        """Return what Helm has changed in the result of `read`, by object."""
        api, diffs = ObjectApi(self._client), dict[str, Diff]()
        templated = (item for item, _ in before.values() if item["kind"] == crds.KIND)
        own_apis = {name for crd in templated for name in crds.apis(crd)}
        for key, (item, old) in before.items():
            new = await api.read(key, item)
            if new and new["metadata"].get("deletionTimestamp"):
                new = old if old and old["metadata"].get("deletionTimestamp") else None
            if old and new:
                old, new = chart_diffs.without_other_writers(old, new, [chart_diffs.HELM])
            diff = describe(old, new)
            if old and f"{item.get('apiVersion')}/{key.kind}" in own_apis:
                # The release's new CRD adds its defaults to the existing objects.
                diff = chart_diffs.overlap(diff, [line for line in diff if line[0] in "-~"])
            self._add(diffs, item, diff)
        return diffs

    def _add(self, diffs: dict[str, Diff], item: Json, diff: Diff) -> None:
        if diff:  # Two API groups can have a kind of the same name.
            diffs[subject_of(item)] = diffs.get(subject_of(item), ()) + _shortened(diff)


def _shortened(diff: Diff) -> Diff:
    return tuple(map(chart_diffs.shorten, diff))


def _with_metadata(item: Json, added: Mapping[str, Mapping[str, str]]) -> Json:
    meta = item["metadata"]
    return item | {"metadata": meta | {k: {**(meta.get(k) or {}), **added[k]} for k in added}}


def _after_removal(live: Json | None) -> Json | None:
    """Return what remains of an object that the next chart lacks."""
    if live is None:
        return None
    is_kept = KEEP.items() <= (live["metadata"].get("annotations") or {}).items()
    if is_kept or live["kind"] in DATA_KINDS:
        return _with_metadata(live, {"annotations": KEEP})
    return None
