"""The `add_ons` section of pawl.yaml: the CNI and other add-ons upgraded with the cluster."""

from __future__ import annotations

from typing import Literal

from msgspec import field

from pawl.core.model.settings.section import Seconds, Section
from pawl.core.model.version import Minor

VERSION = "{version}"
"""Placeholder for the add-on version in an install command."""


def with_version(install: tuple[str, ...], version: str) -> tuple[str, ...]:
    """Return the install command with `version` substituted for the placeholder."""
    return tuple(word.replace(VERSION, version) for word in install)


class AddOnConfig(Section, frozen=True, kw_only=True):
    """An add-on, such as the CNI, that pawl upgrades by running your command. See
    docs/how-to/add-ons.md."""

    workload: str
    """The add-on's DaemonSet, Deployment or StatefulSet, such as `kube-system/DaemonSet/cilium`.
    pawl reads the running version from the image tag of the first container. For static pods, use
    `NAMESPACE/Pod/NAME` without the node name suffix. For a cloud controller manager that systemd
    runs, use `systemd/Unit/cloud-controller-manager`."""
    version: str = ""
    """Target version of the add-on, such as `1.18.3`. The add-on is skipped if it already runs this
    version or a newer one."""
    versions: dict[str, str] = field(default_factory=dict)
    """Version of the add-on for each Kubernetes minor version, such as `{"1.33": 1.33.2}`. Set
    either `version` or `versions`."""
    install: tuple[str, ...]
    """Command that installs the add-on, with `{version}` as a placeholder. To roll back, pawl runs
    the command with the previous version. The command runs locally in the directory of pawl.yaml,
    without a shell, and must be idempotent."""
    dry_run: tuple[str, ...]
    """Arguments that turn the install command into a dry run, such as `[--dry-run=server]`. pawl
    dry-runs both the new and the previous version before it installs the new one."""
    when: Literal["before", "after"] = "before"
    """When to upgrade the add-on: `before` etcd and the control plane, or `after` the last node.
    With `versions`, this means `before` or `after` the control plane of each minor version."""
    timeout: Seconds = 600.0
    """Timeout for the install command."""

    @property
    def release(self) -> str:
        """Return the add-on's target version without a leading "v"."""
        return self.version.removeprefix("v")

    def releases_up_to(self, minor: Minor) -> list[str]:
        """Return the add-on's releases for Kubernetes `minor` and earlier, oldest first."""
        entries = sorted((Minor.parse(key), value) for key, value in self.versions.items())
        per_minor = [value.removeprefix("v") for key, value in entries if key <= minor]
        return [self.release] if self.version else per_minor
