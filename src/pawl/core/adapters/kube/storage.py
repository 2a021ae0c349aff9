"""Reads the resources of the installed storage systems (`STORAGE_RESOURCES`)."""

from typing import Any

from msgspec.structs import replace

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import ApiGroup
from pawl.core.adapters.kube.paths import segment
from pawl.core.formats.workloads.storage_systems import (
    STORAGE_RESOURCES,
    StorageResource,
    storage_items,
)
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.api_common import ApiStruct
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.facts import HOSTNAME
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.storage import StorageItem


class _Groups(ApiStruct, frozen=True, kw_only=True):
    groups: tuple[ApiGroup, ...] | None = None


async def read_storage(client: KubeClient) -> tuple[StorageItem, ...]:
    """Implement `WorkloadReader.read_storage`. Without a storage system, this takes one request."""
    served = {g.name: g for g in (await client.find("/apis", _Groups) or _Groups()).groups or ()}
    found: list[StorageItem] = []
    for row in (r for r in STORAGE_RESOURCES if r.group in served):
        try:
            objects = await _list(client, row, served[row.group])
        except PawlError as error:
            name, why = row.resource, str(error)
            found.append(StorageItem(system=row.system, name=name, state="unknown", error=why))
        else:
            found += (item for o in objects for item in storage_items(row, o))
    nodes = await client.list_all(PATHS["Node"], NodePart, followed=True) if found else []
    names = {(n.metadata.labels or {}).get(HOSTNAME, ""): n.metadata.name for n in nodes}
    names |= {n.metadata.name: n.metadata.name for n in nodes} | {"": ""}
    # A system takes a while to notice that a node was deleted, and reports good health until then.
    return tuple(
        replace(i, node=names[i.node])
        if i.node in names
        else replace(i, node="", state=f"on deleted node {i.node}")
        for i in found
        if i.node in names or not i.is_stale
    )


async def _list(client: KubeClient, row: StorageResource, group: ApiGroup) -> list[dict[str, Any]]:
    if row.selector:
        return await client.list_all(PATHS["Pod"], dict[str, Any], {"labelSelector": row.selector})
    for served in group.versions or ():  # Not every version of a group has every resource.
        path = f"/apis/{row.group}/{segment(served.version)}/{row.resource}"
        try:
            return await client.list_all(path, dict[str, Any])
        except KubeRefused as error:
            if error.code != 404:
                raise
    return []
