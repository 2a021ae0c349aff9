"""Derive pod placement from metrics, so that live runs and backtests use the same code."""

import math
import re
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pawl.core.verify.analysis.series import PodPlacement, Series

_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
"""The characters in generated Kubernetes names, which exclude vowels and look-alikes."""
_HASH = re.compile(rf"-[{_ALPHABET}]{{6,10}}$")
_TAIL = re.compile(rf"-[{_ALPHABET}]{{5}}$")
_RUN = re.compile(r"-\d{6,}$")


def pod_placements(
    series: Sequence[Series],
    starts: Mapping[tuple[str, str], float],
    *,
    range_start: float,
    running_after: float,
) -> tuple[PodPlacement, ...]:
    """Build pod placements from time series such as kube_pod_info.

    Args:
        series: Series with the labels namespace, pod and node, and optionally created_by_kind,
            created_by_name and uid.
        starts: Start times of running pods, keyed by (namespace, pod). Any other pod is assumed to
            have started at its first sample.
        range_start: The start of the queried range. A pod already present then counts as
            long-running.
        running_after: A pod with no sample after this time counts as deleted.
    """
    found: dict[tuple[str, str, str, str], PodPlacement] = {}
    for s in series:
        namespace, pod = s.labels.get("namespace", ""), s.labels.get("pod", "")
        node = s.labels.get("node", "")
        if not pod or not node or not s.at:
            continue
        key = (namespace, pod, node, s.labels.get("uid", ""))
        seen = s.at[0] if s.at[0] > range_start else -math.inf
        until = math.inf if s.at[-1] > running_after else s.at[-1]
        if key in found:  # the same pod with changed labels, such as a newly assigned IP
            seen, until = min(seen, found[key].since), max(until, found[key].until)
        found[key] = PodPlacement(
            namespace=namespace,
            pod=pod,
            node=node,
            workload=f"{namespace}/{workload_of(pod, s.labels)}",
            since=seen,
            until=until,
        )
    return tuple(
        replace(p, since=starts.get((p.namespace, p.pod), p.since)) if p.until == math.inf else p
        for p in found.values()
    )


def stays_on_node(workload: str) -> bool:
    """Return whether "namespace/Kind/name" is a DaemonSet or a node's static pods."""
    return workload.split("/")[1] in ("DaemonSet", "Node")


def workload_of(pod: str, labels: Mapping[str, str]) -> str:
    """Return a pod's workload, such as "Deployment/web", from its owner labels or its name."""
    kind, name = labels.get("created_by_kind", ""), labels.get("created_by_name", "")
    if not name or name == "<none>":
        bare = _TAIL.sub("", pod)
        without_hash = _HASH.sub("", bare)
        if bare != pod:
            return f"Deployment/{without_hash}" if without_hash != bare else f"Pods/{bare}"
        return f"Pod/{re.sub(r'-[0-9]+$', '', pod)}"
    if kind == "ReplicaSet":
        return f"Deployment/{_HASH.sub('', name)}"
    if kind == "Job":
        return f"Job/{_RUN.sub('', name)}"
    return f"{kind}/{name}"
