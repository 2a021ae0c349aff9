"""Infers the dependencies between workloads.

Each edge lists all its evidence, with a strength from 1 to 100:

    annotation   100  An explicit `pawl.dev/depends-on` annotation on the workload.
    sync wave     90  Argo CD sync waves within one application, or Flux `dependsOn`.
    init          80  An init container refers to a Service.
    address       70  An environment variable or argument contains a Service's address.
    config        65  A ConfigMap that the template reads contains a Service's address.
    host          60  A Service's short name under a key that suggests an address.
    policy        50  A NetworkPolicy allows traffic between the two workloads.
    word          20  A Service's short name under any other key.
    label         10  A shared `app.kubernetes.io/part-of` label, where one workload is a data
        store.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from pawl.core.drain.inventory.classify import DATA_STORES
from pawl.core.formats.workloads.service_references import ServiceIndex
from pawl.core.model.integers import parse_int
from pawl.core.model.kube.facts import (
    Controller,
    FrozenStruct,
    Peer,
    Service,
    ServiceReference,
    Workloads,
)

STRENGTH = {
    "annotation": 100,
    "sync wave": 90,
    "init": 80,
    "address": 70,
    "config": 65,
    "host": 60,
    "policy": 50,
    "word": 20,
    "label": 10,
}
SELF_DECLARED_SOURCES = ("sync wave", "policy")
"""The kinds of dependency evidence that a workload declares itself. They are less trusted, because
a workload can use them to make others appear to depend on it."""
DEPENDS_ON = "pawl.dev/depends-on"
SYNC_WAVE = "argocd.argoproj.io/sync-wave"
TRACKING = "argocd.argoproj.io/tracking-id"
PART_OF = "app.kubernetes.io/part-of"


class Evidence(FrozenStruct, frozen=True, kw_only=True):
    """One piece of evidence that a workload depends on another. `source` is the type of evidence (a
    key of `STRENGTH`), and `text` has details."""

    source: str
    strength: int
    text: str


class Edge(FrozenStruct, frozen=True, kw_only=True):
    """A dependency of the workload `client` on the workload `dependency`, strongest evidence
    first."""

    client: str
    dependency: str
    evidence: tuple[Evidence, ...]

    @property
    def strength(self) -> int:
        return self.evidence[0].strength

    @property
    def requires_health(self) -> bool:
        """Whether a drain waits for the dependency to be healthy before it moves the dependent
        workload, in addition to moving the dependency first.

        This is false across namespaces if all evidence is self-declared. Otherwise a tenant could
        block every drain with a pod that never becomes Ready.
        """
        same_namespace = self.client.partition("/")[0] == self.dependency.partition("/")[0]
        return same_namespace or any(e.source not in SELF_DECLARED_SOURCES for e in self.evidence)


class DependencyGraph(FrozenStruct, frozen=True, kw_only=True):
    """The dependencies between workloads.

    Attributes:
        edges: The dependencies, sorted by client and then by dependency.
        backends: Service key -> the workloads that the Service selects.
        annotation_errors: (workload, message) for each annotation that names an unknown workload.
    """

    edges: tuple[Edge, ...] = ()
    backends: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    annotation_errors: tuple[tuple[str, str], ...] = ()

    def dependencies(self) -> dict[str, list[str]]:
        """Return, for each workload, the dependencies that must be healthy before it moves."""
        found: dict[str, list[str]] = defaultdict(list)
        for e in self.edges:
            if e.requires_health:
                found[e.client].append(e.dependency)
        return found


class _Builder:
    def __init__(self, facts: Workloads) -> None:
        self.facts = facts
        self.services = ServiceIndex(facts.services)
        self.controllers = {c.key: c for c in facts.controllers}
        self.in_namespace: dict[str, list[Controller]] = defaultdict(list)
        self.by_name: dict[tuple[str, str], list[Controller]] = defaultdict(list)
        for c in facts.controllers:
            self.in_namespace[c.namespace].append(c)
            self.by_name[c.namespace, c.name].append(c)
        self.kinds = {"service", *(c.kind.lower() for c in facts.controllers)}
        self.backends = {s.key: self._selected(s) for s in facts.services}
        self.evidence: dict[tuple[str, str], dict[tuple[str, str], Evidence]] = defaultdict(dict)
        self.annotation_errors: list[tuple[str, str]] = []

    def _selected(self, service: Service) -> tuple[str, ...]:
        if not service.selector:
            return ()
        return tuple(
            c.key
            for c in self.in_namespace[service.namespace]
            if all(c.pod_labels.get(k) == v for k, v in service.selector)
        )

    def add_edge(self, consumer: str, provider: str, source: str, text: str) -> None:
        if consumer != provider:
            evidence = Evidence(source=source, strength=STRENGTH[source], text=text)
            self.evidence[consumer, provider].setdefault((source, text), evidence)

    def add_service_edges(self, consumer: str, service: str, source: str, text: str) -> None:
        for provider in self._resolve_service(service):
            self.add_edge(consumer, provider, source, text)

    def _resolve_service(self, key: str, depth: int = 0) -> tuple[str, ...]:
        """Return the workloads behind a Service, following ExternalName aliases within the
        cluster."""
        namespace, _, name = key.partition("/")
        service = self.services.get(namespace, name)
        if service is None:
            return ()
        if service.type == "ExternalName" and depth < 4:
            return tuple(
                w
                for m in self.services.named(service.external_name, namespace)
                if m.how == "address"
                for w in self._resolve_service(m.service, depth + 1)
            )
        return self.backends.get(key, ())

    def build(self) -> DependencyGraph:
        for c in self.facts.controllers:
            self.add_annotation_edges(c)
            self.add_template_edges(c)
        self.waves()
        self.add_flux_edges()
        self.add_policy_edges()
        self.add_label_edges()
        edges = tuple(
            Edge(
                client=consumer,
                dependency=provider,
                evidence=tuple(
                    sorted(evidence.values(), key=lambda e: (-e.strength, e.source, e.text))
                ),
            )
            for (consumer, provider), evidence in sorted(self.evidence.items())
        )
        return DependencyGraph(
            edges=edges, backends=self.backends, annotation_errors=tuple(self.annotation_errors)
        )

    # -- explicit dependencies ---------------------------------------------------------------

    def add_annotation_edges(self, c: Controller) -> None:
        for text in c.annotations.get(DEPENDS_ON, "").replace("\n", ",").split(","):
            if not (name := text.strip()):
                continue
            providers = self._resolve_name(name, c.namespace)
            if not providers:
                self.annotation_errors.append(
                    (
                        c.key,
                        f"has the annotation {DEPENDS_ON}: {name}, but no such workload or "
                        "Service exists.",
                    )
                )
            for provider in providers:
                self.add_edge(c.key, provider, "annotation", f"{DEPENDS_ON}: {name}")

    def _resolve_name(self, name: str, namespace: str) -> list[str]:
        """Resolve "[namespace/][Kind/]name" to workload keys. The kind may be Service."""
        parts = name.split("/")
        object_name, kind = parts[-1], ""
        if len(parts) == 3:
            namespace, kind = parts[0], parts[1]
        elif len(parts) == 2 and parts[0].lower() in self.kinds:
            kind = parts[0]
        elif len(parts) == 2:
            namespace = parts[0]
        if kind.lower() == "service":
            return list(self._resolve_service(f"{namespace}/{object_name}"))
        return [
            c.key
            for c in self.by_name.get((namespace, object_name), ())
            if not kind or c.kind.lower() == kind.lower()
        ]

    def waves(self) -> None:
        """Make the workloads in each Argo CD sync wave depend on those in the previous wave.
        Dependencies on earlier waves follow transitively."""
        apps: dict[str, dict[int, list[str]]] = defaultdict(lambda: defaultdict(list))
        for c in self.facts.controllers:
            wave = c.annotations.get(SYNC_WAVE, "")
            app = c.annotations.get(TRACKING, "").partition(":")[0] or c.labels.get(
                "app.kubernetes.io/instance", ""
            )
            number = parse_int(wave or "0")
            if app and (wave or TRACKING in c.annotations) and number is not None:
                apps[app][number].append(c.key)
        for app, by_wave in apps.items():
            order = sorted(by_wave)
            for before, after in itertools.pairwise(order):
                for consumer in by_wave[after]:
                    for provider in by_wave[before]:
                        text = f"Argo CD application {app}, sync waves {before} and {after}"
                        self.add_edge(consumer, provider, "sync wave", text)

    def add_flux_edges(self) -> None:
        labels = {
            "Kustomization": "kustomize.toolkit.fluxcd.io",
            "HelmRelease": "helm.toolkit.fluxcd.io",
        }
        managed: dict[tuple[str, str], list[str]] = defaultdict(list)
        for c in self.facts.controllers:
            for kind, prefix in labels.items():
                if name := c.labels.get(f"{prefix}/name"):
                    namespace = c.labels.get(f"{prefix}/namespace", c.namespace)
                    managed[kind, f"{namespace}/{name}"].append(c.key)
        for unit in self.facts.flux:
            for other in unit.depends_on:
                for consumer in managed[unit.kind, f"{unit.namespace}/{unit.name}"]:
                    for provider in managed[unit.kind, other]:
                        text = f"Flux {unit.kind} {unit.namespace}/{unit.name} dependsOn {other}"
                        self.add_edge(consumer, provider, "sync wave", text)

    # -- references in pod templates ---------------------------------------------------------

    def add_template_edges(self, c: Controller) -> None:
        for text in c.template_values:
            for m in self.services.named(
                text.value, c.namespace, text.variable, loose=text.in_init_container
            ):
                source = "init" if text.in_init_container and m.how != "word" else m.how
                self.add_service_edges(c.key, m.service, source, f"{text.where}: {m.text}")

    def strong_references(
        self, mentions: Iterable[tuple[str, ServiceReference]]
    ) -> Iterator[tuple[str, ServiceReference]]:
        return ((key, m) for key, m in mentions if m.how != "word")

    # -- network policies and labels ---------------------------------------------------------

    def add_policy_edges(self) -> None:
        for p in self.facts.policies:
            subjects = self._matching(p.namespace, Peer(pods=p.subject))
            if p.subject.empty or not subjects:
                continue
            text = f"NetworkPolicy {p.namespace}/{p.name}"
            for peer in p.egress:
                for provider in self._matching(p.namespace, peer):
                    for consumer in subjects:
                        self.add_edge(consumer, provider, "policy", f"{text} (egress)")
            for peer in p.ingress:
                for consumer in self._matching(p.namespace, peer):
                    for provider in subjects:
                        self.add_edge(consumer, provider, "policy", f"{text} (ingress)")

    def _matching(self, namespace: str, peer: Peer) -> list[str]:
        if peer.namespaces is None:
            names: Sequence[str] = [namespace]
        else:
            chosen = peer.namespaces
            names = [n for n, labels in self.facts.namespaces.items() if chosen.matches(labels)]
        return [
            c.key
            for n in names
            for c in self.in_namespace.get(n, ())
            if peer.pods.matches(c.pod_labels)
        ]

    def add_label_edges(self) -> None:
        """Make each workload depend on the data stores of the same application, unless a dependency
        between the two is already known."""
        groups: dict[tuple[str, str], list[Controller]] = defaultdict(list)
        for c in self.facts.controllers:
            if part := c.labels.get(PART_OF):
                groups[c.namespace, part].append(c)
        for (_, part), members in groups.items():
            stores = [c for c in members if _is_data_store(c)]
            for c in members:
                for store in stores:
                    known = (c.key, store.key) in self.evidence or (
                        store.key,
                        c.key,
                    ) in self.evidence
                    if not known and not _is_data_store(c):
                        text = f"{PART_OF} {part}, {store.name} is a data store"
                        self.add_edge(c.key, store.key, "label", text)


def build_graph(facts: Workloads) -> DependencyGraph:
    """Infer the dependency graph of a cluster's workloads."""
    builder = _Builder(facts)
    configs = {f"{c.namespace}/{c.name}": c for c in facts.configs}
    for c in facts.controllers:
        for name, used_key in c.configs:
            config = configs.get(f"{c.namespace}/{name}")
            for key, m in builder.strong_references(config.mentions) if config else ():
                if used_key and key != used_key:
                    continue
                builder.add_service_edges(
                    c.key, m.service, "config", f"ConfigMap {name}, {key}: {m.text}"
                )
    return builder.build()


def _is_data_store(c: Controller) -> bool:
    names = (c.labels.get("app.kubernetes.io/component"), c.labels.get("app.kubernetes.io/name"))
    return any(n in DATA_STORES for n in names)
