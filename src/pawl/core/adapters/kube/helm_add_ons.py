"""Reads a Helm release and its workloads as one add-on."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from anyio import to_thread
from msgspec.structs import replace

from pawl.core.adapters.kube import helm
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.helm_manifests import object_names, objects
from pawl.core.adapters.kube.objects import WorkloadObject
from pawl.core.adapters.kube.paths import object_path
from pawl.core.adapters.kube.rollouts import as_add_on
from pawl.core.formats import crds
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import name_of, release_of
from pawl.core.model.facts.images import version_of
from pawl.core.model.facts.workloads import AddOn, HelmRelease
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_common import MetaPart
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.version import release_prefix
from pawl.core.release_data.add_on_matrix import shipped

_ARGO_CD = "argocd.argoproj.io/"
_FLUX = {"helm.toolkit.fluxcd.io/name", "kustomize.toolkit.fluxcd.io/name"}
_BUNDLES = ("flux2",)
"""The charts whose images have their own versions, which differ from the `appVersion`."""
_OPERAND_NAMESPACES = {"tigera-operator": "calico-system"}
"""The namespace in which a chart's operator creates its workloads."""


async def read_release(
    client: KubeClient, config: AddOnConfig, workloads: Mapping[str, Sequence[WorkloadObject]]
) -> AddOn | None:
    """Return the add-on of a Helm release, or None if it is not installed. Raises PawlError.

    The version is the `appVersion` of the deployed revision. For a GitOps tool's release, it is the
    version of the workloads.

    Args:
        workloads: All workloads of the cluster, by kind.
    """
    namespace, chart = config.release.partition("/")[0], name_of(config.chart)
    every = [(as_add_on(kind, o), o.metadata) for kind in workloads for o in workloads[kind]]
    # Any tenant can copy labels, annotations and owner references. Only the stored manifest, or
    # else the namespace, shows that a workload belongs to the release.
    own = [
        (p, m) for p, m in every if m.namespace == namespace and _is_in_release(m, config.release)
    ]
    release = await _read_stored(client, config.release, workloads.keys())
    if release:
        listed = [(part, meta) for part, meta in every if part.workload in release.workloads]
        # A GitOps tool can rename the workloads of a release that it takes over.
        own = listed if listed or not release.workloads else own
    parts = [part for part, _ in own]
    if not any(_product_version(chart, part) for part in parts):  # An operator creates them.
        operands = _OPERAND_NAMESPACES.get(chart)
        parts += [
            p for p, meta in every if meta.namespace == operands and _product_version(chart, p)
        ]
    owners = {await _gitops_owner(client, part.workload, meta) for part, meta in own}
    if owner := max(owners, default=""):
        versions = [_product_version(chart, part) for part in parts]
        versions += [(m.labels or {}).get("app.kubernetes.io/version", "") for _, m in own]
        known = filter(None, map(release_prefix, [*versions, *map(release_of, parts)]))
        release = HelmRelease(chart=chart, version=next(known, ""), owner=owner)
    return _combine(config.workload, release, parts) if release else None


async def _read_stored(client: KubeClient, name: str, kinds: Collection[str]) -> HelmRelease | None:
    revisions = await helm.history(client, name)
    if not revisions or revisions[0].status.startswith("uninstall"):
        return None
    latest, deployed = revisions[0], helm.deployed_revision(revisions)
    stored = await helm.fetch(client, deployed)
    attempt = stored if latest == deployed else await helm.fetch(client, latest)
    metadata = stored.chart
    version = release_prefix(metadata.app_version)
    workloads = object_names(attempt.manifest, kinds, latest.namespace)
    is_restorable = attempt is stored or await to_thread.run_sync(_adds_nothing, stored, attempt)
    return HelmRelease(
        chart=metadata.name,
        version=version,
        revision=deployed.number if deployed.status == "deployed" and is_restorable else 0,
        status=latest.status,
        attempted="" if latest.status == "deployed" else release_prefix(attempt.chart.app_version),
        workloads=tuple(map("/".join, workloads)),
        pins_image=bool(version) and _pins_image(decode_json(bytes(stored.values)), version),
    )


