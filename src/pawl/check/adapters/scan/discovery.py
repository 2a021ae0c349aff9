"""Discover the API resources that a cluster serves, and choose the version to list each in.

Aggregated discovery (Kubernetes 1.27 and later, KEP-3352) takes two requests. On older clusters,
each group version is queried separately. Discovery requests do not access resources, so they never
set the deprecated API metric.
"""

import asyncio
from collections.abc import Callable, Iterable

import msgspec

from pawl.check.scan.facts import ServedResource, UnavailableSource
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_common import NameRef

ACCEPT = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,"
    "application/json"
)

SKIPPED_RESOURCES = ("events", "componentstatuses")
"""Resources that are not scanned. Events are numerous and expire; ComponentStatus is not stored."""
SKIPPED_GROUPS = ("metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io")
"""API groups that are not scanned, because a metrics adapter computes their objects on request."""


class Resource(msgspec.Struct, frozen=True, kw_only=True):
    """An API resource in one version. `order` is 0 for the version that the API server prefers."""

    group: str
    version: str
    resource: str
    kind: str
    listable: bool
    order: int = 0

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def path(self) -> str:
        root = f"/apis/{self.group}" if self.group else "/api"
        return f"{root}/{self.version}/{self.resource}"

    @property
    def name(self) -> str:
        return f"{self.resource}.{self.group}" if self.group else self.resource


class _Kind(msgspec.Struct):
    kind: str = ""


class _Resource(msgspec.Struct, rename="camel"):
    resource: str = ""
    name: str = ""
    kind: str = ""
    response_kind: _Kind | None = None
    verbs: tuple[str, ...] = ()


class _Version(msgspec.Struct, rename="camel"):
    version: str = ""
    freshness: str = ""
    resources: tuple[_Resource, ...] = ()


class _Group(msgspec.Struct, rename="camel"):
    metadata: NameRef = msgspec.field(default_factory=NameRef)
    name: str = ""
    versions: tuple[_Version, ...] = ()
    preferred_version: _Version | None = None


class _Discovery(msgspec.Struct):
    """A discovery response: `items` for aggregated discovery, otherwise `groups` or `versions`."""

    kind: str = ""
    items: tuple[_Group, ...] = ()
    groups: tuple[_Group, ...] = ()
    versions: tuple[str, ...] = ()


class _Resources(msgspec.Struct):
    resources: tuple[_Resource, ...] = ()


async def discover(
    client: KubeClient,
) -> tuple[tuple[Resource, ...], tuple[UnavailableSource, ...]]:
    """Discover all API resources in all served versions.

    Returns:
        The resources, and an entry for each group version whose discovery failed.

    Raises:
        PawlError: The request for /api or /apis failed.
    """
    core, named_groups = await asyncio.gather(
        *(_get_discovery(client, path) for path in ("/api", "/apis"))
    )
    resources: list[Resource] = []
    failures: list[UnavailableSource] = []
    unaggregated: list[tuple[str, str, int]] = []
    for response in (core, named_groups):
        for group in response.items:
            for order, version in enumerate(group.versions):
                if version.freshness == "Stale":
                    failures.append(
                        _discovery_failure(
                            group.metadata.name, version.version, "its backend is unavailable"
                        )
                    )
                resources += _resources(
                    group.metadata.name, version.version, version.resources, order
                )
        for group in response.groups:
            preferred = group.preferred_version.version if group.preferred_version else ""
            ordered = sorted(group.versions, key=lambda v: v.version != preferred)
            unaggregated += [(group.name, v.version, order) for order, v in enumerate(ordered)]
        unaggregated += [("", version, order) for order, version in enumerate(response.versions)]

    async def discover_version(group: str, version: str, order: int) -> None:
        root = f"/apis/{group}/{version}" if group else f"/api/{version}"
        try:
            response = await client.get(root, _Resources)
        except PawlError as error:
            failures.append(_discovery_failure(group, version, str(error)))
            return
        plain = [r for r in response.resources if "/" not in r.name]
        resources.extend(_resources(group, version, plain, order))

    await asyncio.gather(*(discover_version(*group_version) for group_version in unaggregated))
    return tuple(resources), tuple(failures)


async def _get_discovery(client: KubeClient, path: str) -> _Discovery:
    body = await client.raw(path, accept=ACCEPT)
    try:
        return decode_json(body, _Discovery)
    except msgspec.DecodeError as error:
        raise PawlError(f"cannot decode the API server's response to {path}: {error}") from error


def _resources(
    group: str, version: str, resources: Iterable[_Resource], order: int
) -> list[Resource]:
    return [
        Resource(
            group=group,
            version=version,
            resource=r.resource or r.name,
            kind=r.response_kind.kind if r.response_kind else r.kind,
            listable="list" in r.verbs,
            order=order,
        )
        for r in resources
    ]


def _discovery_failure(group: str, version: str, why: str) -> UnavailableSource:
    name = f"{group}/{version}" if group else version
    return UnavailableSource(where=f"live/{name}", why=f"API discovery failed for {name}: {why}")


def to_served_facts(resources: Iterable[Resource]) -> list[ServedResource]:
    """Convert the API resources from Kubernetes API discovery to scan records, marking the
    preferred version of each resource."""
    listed = list(resources)
    best_order: dict[tuple[str, str], int] = {}
    for r in listed:
        name = r.group, r.resource
        best_order[name] = min(r.order, best_order.get(name, r.order))
    return [
        ServedResource(
            api_version=r.api_version,
            kind=r.kind,
            resource=r.resource,
            preferred=r.listable and r.order == best_order[r.group, r.resource],
        )
        for r in listed
    ]


def select_versions_to_list(
    resources: Iterable[Resource], is_deprecated: Callable[[Resource], bool]
) -> tuple[tuple[Resource, ...], tuple[Resource, ...]]:
    """Choose one API version in which to list each stored resource.

    Returns:
        The resources to list, each in its most preferred non-deprecated version, and the resources
            that must be skipped because all their versions are deprecated.
    """
    by_name: dict[tuple[str, str], list[Resource]] = {}
    for r in resources:
        if r.listable and r.resource not in SKIPPED_RESOURCES and r.group not in SKIPPED_GROUPS:
            by_name.setdefault((r.group, r.resource), []).append(r)
    chosen, skipped = [], []
    for versions in by_name.values():
        current = sorted((r for r in versions if not is_deprecated(r)), key=lambda r: r.order)
        if current:
            chosen.append(current[0])
        else:
            skipped.append(versions[0])
    return tuple(chosen), tuple(skipped)
