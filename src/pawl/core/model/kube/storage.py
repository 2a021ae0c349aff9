"""The state of storage systems that keep replicas on the disks of nodes."""

import msgspec


class StorageItem(msgspec.Struct, frozen=True, kw_only=True):
    """One fact about a replicated storage system: a replica's `node`, an unhealthy `state`, or the
    time at which the system last `checked` its health.

    Attributes:
        name: The object, such as "volume longhorn-system/orders".
        is_stale: Whether the replica has failed or is being rebuilt.
        error: Why the resource `name` could not be read.
    """

    system: str
    name: str
    node: str = ""
    is_stale: bool = False
    state: str = ""
    error: str = ""
    checked: str = ""

    @property
    def subject(self) -> str:
        return f"{self.system} {self.name}" + (f" ({self.state})" if self.state else "")
