"""Each kind of evidence creates a dependency edge, and nothing else does."""

import msgspec
import pytest
import yaml

from pawl.core.drain.inventory import dependency_graph
from pawl.core.drain.inventory.classify import Category, category_of, class_of
from pawl.core.drain.inventory.dependency_graph import DependencyGraph
from pawl.core.drain.planning.workload_order import strongly_connected_components
from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
from pawl.core.model.kube.facts import Budget, Controller, Pod, Selector, Workloads
from pawl.core.model.kube.quantity import parse as quantity

BASE = """
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: data}}
---
{apiVersion: v1, kind: Service, metadata: {name: redis, namespace: shop},
 spec: {selector: {app: redis}, ports: [{port: 6379}], clusterIPs: [198.18.9.9]}}
---
{apiVersion: v1, kind: Service, metadata: {name: pg, namespace: data},
 spec: {selector: {app: pg}, ports: [{port: 5432}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: legacy, namespace: shop},
 spec: {type: ExternalName, externalName: pg.data.svc.cluster.local}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: redis, namespace: shop},
 spec: {template: {metadata: {labels: {app: redis}}}}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: pg, namespace: data},
 spec: {template: {metadata: {labels: {app: pg}}}}}
---
"""


def facts(text: str) -> Workloads:
    collector = WorkloadCollector()
    found: dict[str, list[object]] = {k: [] for k in KIND_SCHEMAS}
    for item in yaml.safe_load_all(BASE + text):
        if item:
            found[item["kind"]].append(msgspec.convert(item, KIND_SCHEMAS[item["kind"]]))
    for kind in KIND_SCHEMAS:
        collector.add(kind, found[kind])
    return collector.facts()


def app(container: str = "", spec: str = "", meta: str = "", extra: str = "") -> str:
    return f"""
{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: app, namespace: shop{meta}}},
 spec: {{{extra} template: {{metadata: {{labels: {{app: app}}}},
   spec: {{{spec} containers: [{{name: c, image: x{container}}}]}}}}}}}}
"""


def env(name: str, value: str) -> str:
    return f", env: [{{name: {name}, value: '{value}'}}]"


def edges(made: DependencyGraph) -> dict[tuple[str, str], tuple[str, ...]]:
    def short(key: str) -> str:
        return key.rpartition("/")[2]

    return {
        (short(e.client), short(e.dependency)): tuple(v.source for v in e.evidence)
        for e in made.edges
    }


DEPENDS = ", annotations: {pawl.dev/depends-on: %s}"
CONFIG = """
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf, namespace: shop}, data: {a: "%s"}}
"""


@pytest.mark.parametrize(
    ("text", "provider", "source"),
    [
        (app(meta=DEPENDS % "StatefulSet/redis"), "redis", "annotation"),
        (app(meta=DEPENDS % "data/pg"), "pg", "annotation"),
        (app(meta=DEPENDS % "service/legacy"), "pg", "annotation"),
        (app(env("REDIS", "redis:6379")), "redis", "address"),
        (app(env("REDIS", "redis:7000")), "redis", "host"),
        (app(env("X", "redis://redis/0")), "redis", "address"),
        (app(env("X", "redis://u:p@redis/0")), "redis", "address"),
        (app(env("X", "$(REDIS_SERVICE_HOST):6379")), "redis", "address"),
        (app(env("X", "198.18.9.9:6379")), "redis", "address"),
        (app(env("REDIS_HOST", "redis")), "redis", "host"),
        (app(env("CACHE_DRIVER", "redis")), "redis", "word"),
        (app(env("X", "postgres://pg.data.svc:5432/x")), "pg", "address"),
        (app(env("X", "pg-0.pg.data.svc.cluster.local")), "pg", "address"),
        (app(env("X", "legacy:5432")), "pg", "host"),
        (app(", args: ['--store=pg.data:5432']"), "pg", "address"),
        (
            app(spec="initContainers: [{name: w, command: [sh, -c, 'until nc -z redis 6379; do "
            "sleep 1; done']}],"),
            "redis",
            "init",
        ),
        (app(", envFrom: [{configMapRef: {name: conf}}]") + CONFIG % "x=redis:6379", "redis",
         "config"),
        (app(spec="volumes: [{name: v, configMap: {name: conf}}],") + CONFIG % "pg.data", "pg",
         "config"),
        (app(", env: [{name: X, valueFrom: {configMapKeyRef: {name: conf, key: a}}}]")
         + CONFIG % "redis:6379", "redis", "config"),
    ],
)  # fmt: skip
def test_pod_template_reference_creates_an_edge(text: str, provider: str, source: str) -> None:
    assert edges(dependency_graph.build_graph(facts(text))) == {("app", provider): (source,)}


