"""What a Deployment, DaemonSet or StatefulSet tells of its images and of its rolling update."""

from __future__ import annotations

from pawl.adapters.kube.objects import WorkloadObject, WorkloadSpec
from pawl.model.facts.cluster import AddOn, Images
from pawl.model.plural import counted

KEPT_BY_OTHERS = "addonmanager.kubernetes.io/mode"
"""Label on what another tool writes again: so kubespray marks the CoreDNS that it brings."""


def rolling(kind: str, read: WorkloadObject) -> str:
    """Return why its rolling update is not complete; "" when it is."""
    status, wanted = read.status, read.spec.wanted
    available = min(status.updated_replicas, status.available_replicas)
    if kind == "DaemonSet":
        wanted = status.desired_scheduled
        available = min(status.updated_scheduled, status.number_ready)
    name = f"{read.metadata.namespace}/{kind}/{read.metadata.name}"
    if status.observed_generation < read.metadata.generation:
        return f"{name}: its controller has not seen the change yet"
    if available < wanted:
        return f"{name}: {available} of {wanted} new pods are available"
    if status.replicas > status.updated_replicas:
        gone = status.replicas - status.updated_replicas
        return f"{name}: {counted(gone, 'old pod', 'are')} still there"
    return ""


def images_of(spec: WorkloadSpec) -> Images:
    return tuple((c.name, c.image) for c in spec.template.spec.containers or ())


def as_add_on(kind: str, read: WorkloadObject) -> AddOn:
    """Return the facts of a workload that is an add-on."""
    return AddOn(
        workload=f"{read.metadata.namespace}/{kind}/{read.metadata.name}",
        images=images_of(read.spec),
        rolling=rolling(kind, read),
        kept_by_others=KEPT_BY_OTHERS in (read.metadata.labels or {}),
    )
