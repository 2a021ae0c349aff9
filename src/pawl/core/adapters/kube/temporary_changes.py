"""Applies and reverts the temporary changes that a drain makes to PDBs, through the
Kubernetes API. Implements the `TemporaryChanges` interface.

Each change and the labels that record it are applied in one patch. The patch has a resource version
precondition, so a concurrent update is never recorded as the original value.
"""

from typing import Any

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import object_path
from pawl.core.model.facts.markers import (
    OWNER_PREFIX,
    TEMPORARY_CHANGE,
    TEMPORARY_CHANGE_BY,
    TEMPORARY_CHANGE_PREVIOUS,
)
from pawl.core.model.kube.api_objects import BudgetPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.ports.temporary_changes import TemporaryChange

POLICIES = ("IfHealthyBudget", "AlwaysAllow")
"""The valid values of `unhealthyPodEvictionPolicy`.

If the saved value is anything else, its label was overwritten, and the PDB is restored to the
default policy, which is the stricter one.
"""

KIND = "PodDisruptionBudget"
_MARKERS = (TEMPORARY_CHANGE, TEMPORARY_CHANGE_BY, TEMPORARY_CHANGE_PREVIOUS)


class ApiTemporaryChanges:
    """Applies, lists and reverts temporary changes to PDBs."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client

    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        path, run = object_path(namespace, KIND, budget), owner.removeprefix(OWNER_PREFIX)
        marker = {TEMPORARY_CHANGE: "always-allow", TEMPORARY_CHANGE_BY: run}

        def allow(current: BudgetPart) -> dict[str, Any] | None:
            if marker.items() <= (current.metadata.labels or {}).items():
                return None  # an earlier attempt succeeded, but its response was lost
            labels = {**marker, TEMPORARY_CHANGE_PREVIOUS: current.spec.unhealthy}
            return _patch(labels, "AlwaysAllow")

        await self._client.update(path, BudgetPart, allow, f"patch {namespace}/{KIND}/{budget}")

    async def active(self) -> tuple[TemporaryChange, ...]:
        found = []
        selector = {"labelSelector": f"{TEMPORARY_CHANGE}=always-allow"}
        for o in await self._client.list_all(PATHS[KIND], BudgetPart, selector):
            labels = o.metadata.labels or {}
            found.append(
                TemporaryChange(
                    kind="always-allow",
                    namespace=o.metadata.namespace,
                    object=f"{KIND}/{o.metadata.name}",
                    previous=labels.get(TEMPORARY_CHANGE_PREVIOUS, ""),
                    owner=f"{OWNER_PREFIX}{labels.get(TEMPORARY_CHANGE_BY, '')}",
                )
            )
        return tuple(sorted(found))

    async def revert(self, change: TemporaryChange) -> None:
        path = object_path(change.namespace, KIND, change.object.partition("/")[2])

        def restore(current: BudgetPart) -> dict[str, Any] | None:
            if TEMPORARY_CHANGE not in (current.metadata.labels or {}):
                return None
            # Keep the policy if another client has changed it since.
            is_unchanged = current.spec.unhealthy == "AlwaysAllow"
            policy = change.previous if is_unchanged else current.spec.unhealthy
            return _patch(dict.fromkeys(_MARKERS), policy)

        action = f"revert {change.name}"
        await self._client.update(path, BudgetPart, restore, action, missing_ok=True)


def _patch(labels: dict[str, Any], policy: str) -> dict[str, Any]:
    return {
        "metadata": {"labels": labels},
        "spec": {"unhealthyPodEvictionPolicy": policy if policy in POLICIES else None},
    }
