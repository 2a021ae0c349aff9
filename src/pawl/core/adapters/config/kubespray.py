"""Reads and updates a Kubespray inventory, and reads a checkout's checksums, without Ansible."""

import os
import re
from collections.abc import Collection
from pathlib import Path

from pawl.core.adapters import yaml_file
from pawl.core.adapters.config import ansible
from pawl.core.adapters.config.inventory_editor import InventoryEditor
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import Kubespray, Variables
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
        return read(self._config, {host.architecture for host in state.hosts} - {""})

    def editor(self) -> InventoryEditor:
        """Return an editor, which changes no file until it is saved. Raises `ConfigError`."""
        path = Path(self._config.inventory)
        return InventoryEditor(path, ansible.read(path, _PARENT_GROUPS))

    def write(self, variables: Variables) -> None:
        editor = self.editor()
        editor.set(variables)
        editor.save()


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
