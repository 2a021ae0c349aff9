"""Applies and reverts the temporary changes that a drain makes to workloads and PDBs, through the
Kubernetes API. Implements the `TemporaryChanges` interface.

Each change and the labels that record it are applied in one patch. The patch has a resource version
precondition, so a concurrent update is never recorded as the original value. Changes are recorded
in labels, because a Deployment's annotations are copied to its ReplicaSets and would remain there.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import WorkloadObject
from pawl.core.adapters.kube.paths import object_path
from pawl.core.adapters.kube.rollouts import rollout_blocker
from pawl.core.drain.inventory.api_objects import BudgetPart
from pawl.core.drain.inventory.api_pods import MovingPod
from pawl.core.drain.inventory.kinds import PATHS
from pawl.core.model.errors import Temporary
from pawl.core.model.facts.markers import (
    DELETION_COST_CHANGE,
    OWNER_PREFIX,
    TEMPORARY_CHANGE,
    TEMPORARY_CHANGE_BY,
    TEMPORARY_CHANGE_PREVIOUS,
)
from pawl.core.ports.clock import Clock
from pawl.core.ports.kube import Pod
from pawl.core.ports.temporary_changes import ChangeKind, TemporaryChange

CONFLICT_ATTEMPTS = 5
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
MIN_DELETION_COST = str(-(2**31))
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
"""The annotation that `kubectl rollout restart` sets, so other tools recognize pawl's restarts."""
POLICIES = ("IfHealthyBudget", "AlwaysAllow")
"""The valid values of `unhealthyPodEvictionPolicy`.

If the saved value is anything else, its label was overwritten, and the PDB is restored to the
default policy, which is the stricter one.
"""

_SCALED = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")
_STRUCT_BY_KIND: dict[str, Any] = {
    **dict.fromkeys(_SCALED, WorkloadObject),
    "PodDisruptionBudget": BudgetPart,
    "Pod": MovingPod,
}
"""The Kubernetes resource kinds that pawl changes temporarily during a drain, and the struct that
each kind is decoded into."""


