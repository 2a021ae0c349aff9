"""The API paths of the kinds that pawl lists, which also identify their API groups.

Other projects reuse the names of built-in kinds: Longhorn has a `Node`, Knative a `Service`,
Volcano a `Job` and OpenKruise a `DaemonSet`. Only the group in the apiVersion distinguishes them.
"""

_V1, _APPS, _STORAGE = "/api/v1", "/apis/apps/v1", "/apis/storage.k8s.io/v1"
_ADMISSION = "/apis/admissionregistration.k8s.io/v1"
_RBAC = "/apis/rbac.authorization.k8s.io/v1"

PATHS = {
    "Namespace": f"{_V1}/namespaces",
    "Node": f"{_V1}/nodes",
    "CSINode": f"{_STORAGE}/csinodes",
    "CSIDriver": f"{_STORAGE}/csidrivers",
    "StorageClass": f"{_STORAGE}/storageclasses",
    "PersistentVolume": f"{_V1}/persistentvolumes",
    "PersistentVolumeClaim": f"{_V1}/persistentvolumeclaims",
    "VolumeAttachment": f"{_STORAGE}/volumeattachments",
    "Service": f"{_V1}/services",
    "ServiceAccount": f"{_V1}/serviceaccounts",
    "Deployment": f"{_APPS}/deployments",
    "StatefulSet": f"{_APPS}/statefulsets",
    "DaemonSet": f"{_APPS}/daemonsets",
    "ReplicaSet": f"{_APPS}/replicasets",
    "ReplicationController": f"{_V1}/replicationcontrollers",
    "Rollout": "/apis/argoproj.io/v1alpha1/rollouts",
    "Job": "/apis/batch/v1/jobs",
    "CronJob": "/apis/batch/v1/cronjobs",
    "PodDisruptionBudget": "/apis/policy/v1/poddisruptionbudgets",
    "HorizontalPodAutoscaler": "/apis/autoscaling/v2/horizontalpodautoscalers",
    "NetworkPolicy": "/apis/networking.k8s.io/v1/networkpolicies",
    "ResourceQuota": f"{_V1}/resourcequotas",
    "ValidatingWebhookConfiguration": f"{_ADMISSION}/validatingwebhookconfigurations",
    "MutatingWebhookConfiguration": f"{_ADMISSION}/mutatingwebhookconfigurations",
    "CustomResourceDefinition": "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    "APIService": "/apis/apiregistration.k8s.io/v1/apiservices",
    "Role": f"{_RBAC}/roles",
    "RoleBinding": f"{_RBAC}/rolebindings",
    "ClusterRole": f"{_RBAC}/clusterroles",
    "ClusterRoleBinding": f"{_RBAC}/clusterrolebindings",
    "Kustomization": "/apis/kustomize.toolkit.fluxcd.io/v1/kustomizations",
    "HelmRelease": "/apis/helm.toolkit.fluxcd.io/v2/helmreleases",
    "Pod": f"{_V1}/pods",
    "ConfigMap": f"{_V1}/configmaps",
}
OPTIONAL = ("Rollout", "Kustomization", "HelmRelease")
"""The Kubernetes kinds that the API server only serves if their CRD is installed."""
_FORMER_EXTENSIONS = ("Deployment", "DaemonSet", "ReplicaSet", "NetworkPolicy")
"""Kinds that were in the `extensions` group before Kubernetes 1.16
(https://kubernetes.io/docs/reference/using-api/deprecation-guide/#v1-16)."""


def is_known(kind: str, api_version: str) -> bool:
    """Return whether a kind and apiVersion identify one of the Kubernetes kinds that pawl lists
    (`PATHS`), rather than a kind with the same name in another API group."""
    path = PATHS.get(kind, "")
    group, slash, _ = api_version.partition("/")
    if not slash:
        return path.startswith(f"{_V1}/")
    return path.startswith(f"/apis/{group}/") or (
        group == "extensions" and kind in _FORMER_EXTENSIONS
    )


def qualified_kind(kind: str, api_version: str) -> str:
    """Return the kind, followed by its API group if it shares its name with a built-in kind.

    An example is "Job.batch.volcano.sh". Without an apiVersion, the kind is returned unchanged.
    """
    if not api_version or kind not in PATHS or is_known(kind, api_version):
        return kind
    return f"{kind}.{api_version.rpartition('/')[0]}"
