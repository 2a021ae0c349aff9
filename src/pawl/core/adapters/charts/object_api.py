"""Reads the objects of a Helm release, whatever their kind, and writes them in a dry run."""

from collections.abc import Iterable
from typing import NamedTuple

from pawl.core.adapters.charts.cluster import find_crd
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import segment
from pawl.core.formats.helm_patch import Json, Schema


class ObjectKey(NamedTuple):
    """The identity of an object, which does not depend on its API version."""

    group: str
    kind: str
    namespace: str
    name: str


def by_key(items: Iterable[Json], namespace: str) -> dict[ObjectKey, Json]:
    """Return the objects of a release in `namespace` by their identity."""
    found = {}
    for item in items:
        group, meta = str(item.get("apiVersion")).rpartition("/")[0], item["metadata"]
        own_namespace, name = str(meta.get("namespace") or namespace), str(meta.get("name"))
        found[ObjectKey(group, str(item["kind"]), own_namespace, name)] = item
    return found


class ObjectApi:
    """Finds each object's resource through discovery, and caches what the API server describes.

    Each method raises `PawlError` if a request fails.
    """

    def __init__(self, client: KubeClient) -> None:
        self._client = client
        self._documents: dict[str, Json] = {}

    async def read(self, key: ObjectKey, *items: Json | None) -> Json | None:
        """Return the live object in the first of the items' API versions that is served."""
        for item in filter(None, items):
            if path := await self._collection(key, item):
                return await self._client.find(f"{path}/{segment(key.name)}", Json)
        return None

    async def dry_run(self, key: ObjectKey, item: Json, live: Json | None) -> Json | None:
        """Return an object as the API server would store it in place of `live`, or None if its API
        is not served."""
        if not (path := await self._collection(key, item)):
            return None
        meta = {k: v for k, v in item["metadata"].items() if k != "namespace"}
        if live is None:
            return await self._client.send(
                "POST", path, item | {"metadata": meta}, Json, dry_run=True
            )
        meta["resourceVersion"] = live["metadata"]["resourceVersion"]
        path = f"{path}/{segment(key.name)}"
        return await self._client.send("PUT", path, item | {"metadata": meta}, Json, dry_run=True)

    async def merge_schema(self, key: ObjectKey, item: Json) -> Schema | None:
        """Return the schema of a built-in kind, or None for a kind that Helm has no type for."""
        resource = await self._resource(item)
        if resource is None or key.kind == "APIService":
            return None
        if key.group and await find_crd(self._client, f"{resource['name']}.{key.group}"):
            return None
        document = await self._document(f"/openapi/v3{_version_path(item)}")
        components = document.get("components", {}).get("schemas", {})
        for node in components.values():
            kinds = node.get("x-kubernetes-group-version-kind") or ()
            if any((each["group"], each["kind"]) == (key.group, key.kind) for each in kinds):
                return Schema(node, components)
        return None

    async def _collection(self, key: ObjectKey, item: Json) -> str | None:
        if (resource := await self._resource(item)) is None:
            return None
        namespace = f"/namespaces/{segment(key.namespace)}" if resource["namespaced"] else ""
        return f"{_version_path(item)}{namespace}/{segment(resource['name'])}"

    async def _resource(self, item: Json) -> Json | None:
        listed = (await self._document(_version_path(item))).get("resources") or ()
        return next((r for r in listed if r["kind"] == item["kind"] and "/" not in r["name"]), None)

    async def _document(self, path: str) -> Json:
        if path not in self._documents:
            self._documents[path] = await self._client.find(path, Json) or {}
        return self._documents[path]


def _version_path(item: Json) -> str:
    group, _, version = str(item.get("apiVersion")).rpartition("/")
    return f"/apis/{segment(group)}/{segment(version)}" if group else f"/api/{segment(version)}"
