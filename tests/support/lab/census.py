"""An inventory of a cluster's objects that detects data loss. It shares no code with pawl."""

import json
from typing import Any, NamedTuple

from support.lab.api_user import ApiUser

TRANSIENT = ("events", "leases", "componentstatuses", "certificatesigningrequests")
"""The resources whose objects expire or are not stored."""


class Key(NamedTuple):
    """An object. `resource` has the form "deployments.apps", or "pods" for the core group."""

    resource: str
    namespace: str
    name: str


Census = dict[Key, dict[str, Any]]


def take_census(user: ApiUser) -> Census:
    """Return every object that the API lists, except transient ones and the pods of controllers
    and kubelets, which a drain recreates. Raises `HTTPException` if a request fails."""

    def get(path: str) -> Any:
        return json.load(user.request("GET", path))

    paths = {"/api/v1": ""}
    for group in get("/apis")["groups"]:
        paths |= {f"/apis/{v['groupVersion']}": f".{group['name']}" for v in group["versions"]}
    census: Census = {}
    for path, suffix in paths.items():
        for resource in get(path)["resources"]:
            name = resource["name"]
            if "list" not in resource["verbs"] or name in TRANSIENT:
                continue
            for item in get(f"{path}/{name}").get("items", ()):  # 1.30 omits some empty lists.
                metadata = item["metadata"]
                if name != "pods" or not metadata.get("ownerReferences"):
                    key = Key(name + suffix, metadata.get("namespace", ""), metadata["name"])
                    census.setdefault(key, item)
    assert Key("namespaces", "", "kube-system") in census
    return census


def lost_objects(before: Census, after: Census) -> set[Key]:
    """Return the objects that are missing from `after`, or that have another UID there."""
    return {
        key
        for key, item in before.items()
        if key not in after or after[key]["metadata"]["uid"] != item["metadata"]["uid"]
    }
