"""List the metadata of all objects of a resource, in pages of roughly equal byte size.

Requesting PartialObjectMetadata omits spec, status and data, so Secret values are never fetched.
Most of the remaining data is managedFields, whose field sets are left undecoded.
"""

from collections.abc import AsyncIterator

import msgspec
from msgspec import field

from pawl.check.adapters.scan.discovery import Resource
from pawl.check.ownership import owner_of
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import AppliedManifest, ManagedFieldsEntry, ScannedObject
from pawl.check.scan.objects import ANNOTATIONS, LAST_APPLIED
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import METADATA_LIST
from pawl.core.model.kube.api_common import ApiStruct, MetaPart

_FLUX = "kustomize.toolkit.fluxcd.io/"
_LAST_APPLIED_FIELD_KEY = f'"f:{LAST_APPLIED}"'.encode()


class _Managed(ApiStruct, frozen=True):
    manager: str = ""
    operation: str = ""
    api_version: str = ""
    time: str = ""
    subresource: str = ""
    fields: msgspec.Raw = field(name="fieldsV1", default=msgspec.Raw(b""))


class _Meta(MetaPart, frozen=True, kw_only=True):
    managed: tuple[_Managed, ...] | None = field(name="managedFields", default=None)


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
    notes, managed, kind = meta.annotations or {}, meta.managed or (), resource.kind
    applied = [AppliedManifest(annotation=a, text=notes[a]) for a in ANNOTATIONS if notes.get(a)]
    is_affected = any(not verdicts.is_unaffected(m.api_version, kind) for m in managed)
    if not (applied or meta.deleted or is_affected):
        return None
    return ScannedObject(
        api_version=resource.api_version,
        kind=kind,
        namespace=meta.namespace,
        name=meta.name,
        owner=owner_of(meta.annotations, meta.labels),
        source=_manifest_source(meta),
        applied=tuple(applied),
        writes=tuple(
            ManagedFieldsEntry(
                manager=m.manager,
                operation=m.operation,
                api_version=m.api_version,
                time=m.time,
                subresource=m.subresource,
                applied=bool(notes.get(LAST_APPLIED))
                and _LAST_APPLIED_FIELD_KEY in bytes(m.fields),
            )
            for m in managed
        ),
        deleting=meta.deleted or "",
        finalizers=meta.finalizers or (),
    )


def _manifest_source(meta: _Meta) -> str:
    """Return the Argo CD, Flux or Helm resource that manages an object, or "" if there is none."""
    notes, labels = meta.annotations or {}, meta.labels or {}
    if argo := notes.get("argocd.argoproj.io/tracking-id"):
        return f"Argo CD application {argo.partition(':')[0]}"
    if flux := labels.get(f"{_FLUX}name"):
        return f"Flux kustomization {labels.get(f'{_FLUX}namespace', '')}/{flux}"
    return f"Helm release {meta.helm_release}" if meta.helm_release else ""
