"""The applications. Each HTTP workload is the lab's web server, which Traefik serves at /NAME."""

from typing import Any

from support.lab.ecosystem.clients import DATABASE_PORT
from support.lab.ecosystem.images import REPOSITORY

Object = dict[str, Any]
HTTP_WORKLOADS = {
    "web": "shop/Deployment/web",
    "single": "shop/Deployment/single",
    "gitops": "shop/Deployment/gitops",
    "spread": "shop/Deployment/spread",
    "store": "shop/StatefulSet/store",
}
PRIMARY = {"cnpg.io/cluster": "pg", "cnpg.io/instanceRole": "primary"}
_HOSTNAME = "kubernetes.io/hostname"


def _object(api: str, kind: str, name: str, spec: Object, namespace: str = "shop") -> Object:
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}


def _selector(name: str) -> Object:
    return {"matchLabels": {"app.kubernetes.io/name": name, "app.kubernetes.io/instance": name}}


def web_server(name: str, replicas: int, pod: Object | None = None, **spec: Any) -> list[Object]:
    """Return a workload whose pods need 10 seconds to become Ready, its Service and its Ingress."""
    labels = _selector(name)["matchLabels"]
    timing = {"initialDelaySeconds": 10, "periodSeconds": 2, "timeoutSeconds": 5}
    container = {
        "name": "web",
        "image": "pawl.lab/web:1",
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, **timing},
        "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}},
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], **(pod or {})}}
    spec |= {"replicas": replicas, "selector": _selector(name), "template": template}
    backend = {"service": {"name": name, "port": {"number": 8080}}}
    path = {"path": f"/{name}", "pathType": "Exact", "backend": backend}
    return [
        _object("apps/v1", HTTP_WORKLOADS[name].split("/")[1], name, spec),
        _object("v1", "Service", name, {"selector": labels, "ports": [{"port": 8080}]}),
        _object("networking.k8s.io/v1", "Ingress", name, {"rules": [{"http": {"paths": [path]}}]}),
    ]


def shop() -> list[Object]:
    """Return the HTTP workloads, except `gitops`, which Argo CD deploys."""
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    autoscaler = {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 4}
    budget = {"minAvailable": 1, "selector": _selector("web")}
    spread = {
        "maxSkew": 1,
        "topologyKey": _HOSTNAME,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": _selector("spread"),
        "matchLabelKeys": ["pod-template-hash"],
    }
    claim = {
        "storageClassName": "store",
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
    }
    claims = [{"metadata": {"name": "data"}, "spec": claim}]
    return [
        *web_server("web", 2),
        _object("autoscaling/v1", "HorizontalPodAutoscaler", "web", autoscaler),
        _object("policy/v1", "PodDisruptionBudget", "web", budget),
        *web_server("single", 1),
        *web_server("spread", 2, {"topologySpreadConstraints": [spread]}),
        *web_server("store", 2, serviceName="store", volumeClaimTemplates=claims),
    ]


def local_volume(storage_class: str, node: str) -> Object:
    """Return a PersistentVolume for the directory /srv/STORAGE_CLASS of a node."""
    term = {"matchExpressions": [{"key": _HOSTNAME, "operator": "In", "values": [node]}]}
    spec = {
        "storageClassName": storage_class,
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/srv/{storage_class}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    return _object("v1", "PersistentVolume", f"{storage_class}-{node}", spec, namespace="")


def database(image: str) -> list[Object]:
    """Return a PostgreSQL cluster with one asynchronous replica, and a NodePort for its primary."""
    schema = ["create table writes (id bigint)", "alter table writes owner to app"]
    cluster = {
        "instances": 2,
        "imageName": image,
        "resources": {"requests": {"cpu": "500m"}},  # A BestEffort pod starves on a busy node.
        "storage": {"size": "1Gi", "storageClass": "pg"},
        "bootstrap": {"initdb": {"postInitApplicationSQL": schema}},
        "postgresql": {"pg_hba": ["host app app all trust"], "parameters": {"jit": "off"}},
    }
    ports = [{"port": 5432, "nodePort": DATABASE_PORT}]
    service = {"type": "NodePort", "selector": PRIMARY, "ports": ports}
    return [
        _object("postgresql.cnpg.io/v1", "Cluster", "pg", cluster, "db"),
        _object("v1", "Service", "primary", service, "db"),
    ]


def argocd_application() -> list[Object]:
    """Return the Application that deploys `gitops` and reverts any drift, and its project."""
    destination = {"server": "https://kubernetes.default.svc", "namespace": "shop"}
    project = {"sourceRepos": ["*"], "destinations": [destination]}
    application = {
        "project": "default",
        "source": {"repoURL": f"file://{REPOSITORY}", "path": "."},
        "destination": destination,
        "syncPolicy": {"automated": {"prune": True, "selfHeal": True}},
    }
    return [
        _object("argoproj.io/v1alpha1", "AppProject", "default", project, "argocd"),
        _object("argoproj.io/v1alpha1", "Application", "gitops", application, "argocd"),
    ]
