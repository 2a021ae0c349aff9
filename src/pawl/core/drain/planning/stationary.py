"""Finds the workloads and Services whose Ready pods all stay on their nodes during a drain.

A reboot, a containerd upgrade or the deletion of a machine stops those pods without an eviction.
"""

from collections import defaultdict
from typing import NamedTuple

from pawl.core.drain.planning.service_endpoints import service_endpoints
from pawl.core.model.kube.facts import Pod, Workloads


class Stationary(NamedTuple):
    """A workload or a Service, and the nodes that serve it.

    Attributes:
        subject: "namespace/Kind/name".
        workload: The owner of one of its pods.
        needs_local_endpoint: Whether it also fails if its nodes leave the load balancer.
    """

    subject: str
    workload: str
    nodes: frozenset[str]
    needs_local_endpoint: bool = False


def find_stationary(facts: Workloads) -> list[Stationary]:
    """Return the DaemonSets, the workloads with a fixed `nodeName`, and the Services that only they
    serve. A Service is omitted if it can fail only together with its workload."""
    staying = {c.key for c in facts.controllers if c.kind == "DaemonSet" or c.pinned}
    pods: dict[str, list[Pod]] = defaultdict(list)
    for pod in facts.pods:
        if pod.owner in staying and pod.ready and not (pod.terminating or pod.mirror):
            pods[pod.owner].append(pod)
    found = {key: Stationary(key, key, frozenset(p.node for p in pods[key])) for key in pods}
    for service, ready, usable in service_endpoints(facts):
        serving = usable or ready
        if not serving or any(pod.owner not in pods for pod in serving):
            continue
        owner, nodes = serving[0].owner, frozenset(pod.node for pod in serving)
        if service.needs_local_endpoint or nodes != found[owner].nodes:
            subject = f"{service.namespace}/Service/{service.name}"
            found[subject] = Stationary(subject, owner, nodes, service.needs_local_endpoint)
    return list(found.values())
