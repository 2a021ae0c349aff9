"""Whose pod it is: a Deployment in place of the ReplicaSet that stands between them.

A Deployment has a ReplicaSet for each of its templates, named "NAME-HASH", and each of their pods
bears the hash as a label (kubernetes.io/docs/concepts/workloads/controllers/deployment,
"pod-template-hash label"). Argo Rollouts does the same with a label of its own.
"""

from __future__ import annotations

from collections.abc import Mapping

HASH, ROLLOUT_HASH = "pod-template-hash", "rollouts-pod-template-hash"
BUILT_IN = (
    "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout", "ReplicaSet",
    "ReplicationController",
)  # fmt: skip
"""The workload controllers whose behavior pawl knows."""
PARENT_POD = "ParentPod"
"""The kind of a pod that controls other pods, such as a Spark driver or a KubeVirt launcher. The
kind "Pod" is reserved for pods without a controller."""


def is_custom(kind: str) -> bool:
    """Return whether an owner of this kind is a custom resource, which an operator reconciles."""
    core = ("Node", PARENT_POD, "Namespace", "ConfigMap", "Secret", "Service")
    return kind not in ("", *core, *BUILT_IN)


def above(kind: str, name: str, labels: Mapping[str, str] | None) -> tuple[str, str]:
    """Return (kind, name) of what makes the ReplicaSet that owns a pod with these labels; the owner
    itself where it is another one, or stands alone."""
    if kind == "ReplicaSet":
        for label, maker in ((ROLLOUT_HASH, "Rollout"), (HASH, "Deployment")):
            template = (labels or {}).get(label, "")
            if template and name.endswith(f"-{template}"):
                return maker, name.removesuffix(f"-{template}")
    return kind, name
