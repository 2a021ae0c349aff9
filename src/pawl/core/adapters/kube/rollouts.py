"""Reads the images and rollout status of a Deployment, DaemonSet or StatefulSet."""

from msgspec import UNSET

from pawl.core.adapters.kube.objects import WorkloadObject, WorkloadSpec
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.workloads import AddOn, Images, describe_rollout
from pawl.core.model.plural import counted

ADDON_MANAGER_LABEL = "addonmanager.kubernetes.io/mode"
"""The label of objects that another tool manages. kubespray sets it on its CoreDNS."""


def rollout_blocker(kind: str, workload: WorkloadObject) -> str | None:
    """Return why a workload's rollout is incomplete, or None if it is complete."""
    status, desired = workload.status, workload.spec.desired_replicas
    updated, available = status.updated_replicas, status.available_replicas
    if kind == "DaemonSet":
        desired = status.desired_scheduled
        updated, available = status.updated_scheduled, status.number_ready
    name = f"{workload.metadata.namespace}/{kind}/{workload.metadata.name}"
    if status.observed_generation < workload.metadata.generation:
        return f"{name}: its controller has not observed the change yet"
    if min(updated, available) < desired:
        return describe_rollout(name, updated, desired, max(desired, status.replicas) - available)
    if status.replicas > status.updated_replicas:
        old_pods = status.replicas - status.updated_replicas
        return f"{name}: {counted(old_pods, 'old pod', 'are')} still there"
    return None


def images_of(spec: WorkloadSpec) -> Images:
    return tuple((c.name, c.image) for c in spec.template.spec.containers or ())


def as_add_on(kind: str, workload: WorkloadObject) -> AddOn:
    """Convert a Deployment, DaemonSet or StatefulSet to an `AddOn`, which describes its images and
    rollout status."""
    status = workload.status
    # Only a DaemonSet has these counts. They are stale until its controller has seen the change.
    is_current = status.observed_generation >= workload.metadata.generation
    desired = status.desired_scheduled if is_current else 0
    key = f"{workload.metadata.namespace}/{kind}/{workload.metadata.name}"
    # The first image has the add-on's version, but `kubectl patch` inserts a sidecar before it.
    images = sorted(images_of(workload.spec), key=lambda pair: pair[0] != KUBEADM_ADD_ONS.get(key))
    return AddOn(
        workload=key,
        images=tuple(images),
        rolling=rollout_blocker(kind, workload) or "",
        externally_managed=ADDON_MANAGER_LABEL in (workload.metadata.labels or {}),
        is_on_delete=workload.spec.update_strategy.type == "OnDelete" or UNSET,
        unready=max(0, desired - status.number_ready),
        outdated=max(0, desired - status.updated_scheduled),
    )
