"""The interface for temporary changes to PDBs, which last only while their pods are
moved off a node.

Each change is written together with a marker that names the run and the previous value, so that a
resumed run can revert it. All operations are idempotent.
"""

from typing import Literal, Protocol

import msgspec

ChangeKind = Literal["always-allow"]


class TemporaryChange(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A temporary change that pawl made to a PDB during a drain and has not
    reverted yet.

    `object` is "Kind/name", `previous` is the former eviction policy ("" if
    unset), and `owner` is "pawl:<run>".
    """

    kind: ChangeKind
    namespace: str
    object: str
    previous: str
    owner: str

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.object}"


class TemporaryChanges(Protocol):
    async def allow_unhealthy(self, namespace: str, budget: str, owner: str) -> None:
        """Set `unhealthyPodEvictionPolicy: AlwaysAllow` on the named PDB."""
        ...

    async def active(self) -> tuple[TemporaryChange, ...]:
        """Return the temporary changes to PDBs that have not been reverted yet,
        from any upgrade run."""
        ...

    async def revert(self, change: TemporaryChange) -> None:
        """Revert a temporary change to a Kubernetes object. Restore the previous value unless
        another client has changed it since, and remove pawl's record of the change from the object.
        """
        ...
