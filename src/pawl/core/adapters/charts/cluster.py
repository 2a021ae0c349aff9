"""Reads the cluster's APIs for Helm, and changes the objects that Helm would mishandle."""

import re
from collections.abc import Sequence
from itertools import product
from typing import Any

from anyio import to_thread

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.helm_manifests import object_names, objects_of
from pawl.core.adapters.kube.paths import object_path, segment
from pawl.core.formats import crds, pruning
from pawl.core.formats.chart_diffs import Diff, describe, shorten, subject_of
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import release_prefix

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
DATA_KINDS = (crds.KIND, "Namespace", "PersistentVolume", "PersistentVolumeClaim")
"""The kinds whose deletion also deletes data."""
KEEP = {"helm.sh/resource-policy": "keep"}
MAX_NAMED_FIELDS = 20
_API = re.compile(r"\w[\w./-]*")
_Object = dict[str, Any]


async def server_version(client: KubeClient) -> str:
    return release_prefix((await client.get("/version", _Object))["gitVersion"])


async def served_apis(client: KubeClient) -> set[str]:
    """Return the served APIs, such as "apps/v1/Deployment". Like Helm, skip the aggregated APIs
    that are unavailable."""
    paths = {"v1": "/api/v1"}
    for group in (await client.get("/apis", _Object))["groups"]:
        for version in group["versions"]:
            path = f"/apis/{segment(group['name'])}/{segment(version['version'])}"
            paths[version["groupVersion"]] = path
    apis: set[str] = set()
    for api_version, path in paths.items():
        listed = await client.find(path, _Object, 403, 500, 502, 503, 504) or {}
        apis.update(f"{api_version}/{r.get('kind')}" for r in listed.get("resources") or ())
    return set(filter(_API.fullmatch, apis))


async def find_crd(client: KubeClient, name: str) -> crds.Crd | None:
    return await client.find(f"{CRDS}/{segment(name)}", _Object)


async def describe_pruning(client: KubeClient, live: crds.Crd, new: crds.Crd) -> str | None:
    """Return the fields that a new CRD would delete and the objects that have them, or None.

    Raises `PawlError` if the objects cannot be listed.
    """
    spec, fields, names = live["spec"], set[str](), set[str]()
    for version, schemas in crds.narrowed_schemas(live, new).items():
        path = "/".join(["/apis", *map(segment, (spec["group"], version, spec["names"]["plural"]))])
        async for page in client.pages(path, _Object):
            for item, (before, after) in product(page, schemas):
                if pruned := pruning.pruned_fields(item, before, after):
                    fields |= pruned
                    meta = item["metadata"]
                    names.add("/".join(filter(None, (meta.get("namespace"), meta["name"]))))
    if not fields:
        return None
    objects = f"{counted(len(names), 'object')} ({abbreviate(sorted(names))})"
    return f"{abbreviate(sorted(fields), MAX_NAMED_FIELDS)} from {objects}"


async def apply_crds(
    client: KubeClient, release: str, definitions: Sequence[crds.Crd]
) -> dict[str, Diff]:
    """Create or update CRDs, after the API server has accepted all of them in a dry run. Return
    the diff of each.

    Raises:
        StepFailed: A CRD cannot be applied safely.
        Temporary: A CRD was changed concurrently.
    """
    changes, diffs = [], {}
    for new in definitions:
        name = new["metadata"]["name"]
        if live := await find_crd(client, name):
            _require_stored_versions(live, new)
            if not crds.differs(live, crds.with_existing_versions(live, new)):
                continue
            if reason := crds.skip_reason(live, new, release):
                raise StepFailed(f"cannot update CRD {name}, because {reason}. Create a new plan.")
            await _require_stored_fields(client, live, new)
        changes.append((live, new))
    for live, new in changes:
        await write_crd(client, live, new, dry_run=True)
    for live, new in changes:
        written = await write_crd(client, live, new, dry_run=False)
        diffs[subject_of(written)] = tuple(map(shorten, describe(live, written)))
    return diffs


async def write_crd(
    client: KubeClient, live: crds.Crd | None, new: crds.Crd, *, dry_run: bool
) -> crds.Crd:
    """Create a CRD or update the `live` one, and return the result. See `apply_crds`."""
    name = new["metadata"]["name"]
    # In a merge patch, null would delete the existing labels or annotations.
    metadata = {key: new["metadata"].get(key) or {} for key in ("labels", "annotations")}
    method, path, body = "POST", CRDS, new | {"metadata": metadata | {"name": name}}
    if live:
        metadata["resourceVersion"] = live["metadata"]["resourceVersion"]
        spec = _spec_patch(crds.with_existing_versions(live, new)["spec"], live["spec"])
        method, path = "PATCH", f"{CRDS}/{segment(name)}"
        body = {"metadata": metadata, "spec": spec}
    try:
        return await client.send(method, path, body, _Object, patch=bool(live), dry_run=dry_run)
    except KubeRefused as error:
        if error.code == 409:
            raise Temporary("a CRD has changed since it was read.", delay=1.0) from error
        raise


def _spec_patch(new: _Object, live: _Object) -> _Object:
    """Return the patch for a CRD's spec that keeps the address and CA of its conversion webhook.
    Files in `crds/` cannot contain them, so an operator sets them in the cluster."""
    conversion = new.get("conversion")
    if not conversion or "webhook" not in live.get("conversion", {}):
        return new
    if conversion.get("strategy") != "Webhook":
        return new | {"conversion": conversion | {"webhook": None}}
    return {key: value for key, value in new.items() if key != "conversion"}


async def is_established(client: KubeClient, name: str) -> bool:
    status = (await find_crd(client, name) or {}).get("status", {})
    conditions = {c["type"]: c["status"] for c in status.get("conditions") or ()}
    return conditions.get("Established") == "True"


def _require_stored_versions(live: crds.Crd, new: crds.Crd) -> None:
    if lost := crds.lost_versions(live, new):
        raise StepFailed(
            f"the chart's CRD {new['metadata']['name']} lacks the stored version {lost[0]}. "
            "Migrate the objects as the vendor describes, remove that version from the CRD's "
            "`status.storedVersions`, then run `pawl run`."
        )


async def _require_stored_fields(client: KubeClient, live: crds.Crd, new: crds.Crd) -> None:
    if pruned := await describe_pruning(client, live, crds.with_existing_versions(live, new)):
        raise StepFailed(
            f"the chart's CRD {new['metadata']['name']} would delete {pruned}. Migrate or remove "
            "these fields, then run `pawl run`."
        )


async def protect_data(client: KubeClient, namespace: str, old: str, new: str) -> None:
    """Prevent Helm from deleting the objects with data that only the `old` manifest has.

    Raises `StepFailed` if a CRD in the `new` one would prune an object, or lacks a stored version,
    on which Helm would fail halfway.
    """
    for crd in await to_thread.run_sync(lambda: list(objects_of(new, [crds.KIND]))):
        if live := await find_crd(client, crd["metadata"]["name"]):
            _require_stored_versions(live, crd)
            await _require_stored_fields(client, live, crd)
    before = await to_thread.run_sync(object_names, old, DATA_KINDS, namespace)
    after = await to_thread.run_sync(object_names, new, DATA_KINDS, namespace)
    body = {"metadata": {"annotations": KEEP}}
    for own_namespace, kind, name in sorted(before - after):
        if kind == "PersistentVolumeClaim":
            path = object_path(own_namespace, kind, name)
        else:
            path = f"{CRDS if kind == crds.KIND else PATHS[kind]}/{segment(name)}"
        await client.done("PATCH", path, body, 404, patch=True)
