"""List workloads and their pods one page at a time, keeping only the inventory's fields."""

import sys
from collections import defaultdict
from collections.abc import Iterable

import msgspec

from pawl.check.adapters.inventory.objects import Controller
from pawl.check.inventory import images
from pawl.check.inventory.facts import Container, WorkloadFact
from pawl.check.ownership import owner_of
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.kube.api_common import MetaPart
from pawl.core.model.kube.api_pods import PodPart, PodSpecPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.owners import top_level_owner

CONTROLLERS = ("Deployment", "StatefulSet", "DaemonSet", "CronJob")
DNS = ("coredns/coredns", "coredns")
Key = tuple[str, str, str]
"""The (kind, namespace, name) of a workload."""


async def controllers(
    client: KubeClient, kind: str
) -> tuple[list[WorkloadFact], list[tuple[str, str]]]:
    """Return the workloads of one kind, and the (namespace, name) of CoreDNS's ConfigMaps."""
    found: list[WorkloadFact] = []
    corefile_refs: list[tuple[str, str]] = []
    async for page in client.pages(PATHS[kind], Controller):
        for controller in page:
            template = controller.spec.pods
            found.append(
                _fact(kind, controller.metadata, template.spec, template.metadata.labels,
                      template.metadata.annotations)
            )  # fmt: skip
            corefile_refs += _corefiles(controller.metadata.namespace, template.spec)
    return found, corefile_refs


async def pods(client: KubeClient) -> tuple[dict[Key, list[tuple[str, str]]], list[WorkloadFact]]:
    """List all pods and group them by workload.

    Returns:
        The (UID, node) of each workload's running pods, and the workloads whose kind is not in
            `CONTROLLERS`: bare pods, static pods, Jobs and pods created by other controllers.
    """
    running: dict[Key, list[tuple[str, str]]] = defaultdict(list)
    others: dict[Key, WorkloadFact] = {}
    async for page in client.pages(PATHS["Pod"], PodPart):
        for pod in page:
            key = _top_level_owner(pod)
            if not pod.status.finished:
                running[key].append((pod.metadata.uid, sys.intern(pod.spec.node_name)))
            if key[0] not in CONTROLLERS and key not in others:
                fact = _fact(key[0], pod.metadata, pod.spec, None, None)
                others[key] = msgspec.structs.replace(fact, name=key[2])
    return running, list(others.values())


def with_pods(
    found: Iterable[WorkloadFact], running: dict[Key, list[tuple[str, str]]]
) -> tuple[WorkloadFact, ...]:
    return tuple(
        msgspec.structs.replace(w, pods=tuple(running.get((w.kind, w.namespace, w.name), ())))
        for w in found
    )


def _top_level_owner(pod: PodPart) -> Key:
    """Return the workload that owns a pod, or the pod itself if it has no controller.

    A ReplicaSet resolves to its Deployment, and a Job to its CronJob. The node name suffix is
    removed from the name of a static pod.
    """
    meta = pod.metadata
    owner = meta.controller
    if owner is None:
        return ("Pod", meta.namespace, meta.name)
    if owner.kind == "Node":
        return ("Pod", meta.namespace, meta.name.removesuffix(f"-{owner.name}"))
    kind, name = top_level_owner(owner.kind, owner.name, meta.labels)
    stem, dash, number = name.rpartition("-")
    if kind == "Job" and dash and number.isdigit() and len(number) >= 8:
        return ("CronJob", meta.namespace, stem)
    return (kind, meta.namespace, name)


def _fact(
    kind: str,
    meta: MetaPart,
    spec: PodSpecPart,
    labels: dict[str, str] | None,
    annotations: dict[str, str] | None,
) -> WorkloadFact:
    """Build the inventory record of a workload. Information that the workload's own labels and
    annotations lack is taken from its pod template."""
    object_labels = meta.labels or {}
    containers = (*(spec.containers or ()), *(spec.init_containers or ()))
    return WorkloadFact(
        kind=kind,
        namespace=sys.intern(meta.namespace),
        name=meta.name,
        service_account=spec.service_account or "default",
        token=spec.token,
        containers=tuple(Container(name=c.name, image=sys.intern(c.image)) for c in containers),
        owner=owner_of(meta.annotations, meta.labels) or owner_of(annotations, labels),
        release=meta.helm_release,
        chart=object_labels.get("helm.sh/chart", ""),
        app=object_labels.get("app.kubernetes.io/name", ""),
        version_label=object_labels.get("app.kubernetes.io/version", ""),
    )


def _corefiles(namespace: str, spec: PodSpecPart) -> list[tuple[str, str]]:
    if not any(images.parse(c.image).has_suffix(end) for c in spec.containers or () for end in DNS):
        return []
    return [(namespace, v.config_map.name) for v in spec.volumes or () if v.config_map]