@pytest.mark.parametrize(
    "text",
    [
        app(env("MODE", "a redis in the middle of words")),
        app(env("X", "pg:5432")),  # another namespace's Service, by its bare name
        app(env("X", "pg.dat:5432")),
        app(env("X", "/var/lib/redis")),
        app(", envFrom: [{configMapRef: {name: conf}}]") + CONFIG % "redis",
        app() + CONFIG % "redis:6379",  # no workload references this ConfigMap
        # only another key of it is read
        app(", env: [{name: X, valueFrom: {configMapKeyRef: {name: conf, key: b}}}]")
        + CONFIG % "redis:6379",
        app(spec="volumes: [{name: v, configMap: {name: conf, items: [{key: b, path: b}]}}],")
        + CONFIG % "redis:6379",
        # not a number, although `str.isdigit` accepts it
        app(
            meta=", annotations: {argocd.argoproj.io/sync-wave: '--²'}, labels: "
            "{app.kubernetes.io/instance: a}"
        ),
    ],
)
def test_unrelated_text_creates_no_edge(text: str) -> None:
    assert edges(dependency_graph.build_graph(facts(text))) == {}


def test_argo_sync_waves_and_flux_dependencies_create_edges() -> None:
    argo = (
        ", annotations: {argocd.argoproj.io/tracking-id: 'a:x', argocd.argoproj.io/sync-wave: '%s'}"
    )
    text = "---".join(
        app(meta=argo % wave).replace("name: app, n", f"name: w{wave}, n") for wave in "012"
    )
    assert edges(dependency_graph.build_graph(facts(text))) == {
        ("w1", "w0"): ("sync wave",),
        ("w2", "w1"): ("sync wave",),
    }
    flux = (
        ", labels: {kustomize.toolkit.fluxcd.io/name: %s, kustomize.toolkit.fluxcd.io/namespace: f}"
    )
    text = (
        app(meta=flux % "front").replace("name: app, n", "name: front, n")
        + "---"
        + app(meta=flux % "base").replace("name: app, n", "name: base, n")
        + """
---
{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization,
 metadata: {name: front, namespace: f}, spec: {dependsOn: [{name: base}]}}
"""
    )
    assert edges(dependency_graph.build_graph(facts(text))) == {("front", "base"): ("sync wave",)}


POLICY = """
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: shop},
 spec: {podSelector: {matchLabels: {app: %s}}, %s}}
"""


@pytest.mark.parametrize(
    ("subject", "rule", "found"),
    [
        ("app", "egress: [{to: [{podSelector: {matchLabels: {app: redis}}}]}]", "redis"),
        ("redis", "ingress: [{from: [{podSelector: {matchLabels: {app: app}}}]}]", "redis"),
        (
            "app",
            "egress: [{to: [{podSelector: {matchLabels: {app: pg}}, namespaceSelector: "
            "{matchLabels: {kubernetes.io/metadata.name: data}}}]}]",
            "pg",
        ),
        ("app", "egress: [{to: [{podSelector: {}}]}]", None),
        ("app", "egress: [{to: [{podSelector: {matchLabels: {app: pg}}}]}]", None),
    ],
)
def test_network_policy_creates_an_edge(subject: str, rule: str, found: str | None) -> None:
    made = edges(dependency_graph.build_graph(facts(app() + POLICY % (subject, rule))))
    assert made == ({("app", found): ("policy",)} if found else {})


def test_data_store_label_of_the_same_application_is_a_hint() -> None:
    labels = ", labels: {app.kubernetes.io/part-of: s, app.kubernetes.io/component: %s}"
    text = (
        app(meta=labels % "web")
        + "---"
        + app(meta=labels % "redis").replace("name: app, n", "name: store, n")
    )
    assert edges(dependency_graph.build_graph(facts(text))) == {("app", "store"): ("label",)}
    known = text.replace("image: x", "image: x, env: [{name: REDIS_HOST, value: redis}]", 1)
    assert edges(dependency_graph.build_graph(facts(known)))["app", "redis"] == ("host",)


def test_evidence_is_ordered_strongest_first() -> None:
    made = dependency_graph.build_graph(
        facts(app(env("REDIS_HOST", "redis"), meta=", annotations: {pawl.dev/depends-on: redis}"))
    )
    (edge,) = made.edges
    assert edge.strength == 100
    assert [e.source for e in edge.evidence] == ["annotation", "host"]


