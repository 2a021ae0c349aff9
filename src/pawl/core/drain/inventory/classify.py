"""Classifies a workload by its type and by its role in the cluster.

Roles determine the move order, starting with the services that a new pod needs: network, DNS and
storage; then admission and ingress; then secrets and certificates; then applications. Monitoring
moves last so that it can observe the other moves. Roles are recognized by a label or by whole words
in an image name, so Tempo counts as monitoring and Temporal does not.
"""

import enum
import re
from collections.abc import Iterable, Sequence
from typing import Literal

from pawl.core.formats.workloads.collector import BARE, STATIC
from pawl.core.model.kube.facts import (
    AdmissionWebhook,
    Controller,
    Pod,
    PodShape,
    has_primary_label,
)
from pawl.core.model.kube.owners import BUILT_IN, is_task

WorkloadClass = Literal[
    "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout", "ReplicaSet",
    "ReplicationController", "bare", "static", "custom",
]  # fmt: skip


class Category(enum.IntEnum):
    """The role of a workload in the cluster. A drain moves workloads with lower values first."""

    NETWORK = 0
    ADMISSION = 1
    SECRETS = 2
    APPLICATIONS = 3
    MONITORING = 4


IMAGE_KEYWORDS: tuple[tuple[Category, tuple[str, ...]], ...] = (
    (
        Category.NETWORK,
        (
            "coredns", "kube-dns", "node-cache", "calico", "cilium", "flannel", "weave-kube",
            "antrea", "kube-ovn", "multus", "kube-proxy", "csi", "kube-vip", "metallb",
            "longhorn-manager", "rook",
        ),
    ),
    (
        Category.ADMISSION,
        (
            "ingress-nginx", "nginx-ingress", "ingress-controller", "traefik", "haproxy-ingress",
            "contour", "gatekeeper", "kyverno", "istio", "pilot", "linkerd", "kong",
            "envoy-gateway", "opa",
        ),
    ),
    (
        Category.SECRETS,
        (
            "cert-manager", "external-secrets", "vault", "sealed-secrets", "trust-manager",
            "spire",
        ),
    ),
    (
        Category.MONITORING,
        (
            "prometheus", "alertmanager", "grafana", "kube-state-metrics", "node-exporter",
            "loki", "promtail", "tempo", "jaeger", "thanos", "mimir", "victoria-metrics",
            "vmagent", "fluent-bit", "fluentd", "otel", "opentelemetry-collector",
            "datadog", "vector",
        ),
    ),
)  # fmt: skip
"""Words in image names that identify infrastructure, from the projects' images as of 2026."""

DNS_LABEL = ("k8s-app", "kube-dns")

DATA_STORES = (
    "redis", "valkey", "memcached", "postgres", "postgresql", "mysql", "mariadb", "mongodb",
    "mongo", "cassandra", "elasticsearch", "opensearch", "kafka", "rabbitmq", "nats", "etcd",
    "zookeeper", "clickhouse", "minio", "cockroachdb", "database", "db", "cache", "queue",
)  # fmt: skip
"""Values of `app.kubernetes.io/component` or `name` that identify a data store. Other workloads
with the same `part-of` label are assumed to depend on it."""


def is_data_store(shape: PodShape) -> bool:
    """Return whether one of a pod's images is named like a data store, such as "postgres",
    "clickhouse-server" or "timescaledb"."""
    names = (_image_name(image).removesuffix("-server") for image in shape.images)
    return any(name in DATA_STORES or name.endswith("db") for name in names)


def _image_name(image: str) -> str:
    return re.split("[:@]", image.rpartition("/")[2])[0].replace("_", "-")


def class_of(controller: Controller) -> WorkloadClass:
    """Return the class of a workload: its built-in Kubernetes kind, "bare" for a pod without a
    controller, "static" for a static pod, or "custom" for any other kind. The class does not depend
    on the workload's owner, which `operator_of` returns."""
    if controller.kind == BARE:
        return "bare"
    if controller.kind == STATIC:
        return "static"
    if controller.kind not in BUILT_IN:
        return "custom"
    return controller.kind  # type: ignore[return-value]


def runs_to_completion(controller: Controller, pods: Sequence[Pod]) -> bool:
    """Return whether a workload is a Job, or all these pods of it are meant to exit."""
    return is_task(controller.key, bool(pods) and all(p.shape.runs_to_completion for p in pods))


def operator_of(controller: Controller) -> str:
    """Return "Kind/name" of the custom resource that manages the workload, or "" if there is
    none."""
    if controller.kind not in (*BUILT_IN, BARE, STATIC):
        return f"{controller.kind}/{controller.name}"
    kind = controller.owner.partition("/")[0]
    return controller.owner if kind and kind not in (*BUILT_IN, "Node") else ""


def may_be_operator(controller: Controller, serves_webhook: bool) -> bool:
    """Return whether a workload looks like a Kubernetes operator. Kubebuilder names the Deployment
    of an operator "controller-manager"."""
    names = " ".join((controller.name, *controller.shape.images))
    is_named = "operator" in names or "controller-manager" in names
    return controller.kind == "Deployment" and (serves_webhook or is_named)


def can_switch_over(controller: Controller, pods: Sequence[Pod]) -> bool:
    """Return whether a workload has a primary and replicas. A primary label in the pod template
    never moves to another pod."""
    is_fixed = controller.kind in BUILT_IN and has_primary_label(controller.pod_labels)
    return len(pods) > 1 and not is_fixed and any(p.primary for p in pods)


def category_of(
    controller: Controller, hooks: Iterable[AdmissionWebhook], services: Iterable[str]
) -> Category:
    """Return a workload's role in the cluster, which determines how early a drain moves it.
    `services` are the keys of the Services that select it."""
    if controller.pod_labels.get(DNS_LABEL[0]) == DNS_LABEL[1]:
        return Category.NETWORK
    names = [f"-{_image_name(image)}-" for image in controller.shape.images]
    repositories = [image.partition(":")[0].lower() for image in controller.shape.images]
    for tier, words in IMAGE_KEYWORDS:
        for word in words:
            if any(f"-{word}-" in n for n in names) or any(f"/{word}/" in w for w in repositories):
                return tier
    service_keys = set(services)
    if any(h.fails_closed and h.service in service_keys for h in hooks):
        return Category.ADMISSION
    return Category.APPLICATIONS