def _adds_nothing(deployed: helm.Release, attempt: helm.Release) -> bool:
    """Return whether the deployed revision has every object and CRD version of a later one.
    `helm rollback` deletes the others, and any object can own a volume."""
    try:
        return _contents(attempt) <= _contents(deployed)
    except StepFailed, LookupError, TypeError:  # A manifest is malformed.
        return False


def _contents(revision: helm.Release) -> set[str]:
    found = set()
    for item in objects(revision.manifest):
        name = f"{item['metadata'].get('namespace')}/{item['kind']}/{item['metadata'].get('name')}"
        found.add(name)
        if item["kind"] == crds.KIND:
            found.update(f"{name}/{version['name']}" for version in item["spec"]["versions"])
    return found


def _combine(workload: str, release: HelmRelease, parts: Sequence[AddOn]) -> AddOn:
    blockers = [
        f"{part.workload}: it runs {version} instead of {release.version}"
        for part in parts
        if (version := _product_version(release.chart, part)) not in ("", release.version)
    ]
    blockers += [p.rolling for p in parts if p.rolling and not (p.unready or p.outdated)]
    # Dead nodes can explain the missing pods of DaemonSets, but none of the blockers above.
    daemonsets = [] if blockers else [part for part in parts if part.rolling]
    return AddOn(
        workload=workload,
        images=tuple(image for part in parts for image in part.images),
        rolling="; ".join(dict.fromkeys([*blockers, *(p.rolling for p in parts if p.rolling)])),
        unready=max((part.unready for part in daemonsets), default=0),
        outdated=max((part.outdated for part in daemonsets), default=0),
        helm=replace(release, workloads=tuple(part.workload for part in parts)),
    )


def _product_version(chart: str, part: AddOn) -> str:
    """Return the version of the workload's image of the chart's product, or "" if it has none."""
    known = [addon for addon in shipped() if chart in addon.charts and chart not in _BUNDLES]
    images = (image for _, image in part.images if any(a.has_image(image) for a in known))
    return release_prefix(version_of(next(images, "")))


def _is_in_release(meta: MetaPart, release: str) -> bool:
    """Return whether Helm or Argo CD deployed an object as part of "NAMESPACE/NAME"."""
    if meta.helm_release:
        return release == meta.helm_release
    annotations, labels = meta.annotations or {}, meta.labels or {}
    names = (
        annotations.get(f"{_ARGO_CD}tracking-id", "").partition(":")[0].rpartition("_")[2],
        labels.get(f"{_ARGO_CD}instance"),
        labels.get("app.kubernetes.io/instance"),
    )
    return not meta.controller and any(release == f"{meta.namespace}/{n}" for n in names if n)


async def _gitops_owner(client: KubeClient, workload: str, meta: MetaPart) -> str:
    keys = {*(meta.labels or ()), *(meta.annotations or ())}
    if keys & _FLUX:
        return "Flux"
    if keys & {f"{_ARGO_CD}tracking-id", f"{_ARGO_CD}instance"}:
        return "Argo CD"
    if "app.kubernetes.io/instance" not in keys:
        return ""
    # Argo CD 2 tracks objects with this label, which many charts also set.
    found = await client.find(object_path(*workload.split("/")), dict[str, Any]) or {}
    fields = found.get("metadata", {}).get("managedFields") or ()
    return "Argo CD" if any(f.get("manager", "").startswith("argocd-") for f in fields) else ""


def _pins_image(values: object, version: str) -> bool:
    """Return whether Helm values contain an image tag or an image reference with this version."""
    return isinstance(values, dict) and any(
        release_prefix(value if key.lower().endswith("tag") else version_of(value)) == version
        if isinstance(value, str)
        else _pins_image(value, version)
        for key, value in values.items()
    )
