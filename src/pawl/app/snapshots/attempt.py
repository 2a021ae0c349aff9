"""The state file of an etcd restore, from which a later process continues it.

Every attempt is a new restore with its own cluster token, for the members that exist at that time.
Later releases of pawl must be able to read this file, so new fields need defaults.
"""

from pathlib import Path

import msgspec

from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Version, minor_of
from pawl.core.planning.rollback.restore import Restore, RestoredVersions


class Attempt(msgspec.Struct, frozen=True, kw_only=True):
    """One attempt to restore a snapshot. It is saved from the first stop until the last restart.

    Attributes:
        warnings: Warnings about the restored revision.
        verified: Whether etcd passed the verification, after which clients may have written to it.
        previous_data: The directories with each host's data from before the restore.
        versions: The binaries that a rollback selects, as (component, host, version).
    """

    restore: Restore
    warnings: tuple[str, ...]
    verified: bool = False
    previous_data: dict[str, list[str]] = {}
    versions: tuple[tuple[str, str, str], ...] = ()

    @property
    def selected(self) -> RestoredVersions:
        return {(component, host): version for component, host, version in self.versions}


class AttemptFile:
    """The attempt that is in progress or was interrupted, in a cluster's state directory."""

    def __init__(self, state_dir: Path) -> None:
        self._path = state_dir / "etcd-restore.json"

    def read(self) -> Attempt | None:
        try:
            return decode_json(self._path.read_bytes(), Attempt)
        except FileNotFoundError, msgspec.DecodeError:
            return None

    def write(self, attempt: Attempt) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_atomic(self._path, msgspec.json.encode(attempt))

    def delete(self) -> None:
        self._path.unlink(missing_ok=True)


def next_etcd_version(state: ClusterState, host: str, selected: RestoredVersions) -> Version:
    """Return the etcd version that the host will run the next time that etcd starts."""
    installed, member = state.installed(host, "etcd"), state.member(host)
    try:
        return Version.parse(
            selected.get(("etcd", host))
            or installed.selected_version
            or installed.running_version
            or (member and member.version)
            or ""
        )
    except ValueError:
        raise Refused([f"The etcd version on {host} is unknown. Check `pawl status`."]) from None


def require_compatible(snapshot_version: str, installed: Version) -> None:
    """Raise `Refused` if the snapshot is from a newer minor version of etcd."""
    minor = minor_of(snapshot_version)
    if minor and minor > installed.minor_line:
        raise Refused([f"etcd {installed} cannot start on a snapshot from etcd {minor}."])
