"""Defines when a Service with `externalTrafficPolicy: Local` is available.

A node forwards the external traffic of such a Service only to its own pods. The Service therefore
needs a ready endpoint on a node that its load balancer uses. The drain forecast and the application
health check share this definition.

The service controller of k8s.io/cloud-provider does not use a node that has the exclusion label or
the Cluster Autoscaler's deletion taint. MetalLB honors the label too (metallb/metallb#2073).
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from pawl.core.model.facts.cluster import Taint
from pawl.core.model.facts.markers import DELETION_TAINT, LOAD_BALANCER_EXCLUSION

Exclusion = Literal["", "maintenance", "permanent"]
"""Whether a node is excluded from load balancers: not at all, for its maintenance or deletion, or
by a label that pawl did not set, such as kubeadm's on control plane nodes."""
AWS_TARGET_TYPE = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
"""With the value "ip", the AWS Load Balancer Controller sends traffic directly to the pods."""


def needs_local_endpoint(service_type: str, policy: str, annotations: Mapping[str, str]) -> bool:
    """Return whether a Service's load balancer reaches only the pods on the nodes that it uses.
    `policy` is the Service's `externalTrafficPolicy`."""
    targets_pods = annotations.get(AWS_TARGET_TYPE) == "ip"
    return service_type == "LoadBalancer" and policy == "Local" and not targets_pods


def exclusion_of(labels: Mapping[str, str], taints: Iterable[Taint]) -> Exclusion:
    """Return whether and why a node with these labels and taints is excluded."""
    if LOAD_BALANCER_EXCLUSION in labels:
        return "maintenance" if labels[LOAD_BALANCER_EXCLUSION] == "pawl" else "permanent"
    return "maintenance" if any(t.key == DELETION_TAINT.key for t in taints) else ""


def ignores_exclusion(kind: str, name: str, pod_template: Iterable[str]) -> bool:
    """Return whether a workload is a MetalLB speaker that uses all nodes (metallb/metallb#2280).
    `pod_template` is any text that includes the arguments of its containers."""
    if kind != "DaemonSet" or not name.endswith("speaker"):
        return False
    text = " ".join(pod_template)
    return "-ignore-exclude-lb" in text and "-ignore-exclude-lb=false" not in text


def unused_nodes(exclusions: Mapping[str, Exclusion], *, is_ignored: bool) -> frozenset[str]:
    """Return the nodes whose endpoints get no traffic from a load balancer.

    Args:
        exclusions: The exclusion of every node in the cluster.
        is_ignored: Whether `ignores_exclusion` is true for any workload.
    """
    # If all nodes have the label, any load balancer that works must be ignoring it.
    if is_ignored or set(exclusions.values()) == {"permanent"}:
        return frozenset()
    return frozenset(name for name, exclusion in exclusions.items() if exclusion)
