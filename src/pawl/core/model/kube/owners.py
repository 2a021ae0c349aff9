"""Resolves a pod's owner to its workload, such as the Deployment that owns its ReplicaSet.

A Deployment has one ReplicaSet per template, named "NAME-HASH", and each pod has the hash as a
label (kubernetes.io/docs/concepts/workloads/controllers/deployment, "pod-template-hash label").
Argo Rollouts does the same with its own label.
"""

from collections.abc import Mapping

HASH, ROLLOUT_HASH = "pod-template-hash", "rollouts-pod-template-hash"
BUILT_IN = (
    "Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Rollout", "ReplicaSet",
    "ReplicationController",
)  # fmt: skip
"""The workload controllers whose behavior pawl knows."""
PARENT_POD = "ParentPod"
"""The workload kind that pawl assigns to a pod that controls other pods, such as a Spark driver or
a KubeVirt launcher. The kind "Pod" is reserved for pods without a controller."""
SERVER_OWNERS = (
    "InstanceManager", "ShareManager", "BackingImageManager", "VirtualMachineInstance",
    "RayCluster", "EtcdCluster",
)  # fmt: skip
"""The kinds of Longhorn, KubeVirt, KubeRay and etcd-operator whose pods never complete. They can
have `restartPolicy: Never`, because the operator replaces a failed pod itself."""


def kind_of(workload: str) -> str:
    """Return the kind in a workload's key ("namespace/Kind/name")."""
    return workload.partition("/")[2].partition("/")[0]


def is_task(workload: str, may_exit: bool) -> bool:
    """Return whether a pod of a workload ("namespace/Kind/name") runs to completion. `may_exit` is
    whether its restart policy is Never or OnFailure."""
    kind = kind_of(workload)
    return kind in ("Job", "CronJob") or (may_exit and kind not in SERVER_OWNERS)


def is_custom(kind: str) -> bool:
    """Return whether an owner of this kind is a custom resource, which an operator reconciles."""
    core = ("Node", PARENT_POD, "Namespace", "ConfigMap", "Secret", "Service")
    return kind not in ("", *core, *BUILT_IN)


def top_level_owner(kind: str, name: str, labels: Mapping[str, str] | None) -> tuple[str, str]:
    """Return the (kind, name) of the Deployment or Rollout behind a pod's ReplicaSet.

    Any other owner, including a standalone ReplicaSet, is returned unchanged. `labels` are the
    pod's labels.
    """
    if kind == "ReplicaSet":
        for label, parent_kind in ((ROLLOUT_HASH, "Rollout"), (HASH, "Deployment")):
            template = (labels or {}).get(label, "")
            if template and name.endswith(f"-{template}"):
                return parent_kind, name.removesuffix(f"-{template}")
    return kind, name