class ApiTemporaryChanges:
    """Applies, lists and reverts temporary changes to workloads, PDBs and pods."""

    def __init__(self, client: KubeClient, clock: Clock) -> None:
        self._client, self._clock = client, clock

    async def scale(self, namespace: str, workload: str, owner: str) -> None:
        def add_replica(current: WorkloadObject) -> tuple[str, dict[str, Any]]:
            replicas = current.spec.desired_replicas
            return str(replicas), {"replicas": replicas + 1}

        await self._apply("scale", namespace, workload, owner, add_replica)

    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        def allow(current: BudgetPart) -> tuple[str, dict[str, Any]]:
            return current.spec.unhealthy, {"unhealthyPodEvictionPolicy": "AlwaysAllow"}

        await self._apply("always-allow", namespace, f"PodDisruptionBudget/{budget}", owner, allow)

    async def restart(self, namespace: str, workload: str, owner: str) -> None:
        at = datetime.fromtimestamp(self._clock.now(), UTC).isoformat(timespec="seconds")

        def begin(_: WorkloadObject) -> tuple[str, dict[str, Any]]:
            return "", {"template": {"metadata": {"annotations": {RESTARTED_AT: at}}}}

        await self._apply("restart", namespace, workload, owner, begin)

    async def rollout_blocker(self, namespace: str, workload: str) -> str | None:
        path, _ = _path_and_struct(namespace, workload)
        current = await self._client.find(path, WorkloadObject)
        return rollout_blocker(workload.partition("/")[0], current) if current else None

    async def mark_for_scale_down(self, pod: Pod, owner: str) -> None:
        body = {
            "metadata": {
                "uid": pod.uid,
                "labels": {
                    TEMPORARY_CHANGE: DELETION_COST_CHANGE,
                    TEMPORARY_CHANGE_BY: owner.removeprefix(OWNER_PREFIX),
                },
                "annotations": {DELETION_COST: MIN_DELETION_COST},
            }
        }
        await self._patch(_path_and_struct(pod.namespace, f"Pod/{pod.name}")[0], body)

    async def active(self) -> tuple[TemporaryChange, ...]:
        found = []
        selector = {"labelSelector": TEMPORARY_CHANGE}
        for kind, item in _STRUCT_BY_KIND.items():
            for o in await self._client.list_all(PATHS[kind], item, selector):
                labels = o.metadata.labels or {}
                found.append(
                    TemporaryChange(
                        kind=labels[TEMPORARY_CHANGE],
                        namespace=o.metadata.namespace,
                        object=f"{kind}/{o.metadata.name}",
                        previous=labels.get(TEMPORARY_CHANGE_PREVIOUS, ""),
                        owner=f"{OWNER_PREFIX}{labels.get(TEMPORARY_CHANGE_BY, '')}",
                    )
                )
        return tuple(sorted(found))

    async def revert(self, change: TemporaryChange) -> None:
        path, kind = _path_and_struct(change.namespace, change.object)
        for _ in range(CONFLICT_ATTEMPTS):
            current = await self._client.find(path, kind)
            if current is None or TEMPORARY_CHANGE not in (current.metadata.labels or {}):
                return
            metadata: dict[str, Any] = {
                "resourceVersion": current.metadata.resource_version,
                "labels": dict.fromkeys(
                    (TEMPORARY_CHANGE, TEMPORARY_CHANGE_BY, TEMPORARY_CHANGE_PREVIOUS)
                ),
            }
            if change.kind == "deletion-cost":
                metadata["annotations"] = {DELETION_COST: None}
            body = {"metadata": metadata, **_revert_patch(change, current)}
            if await self._patch(path, body):
                return
        raise Temporary(f"cannot revert {change.name}: repeated update conflicts", delay=2.0)

    async def _apply(
        self, what: ChangeKind, namespace: str, name: str, owner: str, change: Any
    ) -> None:
        path, kind = _path_and_struct(namespace, name)
        run = owner.removeprefix(OWNER_PREFIX)
        for _ in range(CONFLICT_ATTEMPTS):
            current = await self._client.get(path, kind)
            labels = current.metadata.labels or {}
            if (labels.get(TEMPORARY_CHANGE), labels.get(TEMPORARY_CHANGE_BY)) == (what, run):
                return  # an earlier attempt succeeded, but its response was lost
            previous, spec = change(current)
            body = {
                "metadata": {
                    "resourceVersion": current.metadata.resource_version,
                    "labels": {
                        TEMPORARY_CHANGE: what,
                        TEMPORARY_CHANGE_BY: run,
                        TEMPORARY_CHANGE_PREVIOUS: previous,
                    },
                },
                "spec": spec,
            }
            if await self._patch(path, body):
                return
        raise Temporary(f"cannot patch {namespace}/{name}: repeated update conflicts", delay=2.0)

    async def _patch(self, path: str, body: dict[str, Any]) -> bool:
        """Patch the object; return False if it has changed since it was read, or is gone."""
        return await self._client.done("PATCH", path, body, 404, 409, patch=True)


def _path_and_struct(namespace: str, name: str) -> tuple[str, Any]:
    kind, _, object_name = name.partition("/")
    return object_path(namespace, kind, object_name), _STRUCT_BY_KIND[kind]


def _revert_patch(change: TemporaryChange, current: Any) -> dict[str, Any]:
    """Return the patch that reverts pawl's temporary change to a replica count or PDB eviction
    policy, or {} if another client has changed the value since."""
    match change.kind:
        case "scale" if (
            change.previous.isdigit() and current.spec.replicas == int(change.previous) + 1
        ):
            return {"spec": {"replicas": int(change.previous)}}
        case "always-allow" if current.spec.unhealthy == "AlwaysAllow":
            previous = change.previous if change.previous in POLICIES else None
            return {"spec": {"unhealthyPodEvictionPolicy": previous}}
    return {}
