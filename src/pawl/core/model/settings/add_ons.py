"""The `add_ons` section of pawl.yaml: the CNI and other add-ons upgraded with the cluster."""

from __future__ import annotations

from typing import Literal

from pawl.core.model.settings.section import Seconds, Section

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
    pawl reads the running version from the image tag of the first container."""
    version: str
    """Target version of the add-on, such as `1.18.3`. The add-on is skipped if it already runs this
    version or a newer one."""
    install: tuple[str, ...]
    """Command that installs the add-on, with `{version}` as a placeholder. To roll back, pawl runs
    the command with the previous version. The command runs locally in the directory of pawl.yaml,
    without a shell, and must be idempotent."""
    dry_run: tuple[str, ...]
    """Arguments that turn the install command into a dry run, such as `[--dry-run=server]`. pawl
    dry-runs both the new and the previous version before it installs the new one."""
    when: Literal["before", "after"] = "before"
    """When to upgrade the add-on: `before` etcd and the control plane, or `after` the last node."""
    timeout: Seconds = 600.0
    """Timeout for the install command."""

    @property
    def release(self) -> str:
        """Return the add-on's target version without a leading "v"."""
        return self.version.removeprefix("v")
