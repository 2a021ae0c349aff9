"""Converts controllers, Services, EndpointSlices and APIServices for the health check."""

import sys
import zlib
from contextlib import suppress

import msgspec

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import ApiServiceObject, EndpointSlice, WorkloadStatus
from pawl.core.adapters.kube.paths import segment
from pawl.core.model.facts.workloads import ApiService
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.api_common import ApiObject, ApiStruct
from pawl.core.model.kube.api_objects import RollingPart, ServicePart, StrategyPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.quantity import int_or_percent, resolve_int_or_percent
from pawl.core.model.text import single_line
from pawl.core.ports.watch import WatchedController, WatchedEndpoints, WatchedService

ENDPOINT_SLICES = "/apis/discovery.k8s.io/v1/endpointslices"
SERVICE_LABEL = "kubernetes.io/service-name"


class _ControllerSpec(ApiStruct, frozen=True, kw_only=True):
    replicas: int = 1
    strategy: StrategyPart | None = None
    update_strategy: StrategyPart | None = None
    template: msgspec.Raw = msgspec.Raw(b"{}")


class ControllerObject(ApiObject, frozen=True, kw_only=True):
    """A Deployment, StatefulSet or DaemonSet whose pod template is not decoded."""

    spec: _ControllerSpec = _ControllerSpec()
    status: WorkloadStatus = WorkloadStatus()


def controller_of(kind: str, controller: ControllerObject) -> WatchedController:
    meta, status = controller.metadata, controller.status
    desired = status.desired_scheduled if kind == "DaemonSet" else controller.spec.replicas
    template = str(controller.spec.template, errors="replace")
    return WatchedController(
        name=f"{meta.namespace}/{kind}/{meta.name}",
        desired=0 if meta.deleted else desired,
        template=zlib.crc32(controller.spec.template),
        max_unavailable=_max_unavailable(controller.spec, desired),
        ignores_exclusion=external_traffic.ignores_exclusion(kind, meta.name, [template]),
        is_updating=status.observed_generation < meta.generation
        or status.updated_replicas < status.replicas
        or status.updated_scheduled < status.desired_scheduled,
    )


def _max_unavailable(spec: _ControllerSpec, desired: int) -> int | None:
    """Return the limit of a rolling update, rounded up, or None for another strategy."""
    strategy = spec.strategy or spec.update_strategy
    if strategy and strategy.type == "RollingUpdate":
        with suppress(ValueError):
            limit = int_or_percent((strategy.rolling_update or RollingPart()).max_unavailable)
            return resolve_int_or_percent(limit or "1", desired, round_up=True)
    return None


def service_of(service: ServicePart) -> WatchedService:
    name = f"{service.metadata.namespace}/Service/{service.metadata.name}"
    return WatchedService(name=name, needs_local_endpoint=service.needs_local_endpoint)


def endpoints_of(endpoints: EndpointSlice) -> WatchedEndpoints:
    meta = endpoints.metadata
    service = (meta.labels or {}).get(SERVICE_LABEL)
    # The API defines a missing value as ready.
    ready = [e for e in endpoints.endpoints or () if e.conditions.ready is not False]
    return WatchedEndpoints(
        name=f"{meta.namespace}/{meta.name}",
        service=f"{meta.namespace}/Service/{service}" if service else "",
        ready=tuple(
            e.target_ref.uid if e.target_ref and e.target_ref.kind == "Pod" else "" for e in ready
        ),
        nodes=tuple(sys.intern(e.node_name or "") for e in ready),
    )


async def endpoint_slices(client: KubeClient, namespace: str, service: str) -> list[EndpointSlice]:
    """Return the EndpointSlices of one Service. Raises `PawlError` if the list fails."""
    path = f"/apis/discovery.k8s.io/v1/namespaces/{segment(namespace)}/endpointslices"
    selector = {"labelSelector": f"{SERVICE_LABEL}={service}"}
    return await client.list_all(path, EndpointSlice, selector)


async def read_unavailable_apis(client: KubeClient) -> tuple[ApiService, ...]:
    """Return the aggregated APIs that are unavailable. Raises `PawlError` if the list fails."""
    listed = await client.list_all(PATHS["APIService"], ApiServiceObject, followed=True)
    return tuple(api for api in map(api_service_of, listed) if api.service and api.problem)


def api_service_of(api: ApiServiceObject) -> ApiService:
    service, condition = api.spec.service, api.available
    return ApiService(
        name=api.metadata.name,
        service=f"{service.namespace}/Service/{service.name}" if service else "",
        problem="" if condition.status == "True" else single_line(condition.reason or "no status"),
    )
