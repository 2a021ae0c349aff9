"""The versions that an upgrade replaced, from which a rollback chooses its target.

A record can come from a ConfigMap that others can write to. It therefore contains no image, command
or checksum, and msgspec validates every name and version when it decodes one.
"""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from pawl.core.model.names import Name, OptionalName, OptionalVersion, WorkloadName
from pawl.core.model.version import Version

Release = Annotated[str, Meta(pattern=r"\A([0-9]{1,9}\.){2}[0-9]{1,9}([-+][0-9A-Za-z.-]{1,99})?\Z")]
"""An exact release, such as "1.37.0"."""
Part = Literal["etcd", "control-plane", "nodes", "controllers", "add-ons"]
"""A part of the cluster for `--only`. Only a rollback selects the last two separately."""


class VersionChange(Struct, frozen=True, kw_only=True):
    """The version that a run replaced, and the version that it installed."""

    previous: Release
    installed: Release

    @property
    def is_minor_upgrade(self) -> bool:
        return Version.parse(self.previous).minor_line < Version.parse(self.installed).minor_line


class AddOnChange(VersionChange, frozen=True, kw_only=True):
    """One upgrade of an add-on. `chart` is the Helm chart version of `previous`, if known. `when`
    is its position relative to the control plane."""

    workload: WorkloadName
    chart: OptionalVersion = ""
    when: Literal["before", "after"] = "after"
    is_irreversible: bool = False


class TemplateChange(VersionChange, frozen=True, kw_only=True):
    """The update of a group's template, with the group's identity and its earlier revision."""

    identity: str = ""
    revision: str = ""


class UpgradeRecord(Struct, frozen=True, kw_only=True):
    """The changes of one run. A run across several minor versions has a record for each.

    Attributes:
        plan: The digest of the run's plan.
        at: The Unix time at which that plan was made.
        minor: The Kubernetes minor version that the API servers run after these changes.
        goal: The Kubernetes release that the run was meant to reach.
        only: With `pool` and `nodes`, the part of the cluster in which `kubernetes` changed.
        kubelets: The kubelet versions before the run.
        is_continuation: Whether an API server already ran the new release before the run.
        etcd: The etcd releases in the order of their installation, starting with the previous one.
        add_ons: The changes of the add-ons in pawl.yaml, oldest first.
        coredns: The previous version of CoreDNS, if kubeadm upgraded it.
        containerd: The changes by host.
        templates: The changes by group.
    """

    run: Annotated[str, Meta(pattern=r"\A[A-Za-z0-9_][A-Za-z0-9_-]{0,63}\Z")]
    plan: Annotated[str, Meta(pattern=r"\A([0-9a-f]{64})?\Z")] = ""
    pawl_version: str = ""
    at: float = 0.0
    minor: OptionalVersion = ""
    goal: Release | None = None
    kubernetes: VersionChange | None = None
    two_step: bool = True
    only: tuple[Part, ...] = ()
    pool: OptionalName = ""
    nodes: tuple[Name, ...] = ()
    kubelets: tuple[Release, ...] = ()
    is_continuation: bool = False
    etcd: tuple[Release, ...] = ()
    add_ons: tuple[AddOnChange, ...] = ()
    coredns: Release | None = None
    containerd: dict[Name, VersionChange] = {}
    templates: dict[Name, TemplateChange] = {}

    @property
    def has_changes(self) -> bool:
        return bool(self.kubernetes or self.etcd or self.add_ons or self.containerd)


class PreviousVersions(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The part of a rollback's target that does not follow from its Kubernetes and etcd releases.

    Attributes:
        kubelets: Other kubelet versions that ran before the upgrade. Their nodes are not drained.
        add_ons: The upgrades of the add-ons in pawl.yaml to revert, newest first.
        coredns: The version of CoreDNS, or None for the one that kubeadm installs.
        containerd: The upgrades to revert, by host.
        templates: The templates that may have the new version although no machine runs it.
    """

    kubelets: tuple[Release, ...] = ()
    add_ons: tuple[AddOnChange, ...] = ()
    coredns: Release | None = None
    containerd: dict[Name, VersionChange] = {}
    templates: dict[Name, TemplateChange] = {}
