"""Reads and updates a Kubespray inventory, and reads a checkout's checksums, without Ansible."""

import os
import re
from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.core.adapters import yaml_file
from pawl.core.adapters.config import ansible
from pawl.core.adapters.config.inventory_editor import InventoryEditor
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import GROUPS, Kubespray, Variables
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.version import Version

_CHECKSUM_FILES = (
    "roles/kubespray_defaults/vars/main/checksums.yml",
    "roles/kubespray-defaults/defaults/main/checksums.yml",
    "roles/download/defaults/main/checksums.yml",
    "roles/download/defaults/main.yml",
)
"""The locations of the checksum tables, from the newest Kubespray release to the oldest."""
_TABLES = {
    "kube_version": "kubelet_checksums",
    "etcd_version": "etcd_binary_checksums",
    "containerd_version": "containerd_archive_checksums",
}
_PARENT_GROUPS = {
    "kube-master": "kube_control_plane",
    "kube-node": "kube_node",
    "kube_control_plane": "k8s_cluster",
    "kube_node": "k8s_cluster",
}
"""The group memberships that Kubespray adds at run time (roles/dynamic_groups)."""
_SERVER_GROUPS = frozenset(("etcd", "kube_control_plane"))
_ADDRESSES = ("ip", "ip6", "access_ip", "access_ip6", "ansible_host", "ansible_ssh_host")
_RELEASE = re.compile(r"v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}")


def find_checkout(*starts: Path) -> Path | None:
    """Return the first checkout at or above one of the paths, or in a `kubespray` subdirectory."""
    parents = (p for start in map(Path.resolve, starts) for p in (start, *start.parents))
    return next((d for p in parents for d in (p, p / "kubespray") if _checksum_file(d)), None)


def read(config: KubesprayConfig, architectures: Collection[str] = ()) -> Kubespray:
    """Read the inventory and the checkout, if they are configured.

    Args:
        config: Their paths.
        architectures: The CPU architectures for which a release needs checksums (default: amd64).

    Raises:
        ConfigError: A configured path cannot be read.
    """
    try:
        hosts = ansible.read(Path(config.inventory), _PARENT_GROUPS) if config.inventory else ()
    except ConfigError as error:
        hint = "Correct or remove the setting in pawl.yaml"
        raise ConfigError("kubespray.inventory", [f"{error}. {hint}"]) from error
    listed = _releases(Path(config.directory), architectures) if config.directory else {}
    examples = listed.get("kube_version") or {h.variables.get("kube_version", "") for h in hosts}
    example = min(filter(_RELEASE.fullmatch, examples), default="")
    return Kubespray(
        releases={name: frozenset(map(Version.parse, found)) for name, found in listed.items()},
        prefix=("v" if example.startswith("v") else "") if example else None,
        hosts=tuple((host.groups, host.variables) for host in hosts),
    )


class InventoryFiles:
    """Implements `KubesprayInventory` with the files on this machine."""

    def __init__(self, config: KubesprayConfig) -> None:
        self._config = config

    def read(self, state: ClusterState) -> Kubespray:
        found = read(self._config, {host.architecture for host in state.hosts} - {""})
        if found.hosts and _foreign_reason(self._hosts(), state):
            return replace(found, hosts=())  # Its values say nothing about this cluster.
        return found

    def editor(self, state: ClusterState) -> InventoryEditor:
        """Return an editor, which changes no file until it is saved.

        Raises:
            ConfigError: The inventory cannot be read, or may describe another cluster.
        """
        path, hosts = Path(self._config.inventory), self._hosts()
        if reason := _foreign_reason(hosts, state):
            raise ConfigError(str(path), [reason])
        neighbors = ansible.neighbors(path, _PARENT_GROUPS)
        others = {file: found for file, found in neighbors.items() if _strangers(found, state)}
        return InventoryEditor(path, [h for h in hosts if h.groups.intersection(GROUPS)], others)

    def diffs(self, state: ClusterState, variables: Variables) -> dict[str, list[str]]:
        editor = self.editor(state)
        diffs = editor.set(variables)
        return {str(file.relative_to(editor.directory)): diff for file, diff in diffs.items()}

    def write(self, state: ClusterState, variables: Variables) -> None:
        editor = self.editor(state)
        editor.set(variables)
        editor.save()

    def _hosts(self) -> tuple[ansible.InventoryHost, ...]:
        return ansible.read(Path(self._config.inventory), _PARENT_GROUPS)


def _foreign_reason(hosts: Sequence[ansible.InventoryHost], state: ClusterState) -> str | None:
    """Return why an inventory may describe another cluster, or several, or None."""
    if strangers := _strangers(hosts, state):
        return (
            f"may describe another cluster, because this one has no host at the `ip` or "
            f"`ansible_host` of {abbreviate(strangers)}"
        )
    if not any(host.groups & _SERVER_GROUPS for host in hosts):
        return "has no host in the groups `kube_control_plane` and `etcd`"
    return None


def _strangers(hosts: Sequence[ansible.InventoryHost], state: ClusterState) -> list[str]:
    """Return the control plane and etcd hosts of an inventory that are not in the cluster.

    Workers do not count: an inventory can list one that has left, or that has yet to join.
    """
    known = {name for host in state.hosts for name in (host.address, host.name, host.hostname)}
    known |= {node.name for node in state.nodes}
    strangers = []
    for host in (host for host in hosts if host.groups & _SERVER_GROUPS):
        # Clusters often have the same names, such as node1, so an address takes precedence.
        values = (host.variables.get(name, "") for name in _ADDRESSES)
        addresses = {value for value in values if value and "{" not in value}
        if known.isdisjoint(addresses or {host.name}):
            strangers.append(host.name)
    return strangers


def _checksum_file(directory: Path) -> Path | None:
    return next(filter(os.path.isfile, (directory / name for name in _CHECKSUM_FILES)), None)


def _releases(directory: Path, architectures: Collection[str]) -> dict[str, set[str]]:
    file = _checksum_file(directory)
    tables = ansible.as_mapping(yaml_file.read_ansible(file) if file else None)
    if _TABLES["kube_version"] not in tables:
        problem = (
            "has no Kubespray checksums. Set kubespray.directory in pawl.yaml (`pawl init "
            "--kubespray`) to the directory that contains Kubespray's `roles`"
        )
        raise ConfigError(str(directory), [problem])

    def listed(table: str, architecture: str) -> set[str]:
        checksums = ansible.as_mapping(ansible.as_mapping(tables.get(table)).get(architecture))
        # A checksum of 0 marks a release that does not exist for the architecture.
        return {v for v, checksum in checksums.items() if checksum and _RELEASE.fullmatch(str(v))}

    return {
        variable: set.intersection(*(listed(table, a) for a in architectures or ("amd64",)))
        for variable, table in _TABLES.items()
    }
