"""The `add_ons` section of pawl.yaml: the CNI and other add-ons upgraded with the cluster."""

from typing import Literal

from msgspec import field
from msgspec.structs import force_setattr

from pawl.core.model.settings.section import Seconds, Section

VERSION = "{version}"
"""Placeholder for the add-on version in an install command."""
HELM_RELEASE = "Release"
"""The kind in the `workload` of an add-on that is a whole Helm release."""


def with_version(install: tuple[str, ...], version: str) -> tuple[str, ...]:
    """Return the install command with `version` substituted for the placeholder."""
    return tuple(word.replace(VERSION, version) for word in install)


class AddOnConfig(Section, frozen=True, kw_only=True):
    """An add-on, such as the CNI, that pawl upgrades with Helm or your command. See
    docs/how-to/add-ons.md."""

    release: str = ""
    """The add-on's Helm release, such as `kube-system/cilium`. Set either `release` and `chart`, or
    `workload`, `install` and `dry_run`."""
    chart: str = ""
    """The release's chart, as `REPOSITORY/NAME` or an `oci://` URL."""
    workload: str = ""
    """The add-on's DaemonSet, Deployment or StatefulSet, such as `kube-system/DaemonSet/cilium`.
    pawl reads the running version from the image tag of the first container. For static pods, use
    `NAMESPACE/Pod/NAME` without the node name suffix. For a cloud controller manager that systemd
    runs, use `systemd/Unit/cloud-controller-manager`."""
    version: str = ""
    """Target version of the add-on, such as `1.18.3`. The add-on is skipped if it already runs this
    version or a newer one. For a Helm release, this is the chart's `appVersion`, and by default
    pawl upgrades only as far as the Kubernetes versions require."""
    versions: dict[str, str] = field(default_factory=dict)
    """Version of the add-on for each Kubernetes minor version, such as `{"1.33": 1.33.2}`. Set
    either `version` or `versions`."""
    install: tuple[str, ...] = ()
    """Command that installs the add-on, with `{version}` as a placeholder. To roll back, pawl runs
    the command with the previous version. The command runs locally in the directory of pawl.yaml,
    without a shell, and must be idempotent."""
    dry_run: tuple[str, ...] = ()
    """Arguments that turn the install command into a dry run, such as `[--dry-run=server]`. pawl
    dry-runs both the new and the previous version before it installs the new one."""
    when: Literal["before", "after"] = "before"
    """When to upgrade the add-on: `before` etcd and the control plane, or `after` the last node.
    With `versions`, this means `before` or `after` the control plane of each minor version."""
    timeout: Seconds = 600.0
    """Timeout for the install command."""

    def __post_init__(self) -> None:
        if self.release and not self.workload:
            force_setattr(self, "workload", self.release.replace("/", f"/{HELM_RELEASE}/"))

    @property
    def target_version(self) -> str:
        """Return `version` without a leading "v"."""
        return self.version.removeprefix("v")

    @property
    def command(self) -> tuple[str, ...]:
        """Return the install command. Helm's command takes the version of the chart.

        Unlike `--reuse-values`, `--reset-then-reuse-values` (Helm 3.14) takes the new chart's
        defaults. An unlimited history keeps the revisions for a manual `helm rollback`.
        """
        if not self.release:
            return self.install
        namespace, name = self.release.split("/")
        options = (f"--version={VERSION}", "--reset-then-reuse-values", "--history-max=0")
        return ("helm", "upgrade", name, self.chart, f"--namespace={namespace}", *options)
