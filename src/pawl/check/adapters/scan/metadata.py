"""List the metadata of all objects of a resource, in pages of roughly equal byte size.

Requesting PartialObjectMetadata omits spec, status and data, so Secret values are never fetched.
Most of the remaining data is managedFields, whose field sets are left undecoded.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec
from msgspec import field

from pawl.check.adapters.scan.discovery import Resource
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import AppliedManifest, ManagedFieldsEntry, ScannedObject
from pawl.check.scan.objects import ANNOTATIONS, LAST_APPLIED
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import METADATA_LIST
from pawl.core.model.kube.api_common import ApiStruct

_LAST_APPLIED_FIELD_KEY = f'"f:{LAST_APPLIED}"'.encode()


class _Annotations(ApiStruct, frozen=True):
    last_applied: str = field(name=ANNOTATIONS[0], default="")
    kapp: str = field(name=ANNOTATIONS[1], default="")
    pawl_owner: str = field(name="pawl.dev/owner", default="")
    owner: str = field(name="owner", default="")
    team: str = field(name="team", default="")
    helm: str = field(name="meta.helm.sh/release-name", default="")
    helm_namespace: str = field(name="meta.helm.sh/release-namespace", default="")
    argo: str = field(name="argocd.argoproj.io/tracking-id", default="")


class _Labels(ApiStruct, frozen=True):
    pawl_owner: str = field(name="pawl.dev/owner", default="")
    owner: str = field(name="owner", default="")
    team: str = field(name="team", default="")
    flux: str = field(name="kustomize.toolkit.fluxcd.io/name", default="")
    flux_namespace: str = field(name="kustomize.toolkit.fluxcd.io/namespace", default="")


class _Managed(ApiStruct, frozen=True):
    manager: str = ""
    operation: str = ""
    api_version: str = ""
    time: str = ""
    subresource: str = ""
    fields: msgspec.Raw = field(name="fieldsV1", default=msgspec.Raw(b""))


class _Meta(ApiStruct, frozen=True):
    name: str = ""
    namespace: str = ""
    annotations: _Annotations | None = None
    labels: _Labels | None = None
    managed: tuple[_Managed, ...] | None = field(name="managedFields", default=None)
    deleting: str | None = field(name="deletionTimestamp", default=None)
    finalizers: tuple[str, ...] | None = None


class _Object(ApiStruct, frozen=True):
    metadata: _Meta


async def list_pages(
    client: KubeClient, resource: Resource, verdicts: ApiVerdicts
) -> AsyncIterator[tuple[int, list[ScannedObject]]]:
    """List a resource, and yield each page's object count and the objects relevant to the scan.

    Raises:
        PawlError: A request failed, or its response could not be decoded.
    """
    async for page, _ in client.paginate(resource.path, _Object, accept=METADATA_LIST, scan=True):
        items = page.items or ()
        yield len(items), [s for o in items if (s := _to_fact(o.metadata, resource, verdicts))]


def _to_fact(meta: _Meta, resource: Resource, verdicts: ApiVerdicts) -> ScannedObject | None:
    """Convert a Kubernetes object's metadata to a record for the scan to evaluate, or return None
    if the metadata cannot indicate an upgrade problem.

    Almost all objects return None.
    """
    object_annotations = meta.annotations or _Annotations()
    managed = meta.managed or ()
    is_unaffected = verdicts.is_unaffected
    kind = resource.kind
    if not (
        object_annotations.last_applied
        or object_annotations.kapp
        or meta.deleting
        or any(not is_unaffected(m.api_version, kind) for m in managed)
    ):
        return None
    labels = meta.labels or _Labels()
    texts = (
        (ANNOTATIONS[0], object_annotations.last_applied),
        (ANNOTATIONS[1], object_annotations.kapp),
    )
    return ScannedObject(
        api_version=resource.api_version,
        kind=kind,
        namespace=meta.namespace,
        name=meta.name,
        owner=object_annotations.pawl_owner
        or object_annotations.owner
        or object_annotations.team
        or labels.pawl_owner
        or labels.owner
        or labels.team,
        source=_manifest_source(object_annotations, labels),
        applied=tuple(AppliedManifest(annotation=a, text=t) for a, t in texts if t),
        writes=tuple(
            ManagedFieldsEntry(
                manager=m.manager,
                operation=m.operation,
                api_version=m.api_version,
                time=m.time,
                subresource=m.subresource,
                applied=bool(object_annotations.last_applied)
                and _LAST_APPLIED_FIELD_KEY in bytes(m.fields),
            )
            for m in managed
        ),
        deleting=meta.deleting or "",
        finalizers=meta.finalizers or (),
    )


def _manifest_source(object_annotations: _Annotations, labels: _Labels) -> str:
    """Return the Argo CD, Flux or Helm resource that manages an object, or "" if there is none."""
    if object_annotations.argo:
        return f"Argo CD application {object_annotations.argo.partition(':')[0]}"
    if labels.flux:
        return f"Flux kustomization {labels.flux_namespace}/{labels.flux}"
    if object_annotations.helm:
        return f"Helm release {object_annotations.helm_namespace}/{object_annotations.helm}"
    return ""
