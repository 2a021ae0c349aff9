"""The status of a rollout states only what Kubernetes counts."""

import msgspec
import pytest

from pawl.core.adapters.kube.objects import WorkloadObject
from pawl.core.adapters.kube.rollouts import rollout_blocker

ONE_CRASHING = "a/{}/b: 1 of 3 pods are updated, and 1 pod is unavailable"


def daemon_set(updated: int, ready: int) -> dict[str, int]:
    return {"desiredNumberScheduled": 3, "updatedNumberScheduled": updated, "numberReady": ready}


def deployment(pods: int, updated: int, available: int) -> dict[str, int]:
    return {"replicas": pods, "updatedReplicas": updated, "availableReplicas": available}


@pytest.mark.parametrize(
    ("kind", "status", "expected"),
    [
        ("DaemonSet", daemon_set(1, 2), ONE_CRASHING),
        ("Deployment", deployment(4, 1, 3), ONE_CRASHING),
        ("StatefulSet", deployment(3, 1, 2), ONE_CRASHING),
        ("DaemonSet", daemon_set(2, 3), "a/{}/b: 2 of 3 pods are updated"),
        ("Deployment", deployment(4, 3, 3), "a/{}/b: 1 old pod is still there"),
        ("DaemonSet", daemon_set(3, 3), ""),
        ("Deployment", deployment(3, 3, 3), ""),
    ],
)
def test_old_pods_do_not_count_as_new(kind: str, status: dict[str, int], expected: str) -> None:
    raw = {"metadata": {"namespace": "a", "name": "b"}, "spec": {"replicas": 3}, "status": status}
    workload = msgspec.convert(raw, WorkloadObject)
    assert rollout_blocker(kind, workload) == (expected.format(kind) or None)
