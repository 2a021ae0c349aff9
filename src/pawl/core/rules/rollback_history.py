"""Derives the highest Kubernetes minor version that has written to the cluster's current data.

The evidence must survive an API outage and a change of workstation, so each etcd and control plane
host stores it in the note "served". The note is "MINOR", or "MINOR EPOCH" after a snapshot restore,
which discards the data of all runs up to that fencing epoch. Workers are less trusted, and a
rollback reverts them before the control plane's kubelets, so they are ignored.
"""

import re
from collections.abc import Iterator

from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor, minor_of

TRUSTED_ROLES = frozenset({"etcd", "control-plane"})
_NOTE = re.compile(r"(1\.[0-9]{1,3})(?: ([0-9]{1,10}))?")


def trusted(state: ClusterState) -> list[Host]:
    """Return the etcd and control plane hosts."""
    return [host for host in state.hosts if TRUSTED_ROLES.intersection(host.roles)]


def _note(host: Host) -> re.Match[str] | None:
    return _NOTE.fullmatch(host.notes.get("served", ""))


def noted_minor(host: Host) -> Minor | None:
    """Return the minor version in a host's note, or None if the note is missing or damaged."""
    return Minor.parse(note[1]) if (note := _note(host)) else None


def restore_epoch(state: ClusterState) -> int:
    """Return the epoch of the snapshot restore that wrote the hosts' notes, or 0."""
    return max((int(note[2] or 0) for note in map(_note, trusted(state)) if note), default=0)


def damaged_notes(state: ClusterState) -> list[str]:
    """Return the hosts whose note is unreadable, unless another host has a valid one."""
    hosts = [host for host in trusted(state) if "served" in host.notes]
    return [] if any(map(_note, hosts)) else [host.name for host in hosts]


def highest_served(state: ClusterState) -> Minor | None:
    """Return the highest minor version that any source shows, or None if there is no evidence.

    A binary that emulates an older version counts as that version.
    """
    return max(filter(None, _evidence(state)), default=None)


def _evidence(state: ClusterState) -> Iterator[Minor | None]:
    yield minor_of(state.recorded_minor)
    yield from (effective_api_server_minor(server, state) for server in state.api_servers)
    # A restore during an outage leaves the kubelets at the version whose data it has discarded.
    components = CONTROL_PLANE if restore_epoch(state) else (*CONTROL_PLANE, "kubelet")
    for host in trusted(state):
        yield noted_minor(host)
        for installed in map(host.component, components):
            emulated = flags.emulated_minor(installed.flags)
            yield minor_of(emulated or installed.running_version)
            yield minor_of(emulated or installed.selected_version)
