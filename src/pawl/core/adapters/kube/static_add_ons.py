"""Reads the add-ons that run as static pods, from their mirror pods."""

from __future__ import annotations

from collections.abc import Sequence

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import PodImages
from pawl.core.model.facts.add_ons import from_instances
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.kube.api_common import ApiStruct, BriefMeta
from pawl.core.model.kube.api_pods import ReadyPart


class _Pod(ApiStruct, frozen=True, kw_only=True):
    metadata: BriefMeta = BriefMeta()
    spec: PodImages = PodImages()
    status: ReadyPart = ReadyPart()


async def read_static_add_ons(client: KubeClient, workloads: Sequence[str]) -> list[AddOn]:
    """Return an add-on for each "NAMESPACE/Pod/NAME" in `workloads` that has a mirror pod.

    The kubelet names a mirror pod NAME-NODE, and makes the Node its owner.
    """
    found = []
    for workload in workloads:
        namespace, kind, name = workload.split("/")
        if kind != "Pod":
            continue
        instances = [
            (tuple((c.name, c.image) for c in pod.spec.containers or ()), pod.status.ready)
            for pod in await client.list_all(f"/api/v1/namespaces/{namespace}/pods", _Pod)
            if (owner := pod.metadata.controller)
            and (owner.kind, pod.metadata.name) == ("Node", f"{name}-{owner.name}")
        ]
        if instances:
            found.append(from_instances(workload, instances))
    return found
