"""Simulated Services and APIServices, and the other objects of the application health check."""

from collections.abc import Collection

from pawl.core.model.facts.workloads import ApiService
from pawl.core.model.kube import external_traffic
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import (
    CONTROLLER_KINDS,
    WatchedController,
    WatchedEndpoints,
    WatchedObject,
    WatchedService,
    WatchKind,
)
from pawl.simulator.kubernetes.objects import SimService
from pawl.simulator.world_state import WorldState


def application_objects(
    world: WorldState, pods: Collection[Pod]
) -> dict[WatchKind, dict[str, WatchedObject]]:
    """Return the cluster's controllers, Services, EndpointSlices and APIServices by kind."""
    objects: dict[WatchKind, dict[str, WatchedObject]] = {k: {} for k in CONTROLLER_KINDS.values()}
    for d in world.pods.deployments:
        if kind := CONTROLLER_KINDS.get(d.kind):
            is_rolling = d.revision and any(p.revision < d.revision for p in world.pods.pods_of(d))
            objects[kind][d.key] = WatchedController(
                name=d.key,
                desired=d.replicas,
                template=d.revision,
                is_updating=bool(is_rolling),
                max_unavailable=d.replicas // 4 if d.surges else None,
            )
    for daemon in world.pods.daemons:
        name = f"{daemon.namespace}/{daemon.owner}"
        objects["daemonsets"][name] = WatchedController(
            name=name, desired=sum(map(daemon.selects, world.nodes))
        )
    own = (SimService(d.name, d.key) for d in world.pods.deployments if d.service)
    services = (*world.services, *own)
    objects["endpoints"] = {e.name: e for e in (_endpoints(s, pods) for s in services)}
    objects["services"] = {}
    for d in world.pods.deployments:
        if d.service:
            name = f"{d.namespace}/Service/{d.name}"
            is_local = external_traffic.needs_local_endpoint(d.service_type, d.traffic_policy, {})
            objects["services"][name] = WatchedService(name=name, needs_local_endpoint=is_local)
    objects["api_services"] = {api.name: api for api in api_services(world)}
    return objects


def api_services(world: WorldState) -> tuple[ApiService, ...]:
    return tuple(
        ApiService(name=name, service=f"kube-system/Service/{name}", problem=problem)
        for name, problem in world.api_services.items()
    )


def _endpoints(service: SimService, pods: Collection[Pod]) -> WatchedEndpoints:
    name = f"{service.workload.partition('/')[0]}/Service/{service.name}"
    serving = (p for p in pods if p.workload == service.workload and p.ready and not p.terminating)
    ready = [p for p in serving if service.pods is None or p.name in service.pods]
    return WatchedEndpoints(
        name=name,
        service=name,
        ready=tuple(p.uid for p in ready),
        nodes=tuple(p.node for p in ready),
    )
