"""The data that a rehearsal observes in each stage."""

from collections.abc import Iterator
from typing import Any, Literal, NamedTuple
from urllib.parse import quote

import msgspec

Json = dict[str, Any]
API_SERVER = "kube-apiserver"
CONTROLLER_MANAGER = "kube-controller-manager"
SCHEDULER = "kube-scheduler"
CANARY_NAMESPACE = "pawl-rehearsal"
_STORAGE_PREFIXES = {
    "nodes": "minions",
    "services": "services/specs",
    "endpoints": "services/endpoints",
    "replicationcontrollers": "controllers",
    "ingresses.networking.k8s.io": "ingress",
}
"""The resources whose etcd keys do not start with their name (`SpecialDefaultResourcePrefixes` in
Kubernetes, pkg/kubeapiserver/default_storage_factory_builder.go)."""


class Key(NamedTuple):
    """Identifies an object. `resource` has the form "deployments.apps" or "pods"."""

    resource: str
    namespace: str
    name: str

    @property
    def path(self) -> str:
        """Return "namespace/name", or the name of a cluster-scoped object."""
        return f"{self.namespace}/{self.name}".lstrip("/")


class Resource(msgspec.Struct, frozen=True, kw_only=True):
    """One resource of the API, in its preferred version."""

    api_version: str
    plural: str
    kind: str

    @property
    def name(self) -> str:
        """Return the resource's name with its group, such as "deployments.apps"."""
        return f"{self.plural}.{self.api_version.rpartition('/')[0]}".rstrip(".")

    def url(self, namespace: str = "", name: str = "") -> str:
        """Return the URL path of the collection, or of the object `name`."""
        root = "/apis" if "/" in self.api_version else "/api"
        scope = ("namespaces", namespace) if namespace else ()
        parts = (quote(part, safe="") for part in (*scope, self.plural, name) if part)
        return "/".join((root, self.api_version, *parts))


class Probe(NamedTuple):
    """Identifies a dry-run request across stages.

    Attributes:
        action: "update" or "create" for the object itself, and "pod" for a workload's pod.
        subject: The object, such as "Service shop/web". One pod represents all pods of its owner.
    """

    action: Literal["update", "create", "pod"]
    subject: str


class Outcome(msgspec.Struct, frozen=True):
    """The response to a probe. It omits the messages, because their wording changes between
    versions and because they quote values.

    Attributes:
        status: The HTTP status of a rejection, or 0 if the request was accepted.
        fields: The paths of the invalid fields.
        warnings: The path of the field that each warning starts with, or "" if it has none.
        denied_by: The admission policy or plugin that rejected the request, or "" if unknown.
        dropped: The paths of the fields that the API server removed from a new pod.
    """

    status: int = 0
    fields: frozenset[str] = frozenset()
    warnings: frozenset[str] = frozenset()
    denied_by: str = ""
    dropped: frozenset[str] = frozenset()

    @property
    def cause(self) -> str:
        """Return the cause of a rejection, for a message."""
        source = f"denied by {self.denied_by}" if self.denied_by else f"HTTP status {self.status}"
        return ", ".join((source, *sorted(self.fields)))


class Write(NamedTuple):
    """One type of write request by a control plane component."""

    user: str
    verb: str
    resource: str


class Observation(msgspec.Struct, kw_only=True):
    """The state of the sandbox at the end of a stage.

    Attributes:
        unlistable: The HTTP status for each resource that could not be listed.
        stored: The keys in etcd, without the API server's prefix.
        unreadable: The objects that make their resource unlistable.
        timed_out: The probes that the API server did not process. They are not in `probes`.
        webhook_calls: The API server's own calls to webhooks with `failurePolicy: Fail`, as
            (webhook, resource). `startup_calls` has those that it made before it was ready.
        deleted_by: The user that deleted each object.
        rejected_writes: The number of rejections for each type of write.
        denied_by: The policy or plugin that last rejected each type of write, or "" if unknown.
        unsettled: The writes that were still continuing when the stage timed out.
    """

    resources: dict[str, Resource] = {}
    objects: dict[Key, Json] = {}
    unlistable: dict[str, int] = {}
    stored: frozenset[str] = frozenset()
    unreadable: list[Key] = []
    probes: dict[Probe, Outcome] = {}
    timed_out: frozenset[Probe] = frozenset()
    webhook_calls: frozenset[tuple[str, str]] = frozenset()
    startup_calls: frozenset[tuple[str, str]] = frozenset()
    deleted_by: dict[Key, str] = {}
    rejected_writes: dict[Write, int] = {}
    denied_by: dict[Write, str] = {}
    unsettled: frozenset[Write] = frozenset()

    def of(self, resource: str) -> dict[Key, Json]:
        """Return the objects of one resource."""
        return {key: value for key, value in self.objects.items() if key.resource == resource}

    def stored_objects(self, resource: str) -> list[Key]:
        """Return the objects of one resource that are in etcd, even if no API serves them."""
        plural, _, group = resource.partition(".")
        # The keys of custom resources start with their group, and those of built-in ones do not.
        for prefix in (f"{group}/{plural}/", f"{_STORAGE_PREFIXES.get(resource, plural)}/"):
            if paths := [key.removeprefix(prefix) for key in self.stored if key.startswith(prefix)]:
                return [Key(resource, *path.rpartition("/")[::2]) for path in sorted(paths)]
        return []

    def subject(self, key: Key) -> str:
        """Return the name of an object for findings, such as "Deployment shop/web"."""
        return f"{self.resources[key.resource].kind} {key.path}"

    def url(self, key: Key) -> str:
        """Return the URL path of an object."""
        return self.resources[key.resource].url(key.namespace, key.name)


def field(value: Any, *path: str) -> Any:
    """Return a nested field of an object, or None if any part of the path is absent."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def lost_fields(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of the outermost fields that have a value in `old` and none in `new`."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name, value in old.items():
            if path or name not in ("metadata", "status"):
                yield from lost_fields(value, new.get(name), f"{path}.{name}".lstrip("."))
    elif isinstance(old, list) and isinstance(new, list):
        for pair in zip(old, new, strict=False):  # Admission plugins append items.
            yield from lost_fields(*pair, path=f"{path}[]")
    elif old and new is None:
        yield path


def controller_of(value: Json) -> Json:
    """Return the owner reference of the object's controller, or {} if it has none."""
    owners = value["metadata"].get("ownerReferences") or ()
    return next((owner for owner in owners if owner.get("controller")), {})


def is_generated(value: Json) -> bool:
    """Return whether a built-in controller creates the object from another one."""
    return controller_of(value).get("apiVersion") in ("v1", "apps/v1", "batch/v1")


def is_ready(value: Json) -> bool:
    """Return whether a node or a pod has the condition Ready."""
    conditions = field(value, "status", "conditions") or ()
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
