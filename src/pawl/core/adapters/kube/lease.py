"""Manages the Kubernetes Lease that pawl uses as a cluster-wide lock, and the leader election
Leases of control plane components."""

import math

import msgspec

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import LeaseObject, micro_time
from pawl.core.model.errors import UnexpectedState
from pawl.core.model.facts.groups import GroupProgress
from pawl.core.model.json_input import decode_json
from pawl.core.ports.clock import Clock
from pawl.core.ports.lease import LEASES, NAME, NAMESPACE, LeaseRecord

PROGRESS = "pawl.dev/groups"
"""The annotation that stores `LeaseRecord.progress` as JSON."""
CONFLICT = (404, 409)
"""HTTP statuses for a write to a Lease that was deleted or modified concurrently."""
RELEASE_REJECTED = (403, 404, 409)
"""HTTP statuses for a Lease that pawl cannot release (forbidden, deleted, or modified
concurrently). The Lease then expires on its own."""


class ApiLease:
    """Reads and writes the Kubernetes Lease that pawl uses as a cluster-wide lock. The timestamps
    that it writes from `clock` are only informational."""

    def __init__(self, client: KubeClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock

    async def read(self) -> LeaseRecord | None:
        lease = await self._client.find(f"{LEASES}/{NAME}", LeaseObject)
        return _record(lease) if lease else None

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        now = micro_time(self._clock.now())
        spec = {
            "holderIdentity": wanted.holder,
            "leaseDurationSeconds": max(1, math.ceil(wanted.duration)),
            "renewTime": now,
            "leaseTransitions": wanted.epoch,
        }
        if over is None or over.holder != wanted.holder:
            spec["acquireTime"] = now
        metadata: dict[str, object] = {}
        if wanted.progress != (over.progress if over else ()):
            text = msgspec.json.encode(wanted.progress).decode() if wanted.progress else None
            metadata["annotations"] = {PROGRESS: text}
        try:
            if over is None:
                body = {
                    "apiVersion": "coordination.k8s.io/v1",
                    "kind": "Lease",
                    "metadata": {"name": NAME, "namespace": NAMESPACE, **metadata},
                    "spec": spec,
                }
                written = await self._client.send("POST", LEASES, body, LeaseObject)
            else:
                body = {"metadata": {"resourceVersion": over.version, **metadata}, "spec": spec}
                path = f"{LEASES}/{NAME}"
                written = await self._client.send("PATCH", path, body, LeaseObject, patch=True)
        except KubeRefused as error:
            if error.code in CONFLICT:
                return None
            raise
        return _record(written)


def _record(lease: LeaseObject) -> LeaseRecord:
    spec, text = lease.spec, (lease.metadata.annotations or {}).get(PROGRESS, "[]")
    try:
        progress = decode_json(text, tuple[GroupProgress, ...])
    except msgspec.DecodeError as error:
        raise UnexpectedState(
            f"the annotation {PROGRESS} of the Lease {NAMESPACE}/{NAME} is invalid ({error}). "
            "Check the size and settings of each machine group, then remove the annotation."
        ) from error
    return LeaseRecord(
        progress=progress,
        holder=spec.holder or "",
        epoch=spec.transitions or 0,
        duration=spec.duration or 0,
        version=lease.metadata.resource_version,
    )


class ApiHolders:
    """Reads and releases the leader election Leases of control plane components."""

    def __init__(self, client: KubeClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock

    async def holder(self, component: str) -> str | None:
        lease = await self._client.find(f"{LEASES}/{component}", LeaseObject, 403)
        return (lease.spec.holder or "") if lease else None

    async def free(self, component: str, holder: str) -> bool:
        lease = await self._client.find(f"{LEASES}/{component}", LeaseObject, 403)
        if lease is None or lease.spec.holder != holder:
            return False
        now = micro_time(self._clock.now())
        body = {
            "metadata": {"resourceVersion": lease.metadata.resource_version},
            "spec": {  # as client-go's LeaderElector writes it when it releases
                "holderIdentity": "",
                "leaseDurationSeconds": 1,
                "renewTime": now,
                "acquireTime": now,
            },
        }
        return await self._client.done(
            "PATCH", f"{LEASES}/{component}", body, *RELEASE_REJECTED, patch=True
        )