@pytest.mark.parametrize(
    ("image", "tier"),
    [
        ("registry.k8s.io/coredns/coredns:v1.12", Category.NETWORK),
        ("quay.io/cilium/cilium:v1", Category.NETWORK),
        ("registry.k8s.io/ingress-nginx/controller:v1", Category.ADMISSION),
        ("quay.io/jetstack/cert-manager-controller:v1", Category.SECRETS),
        ("quay.io/prometheus/prometheus:v3", Category.MONITORING),
        ("registry.k8s.io/sig-storage/csi-provisioner:v5", Category.NETWORK),
        ("registry.example/aws-ebs-csi-driver@sha256:0", Category.NETWORK),
        ("registry.example/shop/web:1", Category.APPLICATIONS),
        ("temporalio/server:1.27", Category.APPLICATIONS),
        ("pgvector/pgvector:pg17", Category.APPLICATIONS),
        ("registry.example/hotels/hotel-api:2", Category.APPLICATIONS),
    ],
)
def test_infrastructure_is_recognized_by_its_image(image: str, tier: Category) -> None:
    c = Controller(kind="Deployment", namespace="x", name="x")
    c = msgspec.structs.replace(c, shape=msgspec.structs.replace(c.shape, images=(image,)))
    assert category_of(c, (), ()) is tier


@pytest.mark.parametrize(
    ("kind", "owner", "found"),
    [
        ("Deployment", "", "Deployment"),
        ("StatefulSet", "Prometheus/k8s", "StatefulSet"),
        ("Cluster", "", "custom"),
        ("Job", "CronJob/nightly", "Job"),
        ("Pod", "", "bare"),
        ("Static", "", "static"),
        ("Rollout", "", "Rollout"),
    ],
)
def test_controllers_are_classified(kind: str, owner: str, found: str) -> None:
    assert class_of(Controller(kind=kind, namespace="n", name="x", owner=owner)) == found


@pytest.mark.parametrize(
    ("text", "unit", "value"),
    [("250m", 1e-3, 250), ("1.5", 1e-3, 1500), ("2Gi", 1, 2 << 30), ("1e3", 1, 1000), (3, 1, 3),
     ("100n", 1e-3, 1), ("128974848", 1, 128974848), ("1E", 1, 10**18), ("0.1", 1e-3, 100)],
)  # fmt: skip
def test_quantities_are_parsed(text: str | int, unit: float, value: int) -> None:
    assert quantity(text, unit) == value


def test_cycles_are_found_in_any_order() -> None:
    found = strongly_connected_components("abcd", {"a": ["b"], "b": ["c"], "c": ["a"], "d": ["a"]})
    assert found == [("a", "b", "c"), ("d",)]


def test_pdb_allowance_is_computed() -> None:
    from pawl.core.drain.inventory.pdb_analysis import analyze_pdb

    c = Controller(kind="Deployment", namespace="n", name="d", replicas=7)
    own = [Pod(namespace="n", name=f"p{i}", owner=c.key, ready=i > 1) for i in range(7)]
    all_of = Selector()

    def best(**rule: str) -> tuple[int, int]:
        r = analyze_pdb(Budget(namespace="n", name="b", selector=all_of, **rule), own, {c.key: c})
        return r.max_allowed, r.now

    assert best(min_available="5") == (2, 0)
    assert best(min_available="50%") == (3, 1)  # 4 of 7, rounded up
    assert best(max_unavailable="2") == (2, 0)
    assert best(max_unavailable="10%") == (1, 0)
    assert best(max_unavailable="100%") == (7, 5)
    assert best(min_available="7") == (0, 0)
    assert best() == (0, 0)


@pytest.mark.parametrize(("started", "took"), [("10:00:05", 15.0), ("10:30:00", 34.0)])
def test_startup_time_of_first_pods_excludes_node_startup(started: str, took: float) -> None:
    """CoreDNS waits for kube-proxy on a new node, but is Ready immediately when it moves later."""
    begun = f"2026-08-01T{started}Z"
    ready = f"2026-08-01T{started[:6]}{int(started[6:]) + 34}Z"
    read = facts(f"""
{{apiVersion: v1, kind: Node, metadata: {{name: cp-1}}, status: {{conditions: [
 {{type: Ready, status: "True", lastTransitionTime: "2026-08-01T10:00:00Z"}}]}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: dns, namespace: kube-system}},
 spec: {{nodeName: cp-1}}, status: {{startTime: "{begun}", conditions: [
 {{type: Ready, status: "True", lastTransitionTime: "{ready}"}}]}}}}
""")
    assert [p.startup_seconds for p in read.pods if p.name == "dns"] == [took]
