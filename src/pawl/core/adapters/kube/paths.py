"""Builds Kubernetes API paths from object names, preventing path traversal.

Many names come from fields that the API does not validate, such as a volume's ConfigMap, a
webhook's Service or an annotation. pawl has administrator access, so
`x/../../kube-system/secrets/y` would read a different object, and `x/proxy/reset` would make the
API server call a pod.
"""

from urllib.parse import quote

from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.objects import Failure
from pawl.core.model.kube.kinds import PATHS

MAX_NAME_LENGTH = 253


def segment(name: str) -> str:
    """Return an object name as a URL path segment, or raise `KubeRefused` (404) if it is invalid.

    The rules are from apimachinery `pkg/api/validation/path`. Names have at most 253 characters.
    """
    if name in ("", ".", "..") or "/" in name or "%" in name or len(name) > MAX_NAME_LENGTH:
        message = f"there is no object called {name[:MAX_NAME_LENGTH]!r}"
        raise KubeRefused(message, 404, Failure(message=message, code=404))
    return quote(name, safe="")


def namespaced_path(namespace: str, kind: str) -> str:
    """Return the Kubernetes API path that lists the objects of one resource kind in a namespace."""
    group, _, kinds = PATHS[kind].rpartition("/")
    return f"{group}/namespaces/{segment(namespace)}/{kinds}"


def object_path(namespace: str, kind: str, name: str) -> str:
    return f"{namespaced_path(namespace, kind)}/{segment(name)}"
