"""Converts individual Kubernetes API objects to the structs of the workload snapshot."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from pawl.core.formats.workloads.pod_spec import MATCH_NOTHING, node_terms
from pawl.core.model.kube import api_objects as o
from pawl.core.model.kube.api_common import SelectorPart
from pawl.core.model.kube.facts import (
    AdmissionWebhook,
    Budget,
    Claim,
    FluxUnit,
    NetworkPolicy,
    Node,
    NodeTerm,
    Peer,
    Quota,
    Service,
    StorageClass,
    Volume,
)
from pawl.core.model.kube.owners import PARENT_POD
from pawl.core.model.kube.quantity import int_or_percent, parse, parse_resource

_BASIC = ("cpu", "memory", "ephemeral-storage", "pods")

NEEDED_TO_MOVE = (
    ("", "pods"),
    ("", "pods/binding"),
    ("", "pods/eviction"),
    ("", "nodes"),
    ("apps", "replicasets"),
    ("coordination.k8s.io", "leases"),
    ("discovery.k8s.io", "endpointslices"),
)
"""The API resources that must be writable so that a pod can be evicted and its replacement can
serve traffic from another node."""


# -- nodes, storage and Services -------------------------------------------------------------------


def node(item: o.NodePart) -> Node:
    allocatable = {
        name: parse_resource(name, quantity)
        for name, quantity in (item.status.allocatable or {}).items()
    }
    return Node(
        name=item.metadata.name,
        labels=item.metadata.labels or {},
        manual_labels=item.metadata.manual_labels,
        taints=item.spec.taints or (),
        unschedulable=item.spec.unschedulable,
        ready=item.status.ready,
        cpu=allocatable.get("cpu", 0),
        memory=allocatable.get("memory", 0),
        disk=allocatable.get("ephemeral-storage", 0),
        pods=allocatable.get("pods", 110),
        extended=tuple(sorted((n, a) for n, a in allocatable.items() if n not in _BASIC)),
        version=item.status.node_info.kubelet.removeprefix("v"),
    )


def attach_limits(item: o.CsiNodePart) -> tuple[tuple[str, int], ...]:
    """Return the maximum number of volumes that the node can attach, by CSI driver."""
    return tuple(
        (d.name, parse_resource(f"volumes of {d.name}", d.allocatable.count))
        for d in item.spec.drivers or ()
        if d.allocatable is not None and d.allocatable.count is not None
    )


def storage_class(item: o.StorageClassPart) -> StorageClass:
    return StorageClass(
        name=item.metadata.name,
        topologies=tuple(
            NodeTerm(
                expressions=tuple(
                    replace(e.to_requirement(), operator="In") for e in t.expressions or ()
                )
            )
            for t in item.allowed_topologies or ()
        ),
    )


def volume(item: o.PersistentVolumePart) -> Volume:
    affinity = item.spec.node_affinity
    required = affinity.required if affinity else None
    was_bound = item.spec.claim_ref is not None and bool(item.spec.claim_ref.uid)
    return Volume(
        name=item.metadata.name,
        uid=item.metadata.uid,
        retained=was_bound and item.spec.persistent_volume_reclaim_policy == "Retain",
        node_terms=node_terms((required.terms if required else None) or ()),
        driver=plugin.driver if (plugin := item.spec.csi or item.spec.flex_volume) else "",
        local=item.spec.local is not None or item.spec.host_path is not None,
    )


def claim(item: o.ClaimPart) -> Claim:
    owner = item.metadata.controller
    return Claim(
        namespace=item.metadata.namespace,
        name=item.metadata.name,
        volume=item.spec.volume_name,
        modes=item.spec.access_modes or (),
        storage_class=item.spec.storage_class_name or "",
        ephemeral=owner is not None and owner.kind == PARENT_POD,
        terminating=item.metadata.deleted is not None,
    )


def service(item: o.ServicePart) -> Service:
    spec = item.spec
    return Service(
        namespace=item.metadata.namespace,
        name=item.metadata.name,
        selector=tuple((spec.selector or {}).items()),
        ports=tuple(p.port for p in spec.ports or ()),
        ips=tuple(i for i in spec.cluster_ips or () if i and i != "None"),
        type=spec.type,
        external_name=spec.external_name,
        needs_local_endpoint=item.needs_local_endpoint,
    )


# -- policies and other constraints ----------------------------------------------------------------


def budget(item: o.BudgetPart) -> Budget:
    return Budget(
        namespace=item.metadata.namespace,
        name=item.metadata.name,
        selector=item.spec.selector.to_selector() if item.spec.selector else None,
        operator=item.metadata.custom_owner,
        min_available=int_or_percent(item.spec.min_available),
        max_unavailable=int_or_percent(item.spec.max_unavailable),
        always_allow=item.spec.unhealthy == "AlwaysAllow",
        sync_failed=item.sync_failed,
    )


def policy(item: o.PolicyPart) -> NetworkPolicy:
    spec = item.spec
    return NetworkPolicy(
        namespace=item.metadata.namespace,
        name=item.metadata.name,
        subject=spec.pod_selector.to_selector() if spec.pod_selector else MATCH_NOTHING,
        egress=_peers(p for rule in spec.egress or () for p in rule.to or ()),
        ingress=_peers(p for rule in spec.ingress or () for p in rule.peers or ()),
    )


def _peers(parts: Iterable[o.PeerPart]) -> tuple[Peer, ...]:
    """Convert the peers of a NetworkPolicy rule, keeping only those that select specific pods. A
    peer with an empty selector is no evidence of a dependency between workloads."""
    return tuple(
        Peer(
            pods=p.pod_selector.to_selector(),
            namespaces=p.namespace_selector.to_selector() if p.namespace_selector else None,
        )
        for p in parts
        if p.pod_selector is not None and not p.pod_selector.to_selector().empty
    )


def quota(item: o.QuotaPart) -> Quota | None:
    """Return the remaining capacity of a ResourceQuota.

    Return None for a scoped quota, because pawl does not read the pod fields that scopes depend on.
    """
    if item.spec.scopes or item.spec.scope_selector:
        return None
    hard, used = item.spec.hard or {}, item.status.used or {}

    def left(names: tuple[str, ...], unit: float = 1.0) -> int | None:
        found = [parse(hard[n], unit) - parse(used.get(n, 0), unit) for n in names if n in hard]
        return min(found, default=None)

    return Quota(
        namespace=item.metadata.namespace,
        name=item.metadata.name,
        pods=left(("pods", "count/pods")),
        cpu=left(("cpu", "requests.cpu"), 1e-3),
        memory=left(("memory", "requests.memory")),
        cpu_limit=left(("limits.cpu",), 1e-3),
        memory_limit=left(("limits.memory",)),
        replica_sets=left(("count/replicasets.apps",)),
    )


def hooks(item: o.HooksPart) -> Iterator[AdmissionWebhook]:
    for hook in item.webhooks or ():
        backend = hook.client_config.service
        rules = [r for r in hook.rules or () if {"CREATE", "*"} & set(r.operations)]
        yield AdmissionWebhook(
            name=f"{item.metadata.name}/{hook.name}",
            service=backend.key if backend else "",
            fails_closed=hook.failure_policy == "Fail",
            pods=any(r.matches("", "pods") for r in rules),
            evictions=any(r.matches("", "pods/eviction") for r in rules),
            namespaces=(hook.namespaces or SelectorPart()).to_selector(),
            objects=(hook.objects or SelectorPart()).to_selector(),
            conditional=bool(hook.match_conditions),
            resources=tuple(
                resource
                for group, resource in NEEDED_TO_MOVE
                if any(rule.matches(group, resource) for rule in hook.rules or ())
            ),
        )


def flux_unit(kind: str, item: o.FluxPart) -> FluxUnit:
    ns = item.metadata.namespace
    return FluxUnit(
        kind=kind,
        namespace=ns,
        name=item.metadata.name,
        depends_on=tuple(f"{d.namespace or ns}/{d.name}" for d in item.spec.depends_on or ()),
    )
