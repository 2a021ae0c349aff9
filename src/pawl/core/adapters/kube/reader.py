"""Reads nodes, pods, PDBs, workloads and Lease holders from the Kubernetes API."""

import asyncio
import sys
from collections import Counter, defaultdict
from collections.abc import Awaitable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Protocol

import msgspec

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.helm_add_ons import read_release
from pawl.core.adapters.kube.mirror_pods import read_static_add_ons
from pawl.core.adapters.kube.nodes import NodeReader
from pawl.core.adapters.kube.objects import LeaseObject, WorkloadObject
from pawl.core.adapters.kube.pods import CORDONED_BY
from pawl.core.adapters.kube.rollouts import as_add_on
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION, SCALE_DOWN_PREVIOUS
from pawl.core.model.facts.workloads import AddOn, DisruptionBudget, Workload
from pawl.core.model.kube.api_objects import BudgetPart, BudgetStatusPart, NodePart
from pawl.core.model.kube.api_pods import PlacedPod
from pawl.core.model.kube.facts import ZONE
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.owners import top_level_owner
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.machines import ApiWorker, GroupHost, HostConfig
from pawl.core.model.version import parse_reported_version
from pawl.core.ports.lease import LEASES
from pawl.core.ports.shared_call import SharedCall

WORKLOAD_KINDS = ("Deployment", "StatefulSet", "DaemonSet")
MAX_CONCURRENT_NODE_LISTS = 3
"""Limits the load on the API server when many steps poll the nodes. A limit above 1 keeps one slow
request from delaying the safety checks of another step."""


class PodFact(msgspec.Struct, frozen=True, gc=False):
    """The few pod fields that pawl needs to describe the cluster state. Repeated strings are
    interned to save memory.

    `owner` is the (kind, name) of the pod's controller, with a ReplicaSet replaced by its
    Deployment.
    """

    namespace: str
    node: str
    owner: tuple[str, str]
    finished: bool
    ready: bool
    runs_to_completion: bool


class KubeFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Cluster state read from the Kubernetes API. `leases` maps a component to its leader."""

    nodes: tuple[Node, ...] = ()
    budgets: tuple[DisruptionBudget, ...] = ()
    workloads: tuple[Workload, ...] = ()
    add_ons: tuple[AddOn, ...] = ()
    leases: dict[str, str] = {}
    unread: tuple[Unread, ...] = ()


class SourceReader(Protocol):
    async def __call__[T](self, source: str, work: Awaitable[T], empty: T) -> T: ...


def source_reader(unread: list[Unread]) -> SourceReader:
    """Return a wrapper that awaits one query of the cluster. If the query fails, the wrapper
    appends the error to the list `unread` and returns an empty value."""

    async def read_source[T](source: str, work: Awaitable[T], empty: T) -> T:
        try:
            return await work
        except PawlError as error:
            unread.append(Unread(source=source, why=str(error)))
            return empty

    return read_source


def _holders(leases: Iterable[LeaseObject]) -> dict[str, str]:
    return {o.metadata.name: o.spec.holder or "" for o in leases}


class KubeReader:
    """Reads cluster state from the Kubernetes API. A failed request does not affect the others."""

    def __init__(
        self,
        client: KubeClient,
        add_ons: Sequence[str] = (),
        configured: Sequence[AddOnConfig] = (),
    ) -> None:
        """Create the reader. `add_ons` names the workloads to report as cluster add-ons too, and
        `configured` is the section of pawl.yaml that names the Helm releases."""
        self._releases = [add_on for add_on in configured if add_on.release]
        self._client, self._add_ons = client, add_ons
        self._refreshes: SharedCall[KubeFacts] = SharedCall(MAX_CONCURRENT_NODE_LISTS)
        self._polls: SharedCall[KubeFacts] = SharedCall()
        self._nodes = NodeReader(client)

    async def list_nodes(self, names: Collection[str] | None = None) -> list[NodePart]:
        """Clear the list cache, and list the nodes ahead of a call to `read`. See
        `NodeReader.poll` for `names`."""
        self._client.gathered.forget()
        return await self._nodes.poll(names)

    async def read(
        self,
        hosts: Sequence[HostConfig],
        listed: list[NodePart] | None = None,
        names: Collection[str] | None = None,
    ) -> KubeFacts:
        """Clear the list cache and read all cluster state that the Kubernetes API provides.

        While a run moves pods, pods and related objects come from the watch cache. Leases are
        always requested from the API. `listed` is the result of a preceding `list_nodes`. See
        `NodeReader.poll` for `names`.
        """

        async def read_nodes() -> list[NodePart]:
            return await self._nodes.poll(names) if listed is None else listed

        if listed is None:
            self._client.gathered.forget()
        unread: list[Unread] = []
        read_source = source_reader(unread)
        every = self._client.list_all
        list_cached = partial(every, followed=True)
        none: list[WorkloadObject] = []
        sets: list[list[WorkloadObject]]
        nodes, pods, budgets, leaders = await asyncio.gather(
            read_source("nodes", read_nodes(), []),
            read_source("pods", self._pods(), []),
            read_source(
                "disruption budgets", list_cached(PATHS["PodDisruptionBudget"], BudgetPart), []
            ),
            read_source("leases in kube-system", every(LEASES, LeaseObject), []),
        )
        sets = await asyncio.gather(
            *(
                read_source(kind, list_cached(PATHS[kind], WorkloadObject), none)
                for kind in WORKLOAD_KINDS
            )
        )
        static = await read_source(
            "static pods", read_static_add_ons(self._client, self._add_ons), []
        )
        pod_counts = Counter(p.node for p in pods if not p.finished)
        by_kind = dict(zip(WORKLOAD_KINDS, sets, strict=True))
        releases = [
            await read_source(
                f"Helm release {a.release}", read_release(self._client, a, by_kind), None
            )
            for a in self._releases
        ]
        return KubeFacts(
            nodes=_nodes(nodes, pod_counts, hosts),
            budgets=tuple(map(_budget, budgets)),
            workloads=_workloads(by_kind, pods),
            add_ons=tuple(
                as_add_on(kind, o)
                for kind, objects in sorted(by_kind.items())
                for o in objects
                if f"{o.metadata.namespace}/{kind}/{o.metadata.name}" in self._add_ons
            )
            + tuple(filter(None, (*static, *releases))),
            leases=_holders(leaders),
            unread=tuple(unread),
        )

    async def refresh(
        self,
        hosts: Sequence[HostConfig],
        before: ClusterState,
        names: Collection[str] | None = None,
    ) -> KubeFacts:
        """Read only nodes and Leases, whose number does not grow with the number of pods.

        The pod count of each node is copied from `before`, or from the `before` of a concurrent
        caller that shares the requests. See `NodeReader.poll` for `names`.
        """
        if names:
            return await self._refresh(hosts, before, names)
        shared = self._refreshes if names is None else self._polls
        return await shared.call(lambda _: self._refresh(hosts, before, names))

    async def read_node(self, known: Node, host: HostConfig) -> Node | None:
        """Read one node again. Return None if the caller must list the nodes, because this one is
        gone, was recreated or no longer matches its host. Raises `PawlError`."""
        found = await self._nodes.get(known.name)
        if found is None:
            return None
        (node,) = _nodes([found], {known.name: known.pods}, [host])
        is_same = (node.uid, node.host) == (known.uid, known.host) and not node.unmanaged_kind
        return node if is_same else None

    async def _refresh(
        self,
        hosts: Sequence[HostConfig],
        before: ClusterState,
        names: Collection[str] | None = None,
    ) -> KubeFacts:
        unread: list[Unread] = []
        read_source = source_reader(unread)
        every = self._client.list_all
        nodes, leaders = await asyncio.gather(
            read_source("nodes", self._nodes.poll(names), []),
            read_source("leases in kube-system", every(LEASES, LeaseObject), []),
        )
        pod_counts = {n.name: n.pods for n in before.nodes}
        return KubeFacts(
            nodes=_nodes(nodes, pod_counts, hosts), leases=_holders(leaders), unread=tuple(unread)
        )

    async def _pods(self) -> list[PodFact]:
        """Read all pods page by page, so that only one page of objects is in memory at a time."""
        found: list[PodFact] = []
        async for page in self._client.pages(PATHS["Pod"], PlacedPod, followed=True):
            for pod in page:
                meta = pod.metadata
                found.append(
                    PodFact(
                        sys.intern(meta.namespace),
                        sys.intern(pod.spec.node_name),
                        _owner(pod),
                        pod.status.finished or meta.is_pawl_test,
                        pod.status.ready,
                        pod.spec.restart_policy != "Always",
                    )
                )
        return found


def _owner(pod: PlacedPod) -> tuple[str, str]:
    owner = pod.metadata.controller
    if owner is None:
        return ("", "")
    kind, name = top_level_owner(owner.kind, owner.name, pod.metadata.labels)
    return (sys.intern(kind), sys.intern(name))


def hosts_of(nodes: Sequence[NodePart], hosts: Sequence[HostConfig]) -> dict[str, str]:
    """Map each Kubernetes node to its host in pawl's inventory, matching by node name or else by
    address.

    A kubelet can report any address, and pawl restarts or deletes a node's host. An address
    therefore matches only if no other node claims that host, and either the host has only the
    worker role, or the host and the node both belong to the control plane.
    """
    machines = [h for h in hosts if isinstance(h, GroupHost)]
    hosts = [h for h in hosts if not isinstance(h, GroupHost)]
    by_name = {h.node_name: h.name for h in hosts}
    by_address = {h.address: h for h in hosts if not isinstance(h, ApiWorker)}

    def claimed(node: NodePart) -> str:
        candidates = (by_address.get(a.address) for a in node.status.addresses or ())
        found = (
            h.name
            for h in candidates
            if h and (h.roles == ("worker",) or (node.control_plane and "control-plane" in h.roles))
        )
        return by_name.get(node.metadata.name) or next(found, "")

    claims = {n.metadata.name: claimed(n) for n in nodes}
    claim_counts = Counter(claims.values())
    found = {n: h if n in by_name or claim_counts[h] == 1 else "" for n, h in claims.items()}
    return found | _machines_of([n for n in nodes if not claims[n.metadata.name]], machines)


def _machines_of(nodes: Sequence[NodePart], machines: Sequence[GroupHost]) -> dict[str, str]:
    """Map nodes to the machines of groups, by provider ID or else by name or address.

    A new machine can reuse the address of a deleted one whose Node still exists. If a group's nodes
    have matching provider IDs, a node with another ID therefore never matches. Among several
    candidates, a node matches only if it is the only one that is Ready.
    """
    by_id: dict[str, list[NodePart]] = defaultdict(list)
    by_address: dict[str, list[NodePart]] = defaultdict(list)
    ids = {m.machine for m in machines}
    for node in nodes:
        if node.instance_id in ids:
            by_id[node.instance_id].append(node)
            continue
        for address in {node.metadata.name, *(a.address for a in node.status.addresses or ())}:
            by_address[address].append(node)
    with_ids = {m.group for m in machines if m.machine in by_id}
    found: dict[str, str] = {}
    for machine in machines:
        candidates = by_id[machine.machine] or [
            node
            for node in by_address[machine.name] or by_address[machine.address]
            if machine.roles != ("etcd",) and not (node.instance_id and machine.group in with_ids)
        ]
        if len(candidates) > 1:
            candidates = [node for node in candidates if node.status.ready]
        if len(candidates) == 1:
            name = candidates[0].metadata.name
            found[name] = "" if name in found else machine.name
    return found


def _nodes(
    nodes: Sequence[NodePart], pod_counts: Mapping[str, int], hosts: Sequence[HostConfig]
) -> tuple[Node, ...]:
    host = hosts_of(nodes, hosts)
    return tuple(
        Node(
            name=n.metadata.name,
            uid=n.metadata.uid,
            instance_id=n.instance_id,
            host=host[n.metadata.name],
            zone=(n.metadata.labels or {}).get(ZONE, ""),
            kubelet=parse_reported_version(n.status.node_info.kubelet),
            runtime=n.status.node_info.runtime,
            kernel=n.status.node_info.kernel,
            os_image=n.status.node_info.os_image,
            machine_id=n.status.node_info.machine_id,
            boot_id=n.status.node_info.boot_id,
            ready=n.status.ready,
            is_lost=any(
                (c.type, c.status) == ("Ready", "Unknown") for c in n.status.conditions or ()
            ),
            conditions=tuple(
                c.type
                for c in n.status.conditions or ()
                if c.status == "True" and c.type != "Ready"  # Those of a lost node are Unknown.
            ),
            taints=n.spec.taints or (),
            unschedulable=n.spec.unschedulable,
            cordoned_by=(n.metadata.annotations or {}).get(CORDONED_BY, ""),
            load_balancer_exclusion={None: "", "pawl": "pawl"}.get(
                (n.metadata.labels or {}).get(LOAD_BALANCER_EXCLUSION), "other"
            ),
            scale_down_disabled_by_pawl=SCALE_DOWN_PREVIOUS in (n.metadata.annotations or {}),
            pods=pod_counts.get(n.metadata.name, 0),
            volumes_attached=len(n.status.volumes_attached or ()),
            unmanaged_kind=n.special_type,
        )
        for n in nodes
    )


def _budget(budget: BudgetPart) -> DisruptionBudget:
    status = budget.status or BudgetStatusPart()
    return DisruptionBudget(
        namespace=budget.metadata.namespace,
        name=budget.metadata.name,
        allowed=status.disruptions_allowed,
        healthy=status.current_healthy,
        desired_healthy=status.desired_healthy,
        expected=status.expected_pods,
    )


def _workloads(
    found: dict[str, list[WorkloadObject]], pods: Iterable[PodFact]
) -> tuple[Workload, ...]:
    nodes_by_workload: dict[tuple[str, str, str], set[str]] = defaultdict(set)
    others: dict[tuple[str, str, str], list[bool]] = defaultdict(list)
    for pod in pods:
        if not (pod.finished or pod.runs_to_completion or pod.owner[0] in ("", "Node", *found)):
            others[(*pod.owner, pod.namespace)].append(pod.ready)
        if pod.node and not pod.finished:
            nodes_by_workload[(*pod.owner, pod.namespace)].add(pod.node)
    result = [
        Workload(
            kind=kind,
            namespace=namespace,
            name=name,
            desired=len(ready),
            ready=sum(ready),
            nodes=tuple(sorted(nodes_by_workload[kind, name, namespace])),
        )
        for (kind, name, namespace), ready in others.items()
    ]
    for kind, objects in found.items():
        for o in objects:
            daemon = kind == "DaemonSet"
            replicas = o.spec.desired_replicas
            result.append(
                Workload(
                    kind=kind,
                    namespace=o.metadata.namespace,
                    name=o.metadata.name,
                    desired=o.status.desired_scheduled if daemon else replicas,
                    ready=o.status.number_ready if daemon else o.status.ready_replicas,
                    nodes=tuple(
                        sorted(nodes_by_workload[kind, o.metadata.name, o.metadata.namespace])
                    ),
                )
            )
    return tuple(sorted(result, key=lambda w: (w.namespace, w.kind, w.name)))
