"""The lab's sample workloads: a replicated HTTP application, and a backend that uses Redis.

Both are exposed through a NodePort on every worker and on the same port of the load balancer.
"""

from typing import Any

from lab.monitoring import cluster_role_binding
from lab.roles.load_balancer import NODE_PORTS

NAMESPACE = "pawl-lab"
SCRAPE_ANNOTATIONS = {"prometheus.io/scrape": "true", "prometheus.io/port": "8080"}
"""Annotations that make the lab's Prometheus scrape a pod (see lab/monitoring.py)."""

Object = dict[str, Any]


def access() -> list[Object]:
    """Return the lab's namespace and the RBAC binding that lets API servers reach kubelets."""
    user = "apiserver-kubelet-client"
    return [
        cluster_role_binding(f"pawl-lab:{user}", "system:kubelet-api-admin", f"kube-{user}"),
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
    ]


def applications() -> list[Object]:
    """Return the manifests of the sample workloads, in the order in which to apply them."""
    redis = f"redis.{NAMESPACE}"
    return [
        _service("redis", 6379),
        _stateful_redis(),
        _pdb("web"),
        _service("web", 8080, NODE_PORTS["web"]),
        _deployment("web", 3, {}),
        _pdb("backend"),
        _service("backend", 8080, NODE_PORTS["backend"]),
        # Kubernetes puts the Service's address into the environment; the lab has no DNS.
        _deployment("backend", 2, {"REDIS": "$(REDIS_SERVICE_HOST):6379", "REDIS_NAME": redis}),
    ]


def _meta(name: str) -> Object:
    return {"name": name, "namespace": NAMESPACE, "labels": {"app": name}}


def _service(name: str, port: int, node_port: int = 0) -> Object:
    ports: Object = {"name": "main", "port": port, "targetPort": port, "protocol": "TCP"}
    if node_port:
        ports["nodePort"] = node_port
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": _meta(name),
        "spec": {
            "type": "NodePort" if node_port else "ClusterIP",
            "selector": {"app": name},
            "ports": [ports],
        },
    }


def _pdb(name: str) -> Object:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": _meta(name),
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}},
    }


def _field(name: str, path: str) -> Object:
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}


def _deployment(name: str, replicas: int, environment: dict[str, str]) -> Object:
    container = {
        "name": name,
        "image": f"pawl.lab/{name}:1",
        "imagePullPolicy": "Never",
        "ports": [{"containerPort": 8080, "protocol": "TCP"}],
        "env": [
            _field("POD", "metadata.name"),
            _field("NODE", "spec.nodeName"),
            {"name": "DRAIN", "value": "5s"},
            *({"name": k, "value": v} for k, v in environment.items()),
        ],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1},
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": _meta(name),
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "strategy": {
                "type": "RollingUpdate",
                "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1},
            },
            "template": {
                "metadata": {"labels": {"app": name}, "annotations": SCRAPE_ANNOTATIONS},
                "spec": {
                    "automountServiceAccountToken": False,
                    "dnsPolicy": "Default",
                    "terminationGracePeriodSeconds": 30,
                    "topologySpreadConstraints": [
                        {
                            "maxSkew": 1,
                            "topologyKey": "kubernetes.io/hostname",
                            "whenUnsatisfiable": "ScheduleAnyway",
                            "labelSelector": {"matchLabels": {"app": name}},
                        }
                    ],
                    "containers": [container],
                },
            },
        },
    }


def _stateful_redis() -> Object:
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": _meta("redis"),
        "spec": {
            "serviceName": "redis",
            "replicas": 1,
            "selector": {"matchLabels": {"app": "redis"}},
            "template": {
                "metadata": {
                    "labels": {"app": "redis"},
                    # Its data is only a counter.
                    "annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"},
                },
                "spec": {
                    "automountServiceAccountToken": False,
                    "dnsPolicy": "Default",
                    "containers": [
                        {
                            "name": "redis",
                            "image": "pawl.lab/redis:1",
                            "imagePullPolicy": "Never",
                            "args": ["--save", "", "--appendonly", "yes", "--dir", "/data"],
                            "ports": [{"containerPort": 6379, "protocol": "TCP"}],
                            "readinessProbe": {"tcpSocket": {"port": 6379}, "periodSeconds": 1},
                            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
                        }
                    ],
                    "volumes": [{"name": "data", "emptyDir": {}}],
                },
            },
        },
    }


_API_PATHS = {
    "Namespace": "/api/v1/namespaces/{name}",
    "ConfigMap": "/api/v1/namespaces/{namespace}/configmaps/{name}",
    "ServiceAccount": "/api/v1/namespaces/{namespace}/serviceaccounts/{name}",
    "Service": "/api/v1/namespaces/{namespace}/services/{name}",
    "Deployment": "/apis/apps/v1/namespaces/{namespace}/deployments/{name}",
    "StatefulSet": "/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}",
    "PodDisruptionBudget": "/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/{name}",
    "DaemonSet": "/apis/apps/v1/namespaces/{namespace}/daemonsets/{name}",
    "RoleBinding": "/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings/{name}",
    "ClusterRole": "/apis/rbac.authorization.k8s.io/v1/clusterroles/{name}",
    "ClusterRoleBinding": "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{name}",
}


def api_path(item: Object) -> str:
    """Return the object's path in the API."""
    return _API_PATHS[str(item["kind"])].format(**{"namespace": "", **item["metadata"]})


def is_rolled_out(item: Object) -> bool:
    """Return whether all pods of a Deployment, StatefulSet or DaemonSet are ready."""
    status = item.get("status", {})
    if "desiredNumberScheduled" in status:
        return int(status["numberReady"]) >= int(status["desiredNumberScheduled"])
    return int(status.get("readyReplicas", 0)) >= int(item["spec"]["replicas"])
