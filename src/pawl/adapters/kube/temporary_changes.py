"""The `TemporaryChanges` port over the API: each change and its mark in one patch.

A patch carries the version of the object that was read, so that nothing which somebody else sets in
between is taken for what stood there before. All marks are labels: the annotations of a Deployment
are copied to its ReplicaSets, where nobody would take them away again.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from pawl.adapters.kube.client import KubeClient
from pawl.adapters.kube.objects import WorkloadObject
from pawl.adapters.kube.paths import object_path
from pawl.adapters.kube.rollouts import rolling
from pawl.model.errors import Temporary
from pawl.model.facts.marks import (
    OWNER_PREFIX,
    TEMPORARY_CHANGE,
    TEMPORARY_CHANGE_BY,
    TEMPORARY_CHANGE_WAS,
    VICTIM,
)
from pawl.ports.clock import Clock
from pawl.ports.kube import Pod
from pawl.ports.temporary_changes import Kind, TemporaryChange
from pawl.workloads.kinds import PATHS
from pawl.workloads.objects import BudgetPart
from pawl.workloads.pod_objects import MovingPod

CONFLICTS = 5
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
LEAST = str(-(2**31))
RESTARTED = "kubectl.kubernetes.io/restartedAt"
"""Where `kubectl rollout restart` notes it, so that tools which know that know this too."""
POLICIES = ("IfHealthyBudget", "AlwaysAllow")
"""All that the API takes as `unhealthyPodEvictionPolicy`. A mark that says anything else was
written over, and the budget gets the default, which is the stricter."""

_SCALED = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")
_CHANGED: dict[str, Any] = {
    **dict.fromkeys(_SCALED, WorkloadObject),
    "PodDisruptionBudget": BudgetPart,
    "Pod": MovingPod,
}
"""Kinds of which objects are changed for a time, and what is read of them."""


class ApiTemporaryChanges:
    """`TemporaryChanges` over the API."""

    def __init__(self, client: KubeClient, clock: Clock) -> None:
        self._client, self._clock = client, clock

    async def scale(self, namespace: str, workload: str, owner: str) -> None:
        def more(read: WorkloadObject) -> tuple[str, dict[str, Any]]:
            now = read.spec.wanted
            return str(now), {"replicas": now + 1}

        await self._lend("scale", namespace, workload, owner, more)

    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        def allow(read: BudgetPart) -> tuple[str, dict[str, Any]]:
            return read.spec.unhealthy, {"unhealthyPodEvictionPolicy": "AlwaysAllow"}

        await self._lend("always-allow", namespace, f"PodDisruptionBudget/{budget}", owner, allow)

    async def restart(self, namespace: str, workload: str, owner: str) -> None:
        at = datetime.fromtimestamp(self._clock.now(), UTC).isoformat(timespec="seconds")

        def begin(read: WorkloadObject) -> tuple[str, dict[str, Any]]:
            return "", {"template": {"metadata": {"annotations": {RESTARTED: at}}}}

        await self._lend("restart", namespace, workload, owner, begin)

    async def rolled_out(self, namespace: str, workload: str) -> str:
        path, _ = _place(namespace, workload)
        read = await self._client.find(path, WorkloadObject)
        return rolling(workload.partition("/")[0], read) if read else ""

    async def choose(self, pod: Pod, owner: str) -> None:
        body = {
            "metadata": {
                "uid": pod.uid,
                "labels": {
                    TEMPORARY_CHANGE: VICTIM,
                    TEMPORARY_CHANGE_BY: owner.removeprefix(OWNER_PREFIX),
                },
                "annotations": {DELETION_COST: LEAST},
            }
        }
        await self._patch(_place(pod.namespace, f"Pod/{pod.name}")[0], body)

    async def active(self) -> tuple[TemporaryChange, ...]:
        found = []
        marked = {"labelSelector": TEMPORARY_CHANGE}
        for kind, item in _CHANGED.items():
            for o in await self._client.every(PATHS[kind], item, marked):
                marks = o.metadata.labels or {}
                found.append(
                    TemporaryChange(
                        what=marks[TEMPORARY_CHANGE],
                        namespace=o.metadata.namespace,
                        object=f"{kind}/{o.metadata.name}",
                        previous=marks.get(TEMPORARY_CHANGE_WAS, ""),
                        owner=f"{OWNER_PREFIX}{marks.get(TEMPORARY_CHANGE_BY, '')}",
                    )
                )
        return tuple(sorted(found))

    async def revert(self, lent: TemporaryChange) -> None:
        path, kind = _place(lent.namespace, lent.object)
        for _ in range(CONFLICTS):
            read = await self._client.find(path, kind)
            if read is None or TEMPORARY_CHANGE not in (read.metadata.labels or {}):
                return
            metadata: dict[str, Any] = {
                "resourceVersion": read.metadata.resource_version,
                "labels": dict.fromkeys(
                    (TEMPORARY_CHANGE, TEMPORARY_CHANGE_BY, TEMPORARY_CHANGE_WAS)
                ),
            }
            if lent.what == "victim":
                metadata["annotations"] = {DELETION_COST: None}
            body = {"metadata": metadata, **_before(lent, read)}
            if await self._patch(path, body):
                return
        raise Temporary(f"{lent.name} changes too fast to be given back", delay=2.0)

    async def _lend(self, what: Kind, namespace: str, name: str, owner: str, change: Any) -> None:
        path, kind = _place(namespace, name)
        run = owner.removeprefix(OWNER_PREFIX)
        for _ in range(CONFLICTS):
            read = await self._client.get(path, kind)
            marks = read.metadata.labels or {}
            if (marks.get(TEMPORARY_CHANGE), marks.get(TEMPORARY_CHANGE_BY)) == (what, run):
                return  # the answer to the first try was lost
            was, spec = change(read)
            body = {
                "metadata": {
                    "resourceVersion": read.metadata.resource_version,
                    "labels": {
                        TEMPORARY_CHANGE: what,
                        TEMPORARY_CHANGE_BY: run,
                        TEMPORARY_CHANGE_WAS: was,
                    },
                },
                "spec": spec,
            }
            if await self._patch(path, body):
                return
        raise Temporary(f"{namespace}/{name} changes too fast", delay=2.0)

    async def _patch(self, path: str, body: dict[str, Any]) -> bool:
        """Patch the object; return False if it has changed since it was read, or is gone."""
        return await self._client.done("PATCH", path, body, 404, 409, patch=True)


def _place(namespace: str, name: str) -> tuple[str, Any]:
    kind, _, own = name.partition("/")
    return object_path(namespace, kind, own), _CHANGED[kind]


def _before(lent: TemporaryChange, read: Any) -> dict[str, Any]:
    """Return the patch that restores the old value; {} if somebody else has changed it since."""
    match lent.what:
        case "scale" if lent.previous.isdigit() and read.spec.replicas == int(lent.previous) + 1:
            return {"spec": {"replicas": int(lent.previous)}}
        case "always-allow" if read.spec.unhealthy == "AlwaysAllow":
            was = lent.previous if lent.previous in POLICIES else None
            return {"spec": {"unhealthyPodEvictionPolicy": was}}
    return {}
