"""A fake cluster with hostile text in every field that a tenant can set freely.

Names, labels and quantities are valid, because the API server validates them. Unvalidated fields
contain the text: annotation values, images, arguments, environment variables, references to
ConfigMaps and Services, and conditions. Add new fields in `objects`.
"""

import re
from collections.abc import Callable
from typing import Any

from support.fake_api_server import Answer, RecordedRequest

NAMESPACE = "tenant"
_NEVER = {"lastTransitionTime": "0000-01-01T00:00:00Z"}
"""Go accepts the year 0, but Python does not."""


def _meta(name: str, text: str, **more: object) -> dict[str, Any]:
    return {
        "name": name,
        "namespace": NAMESPACE,
        "uid": f"uid-{name}",
        "labels": {"app": "web"},
        "annotations": {
            "pawl.dev/owner": text,
            "pawl.dev/depends-on": text,
            "pawl.dev/move": text,
            "meta.helm.sh/release-name": text,
            "kubectl.kubernetes.io/last-applied-configuration": text,
            text or "x": text,
        },
        "managedFields": [{"manager": text, "apiVersion": text, "operation": "Update"}],
        "finalizers": [text],
        **more,
    }


def _spec(text: str) -> dict[str, Any]:
    container = {
        "name": "web",
        "image": text,
        "command": ["kube-proxy", text],
        "args": [text],
        "env": [{"name": "URL", "value": text}, {"name": text, "value": "http://web"}],
        "readinessProbe": {"httpGet": {"path": text, "port": text}},
    }
    return {
        "containers": [container, {"name": "dns", "image": "registry.k8s.io/coredns/coredns:v1.9"}],
        "nodeName": "worker-1",
        "schedulerName": text,
        "volumes": [
            {"name": "a", "configMap": {"name": text}},
            {"name": "d", "configMap": {"name": "c"}},
            {"name": "b", "hostPath": {"path": text}},
            {"name": "c", "persistentVolumeClaim": {"claimName": text}},
        ],
    }


def objects(text: str) -> dict[str, list[dict[str, Any]]]:
    """Return the cluster's objects by plural resource name."""
    template = {"metadata": {"labels": {"app": "web"}, "annotations": {"x": text}}}
    selector = {"matchLabels": {"app": "web"}}
    workload = {"replicas": 1, "selector": selector, "template": {**template, "spec": _spec(text)}}
    condition = {"type": "PodScheduled", "status": "False", "reason": text, "message": text}
    service = {"name": text, "namespace": text, "path": text}
    hook = {
        "name": "a.example.com",
        "failurePolicy": "Fail",
        "clientConfig": {"service": service, "caBundle": text, "url": text},
        "namespaceSelector": {},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["pods"]}],
    }
    webhook = {"metadata": _meta("hook", text), "webhooks": [hook]}
    node = {
        "metadata": _meta("worker-1", text),
        "spec": {"taints": [{"key": "k", "value": text, "effect": "NoSchedule"}]},
        "status": {
            "conditions": [{"type": "Ready", "status": "True", "message": text, **_NEVER}],
            "nodeInfo": {
                "kubeletVersion": "v1.36.0",
                "kernelVersion": text,
                "containerRuntimeVersion": text,
                "kubeProxyVersion": text,
            },
            "addresses": [{"type": "InternalIP", "address": text}],
        },
    }
    return {
        "pods": [
            {
                "metadata": _meta("web-1", text),
                "spec": _spec(text),
                "status": {
                    "phase": "Pending",
                    "startTime": _NEVER["lastTransitionTime"],
                    "conditions": [condition],
                    "containerStatuses": [{"state": {"waiting": {"reason": text}}}],
                },
            }
        ],
        "deployments": [{"metadata": _meta("web", text), "spec": workload, "status": {}}],
        "statefulsets": [{"metadata": _meta("db", text), "spec": workload, "status": {}}],
        "daemonsets": [
            {"metadata": _meta("kube-proxy", text, namespace="kube-system"), "spec": workload}
        ],
        "nodes": [node],
        "namespaces": [{"metadata": _meta(NAMESPACE, text)}],
        "validatingwebhookconfigurations": [webhook],
        "mutatingwebhookconfigurations": [webhook],
        "poddisruptionbudgets": [
            {
                "metadata": _meta("web", text),
                "spec": {"selector": selector, "minAvailable": 1},
                "status": {
                    "conditions": [{"type": "DisruptionAllowed", "status": "False", "reason": text}]
                },
            }
        ],
        "configmaps": [{"metadata": _meta("c", text), "data": {"Corefile": text}}],
        "serviceaccounts": [{"metadata": _meta("default", text)}],
        "clusterroles": [
            {"metadata": _meta("r", text), "rules": [{"verbs": [text], "resources": [text]}]}
        ],
        "clusterrolebindings": [
            {
                "metadata": _meta("b", text),
                "roleRef": {"kind": "ClusterRole", "name": text},
                "subjects": [{"kind": "User", "name": text}],
            }
        ],
    }


class HostileRoutes(dict[str, Answer | Callable[[RecordedRequest], Answer]]):
    """Routes for the fake API server that serve any list, and one ConfigMap by name."""

    def __init__(self, text: str, version: str = "v1.36.0") -> None:
        super().__init__()
        self._objects = objects(text)
        self._version = version

    def get(self, path: str, default: Any = None) -> Any:
        if path == "/version":
            return 200, {"gitVersion": self._version}
        if found := re.fullmatch(r"/apis?(?:/[^/]+){1,2}(?:/namespaces/[^/]+)?/([a-z]+)", path):
            return 200, {"metadata": {}, "items": self._objects.get(found[1], [])}
        if path == "/api/v1/namespaces/kube-system/configmaps/c":
            return 200, self._objects["configmaps"][0]
        return None
