"""Builds the workloads of a cluster from short manifests, for tests of the drain planner.

The manifests only need controllers. Their pods are added, and so are nodes if the manifests define
none. Those nodes have the labels that the pods require and enough capacity for every pod twice.
"""

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.app.planning import workloads as app
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import documents
from pawl.core.drain.inventory.node_filters import DAEMON_TOLERATIONS, node_mismatch
from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
from pawl.core.model.integers import parse_int
from pawl.core.model.kube.facts import (
    HOSTNAME,
    ZONE,
    Claim,
    Controller,
    Node,
    Pod,
    PodShape,
    Requirement,
    Workloads,
)
from pawl.core.model.kube.owners import HASH, ROLLOUT_HASH
from pawl.core.model.settings.policy import PolicyConfig

CLUSTER_SCOPED = (
    "Namespace", "Node", "CSINode", "CSIDriver", "StorageClass", "PersistentVolume",
    "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration",
)  # fmt: skip
MIN_NODES = 3
SYSTEM = {"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}

PodDemand = tuple[PodShape, int]
"""A pod template and its number of pods."""


def parse_workloads(manifests: str) -> Workloads:
    """Return the objects of the manifests, as if the API server had listed them."""
    gatherer = WorkloadCollector()
    items: list[Any] = []
    try:
        items = [item for _, item in documents(manifests.encode()) if item]
    except Unparsable as error:
        gatherer.unread("manifests", str(error))
    for kind, part in KIND_SCHEMAS.items():
        for item in (i for i in items if i.get("kind") == kind):
            meta = item["metadata"]
            namespace = "" if kind in CLUSTER_SCOPED else meta.get("namespace") or "default"
            listed = {**item, "metadata": {**meta, "namespace": namespace}}
            try:
                gatherer.add(kind, [msgspec.convert(listed, part)])
            except msgspec.ValidationError as error:
                gatherer.unread(kind, str(error))
    return gatherer.facts()


def reader(manifests: str) -> Callable[[], app.WorkloadSnapshot]:
    """Return a reader for `pawl check workloads` that serves the cluster of these manifests."""
    return lambda: app.WorkloadSnapshot(cluster_of(manifests), PolicyConfig())


def cluster_of(manifests: str) -> Workloads:
    """Return a cluster in which the workloads of the manifests are running."""
    facts = parse_workloads(manifests)
    existing_pods = [p for p in facts.pods if p.node or p.uid]
    standalone_pods = [p for p in facts.pods if not (p.node or p.uid)]
    owners = {p.owner for p in facts.pods}
    podless_controllers = [
        c
        for c in facts.controllers
        if c.key not in owners and c.kind != "CronJob" and not c.suspended
    ]
    demands = [(c.shape, max(1, c.replicas)) for c in podless_controllers]
    nodes = facts.nodes or nodes_for([*demands, *((p.shape, 1) for p in standalone_pods)])
    turn = itertools.count()
    generated_pods = {c.key: _pods(c, nodes, turn) for c in podless_controllers}
    running = [
        replace(p, node=node.name, ready=True, phase="Running")
        for p in standalone_pods
        for node in _places(p.shape, 1, nodes, turn)
    ]
    claims = _claims(facts, podless_controllers, generated_pods, standalone_pods)
    return replace(
        facts,
        nodes=nodes,
        pods=(*existing_pods, *running, *itertools.chain.from_iterable(generated_pods.values())),
        controllers=tuple(
            replace(c, replicas=len(generated_pods[c.key])) if c.key in generated_pods else c
            for c in facts.controllers
        ),
        claims=claims,
    )


def _claims(
    facts: Workloads,
    controllers: Iterable[Controller],
    made: Mapping[str, Sequence[Pod]],
    alone: Iterable[Pod],
) -> tuple[Claim, ...]:
    """Return the existing volume claims plus the claims of the generated pods.

    A claim that is defined neither in a manifest nor by a template is assumed to exist.
    """
    claims = {c.key: c for c in facts.claims}
    for c in controllers:
        for name in c.claims:
            claim = Claim(namespace=c.namespace, name=name)
            claims.setdefault(claim.key, claim)
        for pod in made[c.key]:
            for name in pod.claims[len(c.claims) :]:
                claim = Claim(namespace=c.namespace, name=name, modes=("ReadWriteOnce",))
                claims.setdefault(claim.key, claim)
    for pod in alone:
        for name in pod.claims:
            claim = Claim(namespace=pod.namespace, name=name)
            claims.setdefault(claim.key, claim)
    return tuple(claims.values())


def _pods(c: Controller, nodes: Sequence[Node], turn: Iterator[int]) -> list[Pod]:
    if c.kind == "DaemonSet":
        places = [n for n in nodes if not node_mismatch(n, c.shape, DAEMON_TOLERATIONS)]
    else:
        places = _places(c.shape, c.replicas, nodes, turn)
    return [_pod(c, i, node) for i, node in enumerate(places)]


def _places(shape: PodShape, count: int, nodes: Sequence[Node], turn: Iterator[int]) -> list[Node]:
    """Pick `count` nodes round-robin, preferring nodes on which the pods can be scheduled."""
    fitting = [n for n in nodes if not node_mismatch(n, shape)] or nodes
    return [fitting[next(turn) % len(fitting)] for _ in range(count)]


def _pod(c: Controller, i: int, node: Node) -> Pod:
    labels = dict(c.pod_labels)
    name = f"{c.name}-{i}"
    if c.kind in ("Deployment", "Rollout"):
        labels[HASH if c.kind == "Deployment" else ROLLOUT_HASH] = "5d9c7b4f6"
        name = f"{c.name}-5d9c7b4f6-{i:05d}"
    return Pod(
        namespace=c.namespace,
        name=name,
        uid=f"{c.key}#{i}",
        node=node.name,
        labels=labels,
        owner=c.key,
        shape=c.shape,
        claims=(*c.claims, *(f"{t}-{c.name}-{i}" for t in c.claim_templates)),
    )


def nodes_for(demands: Sequence[PodDemand]) -> tuple[Node, ...]:
    """Return nodes that can run all the given pods, except for unsatisfiable constraints."""
    plain = Node(name="", labels={**SYSTEM, **_common(demands)})
    pools: dict[tuple[tuple[str, str], ...], int] = defaultdict(int, {(): MIN_NODES})
    for shape, count in demands:
        own = tuple(sorted(_labels(plain, shape).items()))
        apart = count if shape.anti_affinity or shape.spread or shape.host_ports else 1
        pools[own] += apart if own or apart > 1 else 0
    apart_by = {t.key for shape, _ in demands for t in shape.anti_affinity}
    apart_by |= {s.key for shape, _ in demands for s in shape.spread}
    large, found = _large(plain, demands), list[Node]()
    for own, count in pools.items():
        for _ in range(count):
            name = dict(own).get(HOSTNAME, f"worker-{len(found) + 1}")
            domains = dict.fromkeys((HOSTNAME, ZONE, *apart_by), name)
            found.append(replace(large, name=name, labels={**plain.labels, **domains, **dict(own)}))
    return tuple(found)


def _common(demands: Sequence[PodDemand]) -> dict[str, str]:
    """Return node labels that put all nodes in one topology domain for each pod affinity term."""
    return {t.key: "assumed" for shape, _ in demands for t in shape.affinity}


def _large(node: Node, demands: Sequence[PodDemand]) -> Node:
    """Return the node with capacity for every pod twice, so that replacements can run alongside."""
    extended: dict[str, int] = defaultdict(int)
    for shape, count in demands:
        for name, amount in shape.extended:
            extended[name] += 2 * count * amount
    return replace(
        node,
        cpu=8000 + 2 * sum(s.cpu * n for s, n in demands),
        memory=(32 << 30) + 2 * sum(s.memory * n for s, n in demands),
        disk=(100 << 30) + 2 * sum(s.disk * n for s, n in demands),
        pods=110 + 2 * sum(n for _, n in demands),
        extended=tuple(sorted(extended.items())),
    )


def _labels(plain: Node, shape: PodShape) -> dict[str, str]:
    """Return the labels that a default node needs to run the pod, or {} if no labels would help."""
    if not node_mismatch(plain, shape):
        return {}
    chosen = dict(shape.node_selector)
    for expressions in [t.expressions for t in shape.node_terms] or [()]:
        required = {**dict(_matching_labels(expressions)), **chosen}
        if not node_mismatch(replace(plain, labels={**plain.labels, **required}), shape):
            return required
    return {}


def _matching_labels(expressions: Sequence[Requirement]) -> Iterator[tuple[str, str]]:
    """Yield a matching label for each node selector requirement that needs one."""
    for e in expressions:
        if e.operator == "Exists":
            yield e.key, "true"
        elif e.operator == "In" and e.values:
            yield e.key, e.values[0]
        elif (
            e.operator in ("Gt", "Lt")
            and e.values
            and (bound := parse_int(e.values[0])) is not None
        ):
            yield e.key, str(bound + (1 if e.operator == "Gt" else -1))
